package quokka;

import com.fasterxml.jackson.databind.JsonNode;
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

  /** A copy of the set that has the name, or does not have it. */
  static Set<String> with(Set<String> names, String name, boolean has) {
    Set<String> changed = new HashSet<>(names);
    if (has) {
      changed.add(name);
    } else {
      changed.remove(name);
    }
    return changed;
  }

  /** Reads the fields of one object. */
  static final class Reader {
    private final JsonNode json;
    private final Set<String> named = new HashSet<>();
    /** The optional fields that were present as null. */
    final Set<String> nulls = new HashSet<>();

    Reader(JsonNode json) {
      this.json = json;
    }

    <T> T required(String name, Codec<T> codec) {
      named.add(name);
      try {
        return codec.read(Json.field(json, name));
      } catch (IllegalArgumentException e) {
        throw new IllegalArgumentException(name + ": " + e.getMessage(), e);
      } catch (ArithmeticException e) {
        throw new ArithmeticException(name + ": " + e.getMessage());
      }
    }

    <T> T optional(String name, Codec<T> codec) {
      T value = json.has(name) ? required(name, codec) : null;
      if (value == null && json.has(name)) {
        nulls.add(name);
      }
      return value;
    }

    /** Skips fields of another type, which a newer schema may have declared, but no overflow. */
    <T> Map<String, T> others(Codec<T> codec) {
      Map<String, T> others = new LinkedHashMap<>();
      for (String name : (Iterable<String>) json::fieldNames) {
        try {
          if (!named.contains(name)) {
            others.put(name, codec.read(json.get(name)));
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

    /** Writes null for those of the fields that have no value. */
    void nulls(Set<String> names) {
      names.stream().filter(name -> !json.has(name)).sorted().forEach(json::putNull);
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
