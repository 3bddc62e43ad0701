// Uses the Java client that OpenAPI Generator has generated. The argument is the server's URL.

import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import org.openapitools.client.ApiClient;
import org.openapitools.client.ApiException;
import org.openapitools.client.api.*;
import org.openapitools.client.model.*;

public class Check {
  /** No double has this value. */
  static final long LARGE = (1L << 53) + 1;

  public static void main(String[] arguments) throws Exception {
    var client = new ApiClient().setBasePath(arguments[0]).setReadTimeout(120_000);
    var products = new ProductApi(client);
    put(products, "lamp", "new", 40, "2027-01-01T22:30:00Z");
    put(products, "desk", "paid", LARGE, "2027-01-01T23:30:00Z");
    put(products, "mug", "sent", 8, "2027-01-02T10:00:00Z");
    edits(products);
    var views = new ViewsApi(client);
    finds(views);
    listings(products);
    var rows = views.querySheet().filters(Map.of("f99", "mug")).min("$now").waitFor("1m").execute();
    equal(List.of("mug"), rows.getDocuments().stream().map(SheetViewRow::getKey).toList());
    otherTypes(new FormApi(client), new UserApi(client));
    laterResponses();
  }

  static void put(ProductApi products, String id, String status, long price, String created)
      throws ApiException {
    var product = new ProductPutRequest().slug(id).status(status).price(price).created(created);
    product.tags(List.of("eco", id)).f99(id).maker(new ProductEditRequestMaker().city("Oslo"));
    products.productPut(id, key(), product).execute();
  }

  static void edits(ProductApi products) throws Exception {
    products.productEdit("desk", key(), new ProductEditRequest().title("Desk")).execute();
    products.productPatch("desk", key(), Map.of("f192", "a&b=c+d")).execute();
    var desk = products.getProduct("desk").execute().getState();
    equal(List.of("Desk", "a&b=c+d"), List.of(desk.getTitle(), desk.getF192()));
    equal(LARGE, desk.getPrice());
    equal(List.of("eco", "desk"), desk.getTags());
    var events = products.getProductHistory("desk").order("desc").execute().getEvents();
    equal(Map.of("title", "Desk"), events.get(1).getRequest());
    try {
      products.productEdit("mug", key(), new ProductEditRequest().slug("lamp")).execute();
      throw new AssertionError("two products have the same slug");
    } catch (ApiException error) {
      equal("not-unique", Problem.fromJson(error.getResponseBody()).getRejection().getCode());
    }
  }

  /** Also waits until queries see the writes. */
  static void finds(ViewsApi views) throws ApiException {
    var count = new FindRequest().type("product").count(true).min(List.of("$now")).wait("1m");
    equal(List.of(Map.of("count", 3.0)), views.find(count).execute().getGroups());
    var mugs = views.find(new FindRequest().type("product").where(Map.of("slug", "mug"))).execute();
    var mug = (Map<?, ?>) mugs.getEntities().get(0);
    equal("sent", ((Map<?, ?>) mug.get("state")).get("status"));
  }

  static void listings(ProductApi products) throws ApiException {
    var cheap = products.listProduct()
        .filters(Map.of("maker.city", "Oslo", "price[lt]", 100, "status[in]", "new,paid"))
        .execute();
    var lamp = products.listProduct().filters(Map.of("unique.slug", "lamp")).execute();
    equal(List.of("lamp"), ids(cheap));
    equal(List.of("lamp"), ids(lamp));
    equal(40L, lamp.getEntities().get(0).getState().getPrice());
    var escaped = products.listProduct().filters(Map.of("f192", "a&b=c+d")).execute();
    equal(List.of("desk"), ids(escaped));
    equal(List.of("desk"), ids(products.listProduct().priceGte(LARGE).execute()));
    equal(List.of("mug"), ids(products.listProduct().statusNe(List.of("new", "paid")).execute()));
    var repeated = new IdentityHashMap<String, Object>();
    List.of("lamp", "mug").forEach(value -> repeated.put(new String("f99[ne]"), value));
    equal(List.of("desk"), ids(products.listProduct().filters(repeated).execute()));
    var days = products.listProduct().by("created:day").zone("Europe/Berlin").count("true");
    equal(
        List.of(
            Map.of("created:day", "2027-01-01T00:00:00+01:00", "count", 1.0),
            Map.of("created:day", "2027-01-02T00:00:00+01:00", "count", 2.0)),
        days.execute().getGroups());
  }

  static void otherTypes(FormApi forms, UserApi users) throws ApiException {
    for (var id : List.of("ann", "bob")) {
      forms.formPut(id, key(), new FormPutRequest().f17(id)).execute();
      users.userPut(id, key(), Map.of("email", id + "+1@example.org")).execute();
    }
    var named = forms.listForm().f17Prefix("b").min("$now").waitFor("1m").execute();
    equal(List.of("bob"), named.getEntities().stream().map(FormListed::getEntityId).toList());
    var bob = users.listUser().filters(Map.of("unique.email", "bob+1@example.org")).execute();
    equal(List.of("bob"), bob.getEntities().stream().map(UserListed::getEntityId).toList());
  }

  /** What this server does not send: new fields and codes, and the claims of a token. */
  static void laterResponses() throws Exception {
    var problem = "{'type':'','title':'','status':400,'code':'new','detail':'d','added':1}";
    equal("d", Problem.fromJson(problem.replace('\'', '"')).getDetail());
    var caller = "{'subject':'','roles':[],'claims':{'a':'x','b':['x'],'c':[]}}";
    var claims = Caller.fromJson(caller.replace('\'', '"')).getClaims();
    equal(Map.of("a", "x", "b", List.of("x"), "c", List.of()), claims);
  }

  static List<String> ids(ProductListing listing) {
    return listing.getEntities().stream().map(ProductListed::getEntityId).toList();
  }

  static String key() {
    return UUID.randomUUID().toString();
  }

  static void equal(Object expected, Object found) {
    if (!Objects.equals(expected, found)) {
      throw new AssertionError("expected " + expected + ", found " + found);
    }
  }
}
