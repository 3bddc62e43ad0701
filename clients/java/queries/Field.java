package quokka;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.NullNode;
import java.time.OffsetDateTime;
import java.time.temporal.ChronoUnit;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Collectors;

/**
 * A field of an entity type, or a column of a view. A filter on an array matches any element.
 *
 * @param <T> the type of its values
 */
public final class Field<T> extends Expression<T> {
  /** The parameters of a URL that are not filters. */
  private static final Set<String> PARAMETERS =
      Set.of("avg by count cursor limit max min order q sum wait zone".split(" "));

  Field(String name, Codec<T> codec) {
    super("by", name, codec);
  }

  /** Names any path in the state of an entity, such as "stock.oslo", without a type check. */
  public static Field<Object> path(String path) {
    return new Field<>(path.startsWith("$.") ? path : "$." + path, Codec.OBJECT);
  }

  /** Matches this value. */
  public Filter equalTo(T value) {
    return compared("eq", value);
  }

  /** Matches any other value, and null. */
  public Filter notEqualTo(T value) {
    return compared("ne", value);
  }

  /** Matches greater values. */
  public Filter greaterThan(T value) {
    return compared("gt", value);
  }

  /** Matches this value and greater ones. */
  public Filter atLeast(T value) {
    return compared("gte", value);
  }

  /** Matches smaller values. */
  public Filter lessThan(T value) {
    return compared("lt", value);
  }

  /** Matches this value and smaller ones. */
  public Filter atMost(T value) {
    return compared("lte", value);
  }

  /** Matches any of these values. */
  public Filter isIn(Collection<? extends T> values) {
    List<JsonNode> all = values.stream().map(this::operand).toList();
    String text =
        all.stream()
            .map(value -> '"' + value.asText().replace("\"", "\"\"") + '"')
            .collect(Collectors.joining(","));
    boolean fitsUrl = all.stream().allMatch(JsonNode::isValueNode);
    var parameter = fitsUrl ? Map.entry(name + "[in]", text) : null;
    return new Filter(where(Map.of("$in", all)), parameter, all.isEmpty());
  }

  /** Matches an array that has all of these values. */
  public Filter hasAll(Collection<? extends T> values) {
    return matches("$all", values.stream().map(this::operand).toList());
  }

  /** Matches null, and a missing field. */
  public Filter isNull() {
    return filter(Map.of("$eq", NullNode.getInstance()), name + "[is]", "null");
  }

  /** Matches a field that is neither null nor missing. */
  public Filter isNotNull() {
    return filter(Map.of("$ne", NullNode.getInstance()), name + "[not]", "null");
  }

  /** Matches strings that start with this text. */
  public Filter startsWith(String text) {
    String pattern = "^" + text.replaceAll("[\\\\^$.|?*+()\\[\\]{}]", "\\\\$0");
    return filter(Map.of("$regex", pattern), name + "[prefix]", text);
  }

  /** Matches strings in which a pattern occurs. The options are any of "imsx". */
  public Filter regex(String pattern, String options) {
    return new Filter(where(Map.of("$regex", pattern, "$options", options)), null, false);
  }

  /** Applies an operator of MongoDB, such as "$type" or "$elemMatch", without a type check. */
  public Filter matches(String operator, Object operand) {
    return new Filter(where(Map.of(operator, Json.of(operand))), null, false);
  }

  /** The sum in a group. */
  public Expression<T> sum() {
    return new Expression<>("sum", name, codec);
  }

  /** The average in a group. */
  public Expression<Double> avg() {
    return new Expression<>("avg", name, Codec.DOUBLE);
  }

  /** The smallest value in a group. */
  public Expression<T> min() {
    return new Expression<>("min", name, codec);
  }

  /** The largest value in a group. */
  public Expression<T> max() {
    return new Expression<>("max", name, codec);
  }

  /** The start of the hour, day, week, month or year of a time, in {@link Query#zone}. */
  public Expression<OffsetDateTime> truncatedTo(ChronoUnit unit) {
    String period =
        switch (unit) {
          case HOURS -> "hour";
          case DAYS -> "day";
          case WEEKS -> "week";
          case MONTHS -> "month";
          case YEARS -> "year";
          default -> throw new IllegalArgumentException("times cannot be grouped by " + unit);
        };
    return new Expression<>("by", name + ":" + period, Codec.TIME);
  }

  private Filter compared(String operator, T value) {
    JsonNode operand = operand(value);
    if (!operand.isValueNode()) {
      return matches("$" + operator, operand);
    }
    boolean isPlain = operator.equals("eq") && !PARAMETERS.contains(name);
    String parameter = isPlain ? name : name + "[" + operator + "]";
    return filter(Map.of("$" + operator, operand), parameter, operand.asText());
  }

  private JsonNode operand(T value) {
    JsonNode json = codec.write(Objects.requireNonNull(value, "to match null, use isNull()"));
    if (json.isNull()) {
      throw new IllegalArgumentException("to match null, use isNull()");
    }
    return json;
  }

  private Filter filter(Map<String, ?> operators, String parameter, String value) {
    return new Filter(where(operators), Map.entry(parameter, value), false);
  }

  private JsonNode where(Map<String, ?> operators) {
    return Json.of(Map.of(name, operators));
  }
}
