package quokka;

/**
 * The full result of an accepted command.
 *
 * @param <R> the type of the response
 * @param version the entity's version after the command
 * @param token the command's position in the log, for {@link Query#min}; null if it is read-only
 * @param replayed whether it had already been applied, and this is its original response
 * @param response what the handler returned
 */
public record Result<R>(long version, String token, boolean replayed, R response) {}
