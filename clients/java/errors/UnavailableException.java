package quokka;

import java.util.List;

/** The request was not applied, and may succeed later. The cause is the last attempt's error. */
@SuppressWarnings("serial")
public final class UnavailableException extends QuokkaException {
  UnavailableException(List<Command<?>> commands, Throwable cause) {
    super(about(commands) + "no server is available: " + textOf(cause), commands, cause);
  }
}
