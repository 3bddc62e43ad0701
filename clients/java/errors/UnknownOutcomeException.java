package quokka;

import java.util.List;

/** The commands may have been applied. To find out, send {@link #commands} again. */
@SuppressWarnings("serial")
public final class UnknownOutcomeException extends QuokkaException {
  UnknownOutcomeException(List<Command<?>> commands, Throwable cause) {
    super(
        about(commands) + "the outcome is unknown, so send it again: " + textOf(cause),
        commands,
        cause);
  }
}
