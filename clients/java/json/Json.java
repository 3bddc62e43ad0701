package quokka;

import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.databind.BeanDescription;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.JsonSerializer;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.SerializationConfig;
import com.fasterxml.jackson.databind.SerializerProvider;
import com.fasterxml.jackson.databind.json.JsonMapper;
import com.fasterxml.jackson.databind.module.SimpleModule;
import com.fasterxml.jackson.databind.module.SimpleSerializers;
import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import com.fasterxml.jackson.databind.node.MissingNode;
import com.fasterxml.jackson.databind.node.NullNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.io.UncheckedIOException;

/** Converts values that have no schema. */
public final class Json {
  // Without exact decimals, Jackson writes the BigDecimal 100 as 1E+2.
  static final ObjectMapper MAPPER =
      JsonMapper.builder()
          .nodeFactory(new JsonNodeFactory(true))
          .addModule(specialValues())
          .enable(DeserializationFeature.FAIL_ON_TRAILING_TOKENS)
          .build();

  private Json() {}

  /** The values that Jackson would write as beans, or only with a module. */
  private static final class SpecialValues extends SimpleSerializers {
    private static final long serialVersionUID = 1;

    @Override
    public JsonSerializer<?> findSerializer(
        SerializationConfig config, JavaType type, BeanDescription description) {
      String name = type.getRawClass().getName();
      boolean isJackson3 = name.startsWith("tools.jackson.databind.node.");
      if (!isJackson3 && !name.startsWith("java.time.") && !name.startsWith("java.util.Optional")) {
        return null;
      }
      return new JsonSerializer<Object>() {
        @Override
        public void serialize(Object value, JsonGenerator json, SerializerProvider provider)
            throws IOException {
          if (!isJackson3) {
            throw new IllegalArgumentException("pass a string or a number instead of " + name);
          }
          json.writeObject(MAPPER.readTree(value.toString()));
        }
      };
    }
  }

  private static SimpleModule specialValues() {
    SimpleModule module = new SimpleModule();
    module.setSerializers(new SpecialValues());
    return module;
  }

  /**
   * Converts a map, a list, a scalar, a node of Jackson 2 or 3, or anything else that Jackson can
   * write. The result is a copy.
   *
   * @throws IllegalArgumentException if JSON cannot represent the value, such as NaN
   */
  public static JsonNode of(Object value) {
    if (value == null) {
      return NullNode.getInstance();
    }
    try {
      JsonNode json = value instanceof JsonNode node ? node.deepCopy() : MAPPER.valueToTree(value);
      check(json);
      return json;
    } catch (StackOverflowError e) {
      throw new IllegalArgumentException("the value contains itself, or is nested too deeply");
    }
  }

  private static void check(JsonNode json) {
    if ((json.isDouble() || json.isFloat()) && !Double.isFinite(json.doubleValue())) {
      throw new IllegalArgumentException("JSON cannot represent " + json.doubleValue());
    }
    if (json.isMissingNode() || json.isPojo()) {
      throw new IllegalArgumentException("JSON cannot represent a node " + json.getNodeType());
    }
    json.forEach(Json::check);
  }

  static ObjectNode object() {
    return MAPPER.createObjectNode();
  }

  /** Maps, lists and scalars, which every version of Jackson can write. */
  static Object plain(JsonNode json) {
    return MAPPER.convertValue(json, Object.class);
  }

  /** Returns a missing node if the bytes are not JSON. */
  static JsonNode parse(byte[] bytes, int start, int end) {
    try {
      return MAPPER.readTree(bytes, start, end - start);
    } catch (IOException e) {
      return MissingNode.getInstance();
    }
  }

  static byte[] bytes(JsonNode json) {
    try {
      return MAPPER.writeValueAsBytes(json);
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }

  /** A field, or JSON's null if it is missing. */
  static JsonNode field(JsonNode object, String name) {
    return object.has(name) ? object.get(name) : NullNode.getInstance();
  }
}
