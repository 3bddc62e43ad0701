package quokka;

import java.util.List;

/** A failed call. Its class says whether the commands took effect. */
@SuppressWarnings("serial")
public abstract sealed class QuokkaException extends RuntimeException
    permits RejectedException,
        RefusedException,
        UnavailableException,
        UnknownOutcomeException,
        UnreadableException {
  private final List<Command<?>> commands;

  QuokkaException(String message, List<Command<?>> commands, Throwable cause) {
    super(message, cause);
    this.commands = commands;
  }

  /** The commands of the call, with their ids: one, those of a bundle, or none for a read. */
  public List<Command<?>> commands() {
    return commands;
  }
}
