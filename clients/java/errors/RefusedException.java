package quokka;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.Optional;
import java.util.OptionalInt;

/** The request was not applied, and retrying will not help. */
@SuppressWarnings("serial")
public final class RefusedException extends QuokkaException {
  private final int status;
  private final JsonNode problem;

  RefusedException(List<Command<?>> commands, int status, JsonNode problem) {
    super(summary(commands, status, problem), commands, null);
    this.status = status;
    this.problem = problem;
  }

  /** The HTTP status. */
  public int status() {
    return status;
  }

  /** An error code such as "invalid-request". It is empty if the response had none. */
  public String code() {
    return problem.path("code").asText();
  }

  /** The response's body, which is a missing node if it was not JSON. */
  public JsonNode problem() {
    return problem;
  }

  /** For "bundle-rejected", the zero-based index of the command that failed. */
  public OptionalInt index() {
    return innerCode().isPresent()
        ? OptionalInt.of(problem.path("index").asInt())
        : OptionalInt.empty();
  }

  /** For "bundle-rejected", the error code of that command, such as "entity-not-found". */
  public Optional<String> innerCode() {
    return Optional.ofNullable(problem.at("/problem/code").textValue());
  }

  boolean is(int status, String code) {
    return this.status == status && code().equals(code);
  }

  static String summary(List<Command<?>> commands, int status, JsonNode problem) {
    int index = problem.path("index").asInt(-1);
    if (problem.has("problem") && index >= 0 && index < commands.size()) {
      String cause = described(problem.get("problem"));
      return "command " + index + " of the bundle, " + commands.get(index) + ": " + cause;
    }
    return problem.has("code") ? status + " " + described(problem) : "HTTP status " + status;
  }

  private static String described(JsonNode problem) {
    return problem.path("code").asText() + ": " + problem.path("detail").asText();
  }
}
