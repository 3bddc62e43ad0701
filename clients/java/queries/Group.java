package quokka;

import com.fasterxml.jackson.annotation.JsonValue;
import com.fasterxml.jackson.databind.JsonNode;
import java.util.Set;

/** The values and aggregates of a group of rows. */
public final class Group {
  private static final Set<String> AGGREGATES = Set.of("count", "sum", "avg", "min", "max");

  private final JsonNode json;

  Group(JsonNode json) {
    this.json = json;
  }

  /** The number of rows. */
  public long count() {
    return Codec.LONG.decode(json.path("count"));
  }

  /** The value of a field, a period or an aggregate that the query requested. It can be null. */
  public <T> T get(Expression<T> expression) {
    String name = expression.name;
    JsonNode values = expression.isAggregate() ? json.path(expression.parameter) : json;
    if (!expression.isAggregate() && AGGREGATES.contains(name)) {
      name = "$." + name;
    } else if (!values.has(name) && name.startsWith("$.")) {
      // The server keeps the prefix only if the name would be ambiguous without it.
      name = name.substring(2);
      values = values == json && AGGREGATES.contains(name) ? Json.object() : values;
    }
    JsonNode value = name.isEmpty() ? values : values.path(name);
    if (value.isMissingNode()) {
      throw new IllegalArgumentException("the query did not request " + expression);
    }
    return expression.codec.orNull().decode(value);
  }

  @JsonValue
  Object toPlainJson() {
    return Json.plain(json);
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof Group group && json.equals(group.json);
  }

  @Override
  public int hashCode() {
    return json.hashCode();
  }

  @Override
  public String toString() {
    return json.toString();
  }
}
