package quokka;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;

/**
 * The result of an accepted bundle.
 *
 * @param commands the commands, in order
 * @param results the result of each. In a bundle that writes, that of a read-only command has the
 *     version 0 and a JSON null as its response
 * @param token the bundle's position in the log, for {@link Query#min}; null if it is read-only
 */
public record BundleResult(
    List<Command<?>> commands, List<Result<JsonNode>> results, String token) {
  /** The typed response to one of the commands. */
  public <R> R response(Command<R> command) {
    for (int index = 0; index < commands.size(); index++) {
      if (commands.get(index) == command) {
        return command.response.decode(results.get(index).response(), commands);
      }
    }
    throw new IllegalArgumentException(command + " is not in the bundle");
  }
}
