package quokka;

/**
 * What happened to one command of a bulk request.
 *
 * @param <R> the type of the response
 */
public sealed interface Outcome<R> {
  /** Returns the result, or throws the error. */
  Result<R> result();

  /** The command was accepted. */
  record Accepted<R>(Result<R> result) implements Outcome<R> {}

  /** Sending the command alone would have thrown this error. */
  record Failed<R>(QuokkaException error) implements Outcome<R> {
    @Override
    public Result<R> result() {
      throw error;
    }
  }
}
