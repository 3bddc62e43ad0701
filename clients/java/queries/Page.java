package quokka;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.Map;

/**
 * One page of results. It can be short or empty before the last one.
 *
 * @param <T> the type of the items
 * @param items in the order of the query
 * @param next the cursor of the next page, or null after the last
 * @param total the number of all matches, or null without {@link Query#withTotal}
 * @param facets the most frequent values among all matches, by field
 * @param warnings why the result may not be what the query meant
 */
public record Page<T>(
    List<T> items,
    String next,
    Long total,
    Map<String, List<FacetValue>> facets,
    List<Warning> warnings) {

  /** A value of a field, and the number of matches that have it. */
  public record FacetValue(JsonNode value, long count) {
    static final Codec<FacetValue> CODEC =
        Codec.object(
            in ->
                new FacetValue(in.required("value", Codec.JSON), in.required("count", Codec.LONG)));
  }

  /** Something that a query could not evaluate. The field is null if it concerns all. */
  public record Warning(String code, String field, String message) {
    static final Codec<Warning> CODEC =
        Codec.object(
            in ->
                new Warning(
                    in.required("code", Codec.STRING),
                    in.optional("field", Codec.STRING),
                    in.required("message", Codec.STRING)));
  }

  static <T> Page<T> of(JsonNode json, List<T> items) {
    Map<String, List<FacetValue>> facets =
        json.hasNonNull("facets")
            ? FacetValue.CODEC.list().map().decode(json.get("facets"))
            : Map.of();
    Long total = Codec.LONG.orNull().decode(Json.field(json, "total"));
    return new Page<>(items, json.path("next").textValue(), total, facets, warningsOf(json));
  }

  static List<Warning> warningsOf(JsonNode page) {
    return page.hasNonNull("warnings")
        ? Warning.CODEC.list().decode(page.get("warnings"))
        : List.of();
  }

  /** Logs the warnings that the previous page or result did not have. */
  static final class WarningLog {
    private List<Warning> previous = List.of();

    void add(List<Warning> warnings) {
      for (Warning warning : warnings) {
        if (!previous.contains(warning)) {
          System.getLogger("quokka").log(System.Logger.Level.WARNING, warning.message);
        }
      }
      previous = warnings;
    }
  }
}
