package quokka;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.List;
import java.util.Map;

/** A condition of a query, which a {@link Field} builds. */
public final class Filter {
  /** In the syntax of POST /v1/find. */
  final JsonNode json;
  /** In a URL, or null if only a body can express it. */
  final Map.Entry<String, String> parameter;
  /** No row can match, which a URL cannot express. */
  final boolean excludesAll;

  Filter(JsonNode json, Map.Entry<String, String> parameter, boolean excludesAll) {
    this.json = json;
    this.parameter = parameter;
    this.excludesAll = excludesAll;
  }

  /** Matches if both filters do. */
  public Filter and(Filter other) {
    return combined("$and", other);
  }

  /** Matches if at least one of the filters does. */
  public Filter or(Filter other) {
    return combined("$or", other);
  }

  /** Matches if this filter does not. */
  public Filter not() {
    return new Filter(join("$nor", List.of(this)), null, false);
  }

  /** A chain stays flat, because the server limits the depth of a filter. */
  private Filter combined(String operator, Filter other) {
    ObjectNode joined = Json.object();
    var operands = joined.putArray(operator);
    for (JsonNode side : List.of(json, other.json)) {
      (side.has(operator) ? side.get(operator) : List.of(side)).forEach(operands::add);
    }
    return new Filter(joined, null, false);
  }

  static JsonNode join(String operator, List<Filter> filters) {
    ObjectNode joined = Json.object();
    joined.putArray(operator).addAll(filters.stream().map(filter -> filter.json).toList());
    return joined;
  }
}
