import clients.awkward.*;
import clients.suite.ProductState;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.math.BigDecimal;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.Consumer;
import java.util.stream.IntStream;

/** What a scenario cannot express. */
final class Checks {
  private static final ObjectMapper JSON = new ObjectMapper();
  /** The bodies that the mock server has received, and its next responses. */
  private static final BlockingQueue<String> REQUESTS = new LinkedBlockingQueue<>();

  private static final BlockingQueue<String> RESPONSES = new LinkedBlockingQueue<>();

  private static volatile String lastQueryString;

  public static void main(String[] arguments) throws Exception {
    valuesSurviveARoundTrip();
    unsetFieldsAreNotSent();
    nothingIsCoerced();
    onlyADecimalFieldGetsAString();
    jackson3SeesTheSameValues();
    var server = HttpServer.create(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0), 0);
    server.createContext(
        "/",
        exchange -> {
          lastQueryString = exchange.getRequestURI().getQuery();
          // A check that has seen this request may queue the response to its next one.
          String response = RESPONSES.poll();
          REQUESTS.add(new String(exchange.getRequestBody().readAllBytes(), "UTF-8"));
          if (response != null) {
            exchange.sendResponseHeaders(200, 0);
            exchange.getResponseBody().write(response.replace('\'', '"').getBytes("UTF-8"));
            exchange.close();
          }
        });
    server.start();
    Quokka quokka = Quokka.connect("http://127.0.0.1:" + server.getAddress().getPort());
    try {
      commandsAreCheckedAndCanBeStored(quokka);
      aResponseOfAnotherTypeIsUnreadable(quokka);
      readsContinueAfterAShortResponse(quokka);
      aLookupSpellsADecimalAsItIsStored(quokka);
      anInterruptedThreadSendsNothing(quokka);
      aSubscriptionEndsWhenItIsClosed(quokka, Subscription::close);
      aSubscriptionEndsWhenItIsClosed(quokka, subscription -> quokka.close());
      fails(IllegalStateException.class, () -> quokka.view("v").get());
    } finally {
      server.stop(0);
    }
  }

  private static JsonNode json(String text) throws IOException {
    return JSON.readTree(text.replace('\'', '"'));
  }

  /** JSON is compared as text would be, because Jackson tells an int from a long. */
  private static void same(Object expected, Object actual) throws IOException {
    Object parsed = actual instanceof JsonNode ? JSON.readTree(actual.toString()) : actual;
    if (!Objects.equals(expected, parsed)) {
      throw new AssertionError("expected " + expected + ", got " + actual);
    }
  }

  private static <E extends Exception> E fails(Class<E> expected, Callable<?> action) {
    try {
      throw new AssertionError("expected " + expected + ", got " + action.call());
    } catch (Exception e) {
      return expected.cast(e);
    }
  }

  private static void valuesSurviveARoundTrip() throws IOException {
    JsonNode tree =
        json(
            "{'children':[{'parent':{'maybe':null}}],'left':{'right':{'left':{'size':-1}}},"
                + "'anything':null,'open':{'name':'n','more':9007199254740993},'empty':{},"
                + "'maps':{'':[]},'maybe':18446744073709551615,'mixed':1.5,"
                + "'shape':{'kind':'dot'}}");
    same(tree, ViewState.fromJson(tree).toJson());
    same(tree, ViewTree.fromJson(ViewState.fromJson(tree)).toBuilder().build().toJson());
    // An application's own mapper uses the same names.
    same(tree, json(JSON.writeValueAsString(JSON.treeToValue(tree, ViewState.class))));

    // An outdated client must not erase the fields that it does not know.
    JsonNode newer = json("{'new':[1],'open':{'a':1,'new':'text'},'left':{'new':null}}");
    same(newer, ViewTree.fromJson(ViewState.fromJson(newer)).toBuilder().build().toJson());
    same(Map.of("a", 1L), ViewState.fromJson(newer).open().others());

    ObjectNode names = (ObjectNode) json("{'type':1,'a-b':2,'__proto__':3}");
    for (String name : List.of("", "class", "$ref", "a\"b", "a\\b", "a\nb", "\ud83d\ude00")) {
      names.put(name, names.size());
    }
    same(names, EventState.fromJson(names).toJson());

    ObjectNode wide = (ObjectNode) json("{'note':null,'part':{'note':null}}");
    IntStream.range(0, 130).forEach(index -> wide.put("n" + index, index));
    same(wide, WideState.fromJson(wide).toBuilder().build().toJson());
    same(WideState.fromJson(wide), JSON.treeToValue(wide, WideState.class));
    same(129L, WideState.fromJson(wide).n129());
    same("{\"a\":100}", Json.of(Map.of("a", new BigDecimal("100"))).toString());
  }

  private static void onlyADecimalFieldGetsAString() throws IOException {
    Map<String, Object> fields =
        Map.of(
            "name", "Lamp",
            "price", new BigDecimal("45"),
            "cost", new BigDecimal("1.50"),
            "costs", List.of(new BigDecimal("1E-7"), "+007"),
            "stock", Map.of("cost", new BigDecimal("3")));
    JsonNode expected =
        json(
            "{'name':'Lamp','price':45,'cost':'1.50','costs':['0.0000001','+007'],"
                + "'stock':{'cost':3}}");
    same(expected, ProductState.fromJson(fields).toJson());
    var shop = clients.suite.Quokka.connect("http://127.0.0.1:1");
    same(expected, shop.product("p").patchCommand(fields).request());
    JsonNode removal = json("{'cost':null,'costs':null,'maker':null}");
    same(removal, shop.product("p").patchCommand(removal).request());
    shop.close();
  }

  private static void jackson3SeesTheSameValues() throws IOException {
    var mapper = new tools.jackson.databind.json.JsonMapper();
    JsonNode tree = json("{'anything':{'a':[9007199254740993,null]},'maybe':null}");
    same(tree, json(mapper.writeValueAsString(mapper.readValue("" + tree, ViewState.class))));
    same(tree, Json.of(Map.of("in", mapper.readTree("" + tree))).get("in"));
  }

  private static void unsetFieldsAreNotSent() throws IOException {
    same(json("{}"), ViewMeasures.builder().label(null).weight(null).build().toJson());
    same(json("{}"), ViewMeasures.fromJson(json("{'label':null}")).toJson());
    ViewMeasures cleared = ViewMeasures.builder().series(List.of()).weightToNull().build();
    same(json("{'series':[],'weight':null}"), cleared.toJson());
    same(json("{'series':[],'weight':1.0E20}"), cleared.toBuilder().weight(1e20).build().toJson());
    same(json("{'series':[]}"), cleared.toBuilder().weight(null).build().toJson());
    List<Double> series = new ArrayList<>(List.of(1.5));
    ViewMeasures measures = ViewMeasures.builder().series(series).build();
    series.clear();
    same(List.of(1.5), measures.series());
  }

  private static void nothingIsCoerced() {
    fails(IllegalArgumentException.class, () -> EventPut.builder().type(1).build());
    fails(IllegalArgumentException.class, () -> WidePut.builder().n0(1).build());
    for (Object count : List.of("7", 1.5, true)) {
      fails(IllegalArgumentException.class, () -> ClientState.fromJson(Map.of("count", count)));
    }
    fails(ArithmeticException.class, () -> ClientState.fromJson(Map.of("count", 1e19)));
    fails(ArithmeticException.class, () -> ViewStateOpen.fromJson(Map.of("more", 1e19)));
  }

  private static void commandsAreCheckedAndCanBeStored(Quokka quokka) throws IOException {
    ViewRef view = quokka.view("v");
    List<Object> cycle = new ArrayList<>();
    cycle.add(cycle);
    for (Object bad : List.of(Double.NaN, List.of(1f / 0), cycle, new Object(), Optional.of(1))) {
      fails(IllegalArgumentException.class, () -> quokka.item("i").touch(Map.of("a", bad)));
    }
    var notANumber = ViewMeasures.builder().weight(Double.NaN).build();
    fails(IllegalArgumentException.class, () -> view.measures(notANumber));
    fails(IllegalArgumentException.class, () -> view.tree(null));
    fails(IllegalArgumentException.class, () -> view.number(1, CommandOption.id("")));
    fails(IllegalArgumentException.class, () -> view.number(1, CommandOption.from("/a", 0, "/b")));
    fails(IllegalArgumentException.class, () -> quokka.view("").get());
    fails(IllegalArgumentException.class, () -> quokka.view("\ud83d").number(1));
    fails(IllegalArgumentException.class, () -> Command.parse("{}"));
    same(0, REQUESTS.size());

    Command<JsonNode> touch = quokka.item("i").touchCommand(CommandOption.id("t-1"));
    same(Optional.of("t-1"), touch.id());
    same(json("null"), touch.request());
    Command<Long> number = view.numberCommand(Long.MIN_VALUE, CommandOption.ifVersion(0));
    same(number, Command.parse(number.serialize()));
    same(number, JSON.readValue(JSON.writeValueAsString(number), Command.class));
  }

  private static void aResponseOfAnotherTypeIsUnreadable(Quokka quokka) throws IOException {
    RESPONSES.add("{'version':1,'response':'7'}");
    same(1, fails(UnreadableException.class, () -> quokka.view("v").number(7)).commands().size());
    same("7", REQUESTS.remove());
  }

  private static void readsContinueAfterAShortResponse(Quokka quokka) throws IOException {
    String found = "'version':1,'committed_at':'2026-01-01T00:00:00Z','state':{'count':5}";
    RESPONSES.add("{'entities':[{'entity_id':'a','code':'entity-not-found'}],'next':1}");
    RESPONSES.add("{'entities':[{'entity_id':'b'," + found + "}],'next':null}");
    ReadResult read = quokka.read(List.of(quokka.view("a"), quokka.client("b"), quokka.view("a")));
    same(json("{'entities':['view/a','client/b']}"), json(REQUESTS.remove()));
    same(json("{'entities':['client/b']}"), json(REQUESTS.remove()));
    same(Optional.empty(), read.get(quokka.view("a")));
    same(5L, read.get(quokka.client("b")).orElseThrow().state().count());
    fails(IllegalArgumentException.class, () -> read.get(quokka.view("b")));
  }

  private static void aLookupSpellsADecimalAsItIsStored(Quokka quokka) throws IOException {
    RESPONSES.add("{'entities':[]}");
    same(Optional.empty(), quokka.wideEntities().lookup("rate", new BigDecimal("0.00000010")));
    same("", REQUESTS.remove());
    same("unique.rate=0.00000010", lastQueryString);
  }

  private static void anInterruptedThreadSendsNothing(Quokka quokka) throws IOException {
    Thread.currentThread().interrupt();
    var error = fails(UnavailableException.class, () -> quokka.view("v").number(1));
    same(true, Thread.interrupted() && error.getCause() instanceof InterruptedException);
    same(0, REQUESTS.size());
  }

  private static void aSubscriptionEndsWhenItIsClosed(
      Quokka quokka, Consumer<Subscription<?>> close) throws Exception {
    Subscription<FeedPage> pages = quokka.follow(Feed.all());
    RESPONSES.add("{'events':[],'next_batch':'s_1'}");
    Thread.currentThread().interrupt();
    fails(UnavailableException.class, pages::next);
    same(true, Thread.interrupted());
    same("s_1", pages.next().next());
    REQUESTS.remove();
    var rest = CompletableFuture.supplyAsync(() -> pages.stream().count());
    REQUESTS.take();
    close.accept(pages);
    same(0L, rest.get());
  }
}
