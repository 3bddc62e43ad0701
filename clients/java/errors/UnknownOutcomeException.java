package quokka;

import java.util.List;

/** The commands may have been applied. To find out, send {@link #commands} again. */
@SuppressWarnings("serial")
public final class UnknownOutcomeException extends QuokkaException {
  UnknownOutcomeException(List<Command<?>> commands, Throwable cause) {
    super("outcome unknown: " + cause, commands, cause);
  }
}
