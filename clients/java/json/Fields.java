package quokka;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.NullNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;

/** What the generated records use to check, read and write their fields. */
final class Fields {
  private Fields() {}

  static <T> T required(T value, String name) {
    if (value == null) {
      throw new IllegalArgumentException(name + " is required");
    }
    return value;
  }

  /** Unlike {@code List.copyOf}, it allows null, also as an element. */
  static <T> List<T> copy(List<T> items) {
    return items == null ? null : Collections.unmodifiableList(new ArrayList<>(items));
  }

  static <T> Map<String, T> copy(Map<String, T> values) {
    return values == null ? null : Collections.unmodifiableMap(new LinkedHashMap<>(values));
  }

  /** A copy of the extra fields in which this one is null, or is absent. */
  static Map<String, JsonNode> withNull(Map<String, JsonNode> extras, String name, boolean isNull) {
    Map<String, JsonNode> changed = new LinkedHashMap<>(extras);
    changed.compute(name, (key, old) -> isNull ? NullNode.getInstance() : null);
    return changed;
  }

  /** Reads the fields of one object. */
  static final class Reader {
    private final JsonNode json;
    private final Set<String> taken = new HashSet<>();

    Reader(JsonNode json) {
      this.json = json;
    }

    <T> T required(String name, Codec<T> codec) {
      taken.add(name);
      try {
        return codec.read(Json.field(json, name));
      } catch (IllegalArgumentException e) {
        String fault = json.has(name) ? ": " + e.getMessage() : " is required";
        throw new IllegalArgumentException(name + fault, e);
      } catch (ArithmeticException e) {
        throw new ArithmeticException(name + ": " + e.getMessage());
      }
    }

    /** A null counts as absent, except for untyped values. */
    <T> T optional(String name, Codec<T> codec) {
      taken.add(name);
      boolean isThere = codec == Codec.JSON ? json.has(name) : json.hasNonNull(name);
      return isThere ? required(name, codec) : null;
    }

    /** Leaves a null to the extra fields, so that it differs from an absent field. */
    <T> T nullable(String name, Codec<T> codec) {
      return json.hasNonNull(name) ? required(name, codec) : null;
    }

    /**
     * The remaining fields, except the declared ones and those of another type, which a newer
     * schema may declare.
     */
    <T> Map<String, T> others(Codec<T> codec, String... declared) {
      Map<String, T> others = new LinkedHashMap<>();
      for (String name : (Iterable<String>) json::fieldNames) {
        try {
          if (!taken.contains(name) && !List.of(declared).contains(name)) {
            others.put(name, codec.read(json.get(name)));
            taken.add(name);
          }
        } catch (IllegalArgumentException e) {
          continue;
        }
      }
      return others;
    }
  }

  /** Writes the fields of one object. */
  static final class Writer {
    final ObjectNode json = Json.object();

    <T> void required(String name, Codec<T> codec, T value) {
      try {
        json.set(name, codec.write(value));
      } catch (IllegalArgumentException e) {
        throw new IllegalArgumentException(name + ": " + e.getMessage(), e);
      }
    }

    <T> void optional(String name, Codec<T> codec, T value) {
      if (value != null) {
        required(name, codec, value);
      }
    }

    /** Writes those of the fields that have no other value. */
    void extras(Map<String, JsonNode> extras) {
      extras.forEach((name, value) -> json.putIfAbsent(name, Json.of(value)));
    }

    <T> void others(Codec<T> codec, Map<String, T> others) {
      others.forEach(
          (name, value) -> {
            if (json.has(name)) {
              throw new IllegalArgumentException(name + " is also among the additional fields");
            }
            required(name, codec, value);
          });
    }
  }
}
