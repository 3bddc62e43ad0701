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

  /** The start of a message, which names the command and its id. */
  static String about(List<Command<?>> commands) {
    if (commands.size() != 1) {
      return commands.isEmpty() ? "" : "a bundle of " + commands.size() + " commands: ";
    }
    return commands.get(0) + commands.get(0).id().map(id -> " (id " + id + ")").orElse("") + ": ";
  }

  static String textOf(Throwable cause) {
    return cause.getMessage() == null ? cause.toString() : cause.getMessage();
  }

  /** The commands of the call, with their ids: one, those of a bundle, or none for a read. */
  public List<Command<?>> commands() {
    return commands;
  }
}
