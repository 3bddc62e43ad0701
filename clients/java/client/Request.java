package quokka;

import com.fasterxml.jackson.databind.JsonNode;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;

/**
 * An HTTP request without its address.
 *
 * @param body null for none
 * @param poll how long the server may wait on purpose, which is added to the attempt timeout
 */
record Request(
    String method, String path, Map<String, String> headers, byte[] body, Duration poll) {
  /** Longer parameters are sent in a body, because proxies limit the length of URLs. */
  static final int QUERY_LENGTH_MAX = 4000;

  static Request get(String path) {
    return new Request("GET", path, Map.of(), null, Duration.ZERO);
  }

  static Request post(String path, String type, byte[] body) {
    return new Request("POST", path, Map.of("Content-Type", type), body, Duration.ZERO);
  }

  static Request post(String path, JsonNode body) {
    return post(path, "application/json", Json.bytes(body));
  }

  Request header(String name, String value) {
    Map<String, String> all = new HashMap<>(headers);
    all.put(name, value);
    return new Request(method, path, all, body, poll);
  }

  Request polling(Duration poll) {
    return new Request(method, path, headers, body, poll);
  }

  static String query(List<Map.Entry<String, String>> parameters) {
    return parameters.stream()
        .map(parameter -> escaped(parameter.getKey()) + "=" + escaped(parameter.getValue()))
        .collect(Collectors.joining("&"));
  }

  /** A part of a path. An empty one would select another route. */
  static String segment(String text) {
    if (text.isEmpty()) {
      throw new IllegalArgumentException("an id, a key or a name is empty");
    }
    return escaped(text);
  }

  private static String escaped(String text) {
    // The encoder would replace it with a question mark.
    if (text.codePoints().anyMatch(point -> Character.getType(point) == Character.SURROGATE)) {
      throw new IllegalArgumentException("a string has a lone surrogate");
    }
    return URLEncoder.encode(text, StandardCharsets.UTF_8).replace("+", "%20");
  }

  /** Checks that a header can carry the text unchanged. */
  static String printable(String text, String what) {
    if (text == null || text.isEmpty() || text.chars().anyMatch(it -> it <= ' ' || it > '~')) {
      throw new IllegalArgumentException(what + " must be a word of printable ASCII");
    }
    return text;
  }
}
