package quokka;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.OptionalInt;

/**
 * A handler rejected the command. A command that declares its rejections throws a subclass for each
 * code.
 */
@SuppressWarnings("serial")
public non-sealed class RejectedException extends QuokkaException {
  private final JsonNode rejection;
  private final OptionalInt index;

  RejectedException(List<Command<?>> commands, JsonNode rejection, OptionalInt index) {
    super(rejection.path("code").asText() + ": " + reasonOf(rejection), commands, null);
    this.rejection = rejection;
    this.index = index;
  }

  RejectedException(RejectedException untyped) {
    this(untyped.commands(), untyped.rejection, untyped.index);
  }

  /** The handler's code, such as "insufficient_funds". */
  public String code() {
    return rejection.path("code").asText();
  }

  /** The handler's message, without the code. */
  public String reason() {
    return reasonOf(rejection);
  }

  /** The handler's details as JSON, which is null if it gave none. */
  public JsonNode detailsJson() {
    return Json.field(rejection, "details");
  }

  /** In a bundle, the zero-based index of the rejected command. */
  public OptionalInt index() {
    return index;
  }

  private static String reasonOf(JsonNode rejection) {
    return rejection.path("message").asText();
  }
}
