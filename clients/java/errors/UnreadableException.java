package quokka;

import java.util.List;

/**
 * The call took effect, but its response does not match the generated types. Regenerate the client.
 */
@SuppressWarnings("serial")
public final class UnreadableException extends QuokkaException {
  UnreadableException(List<Command<?>> commands, Throwable cause) {
    super(
        "the response does not match the generated types: " + cause.getMessage(), commands, cause);
  }
}
