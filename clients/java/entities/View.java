package quokka;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.TextNode;
import java.util.Arrays;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;

/**
 * A handle to a view. Each view has a subclass with its columns.
 *
 * @param <D> the type of its rows
 */
public abstract class View<D> {
  private final Transport transport;
  private final String name;
  private final Codec<D> row;

  View(Transport transport, String name, Codec<D> row) {
    this.transport = transport;
    this.name = name;
    this.row = row;
  }

  /** Builds a query for all rows. */
  public final Query<D> query() {
    return new Query<>(transport, new Selection(Selection.Source.VIEW, name), row);
  }

  /** Reads the row with this key, after waiting for the tokens as {@link Query#min} does. */
  public final Optional<D> get(String key, String... min) {
    try {
      Request request = Request.get(path(key, min));
      JsonNode json = transport.read(request, it -> it.path("document").isObject());
      return decode(key, json.get("document"));
    } catch (RefusedException e) {
      if (e.is(404, "not-in-view")) {
        return Optional.empty();
      }
      throw e;
    }
  }

  /** Watches the row with this key. A result is empty while there is none. */
  public final Subscription<Optional<D>> watch(String key, String... min) {
    JsonNode first = TextNode.valueOf(path(key, min));
    return new Watch(transport, first, TextNode.valueOf(path(key)), event -> event.get("document"))
        .subscribe(columns -> decode(key, columns));
  }

  private Optional<D> decode(String key, JsonNode json) {
    return json instanceof ObjectNode columns
        ? Optional.of(row.decode(columns.deepCopy().put("key", key)))
        : Optional.empty();
  }

  private String path(String key, String... min) {
    var tokens = Arrays.stream(min).filter(Objects::nonNull).map(it -> Map.entry("min", it));
    String query = Request.query(tokens.toList());
    return "/v1/views/" + name + "/" + Request.segment(key) + (query.isEmpty() ? "" : "?" + query);
  }
}
