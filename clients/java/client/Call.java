package quokka;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.OptionalInt;
import java.util.function.Predicate;
import java.util.function.Supplier;

/** What the attempts of one command, bundle or read have established. */
final class Call {
  /**
   * The error codes by which quokka reports that an attempt had no effect, which the status alone
   * does not prove. With any other code, the response may come from a proxy that cannot know.
   */
  private static final Map<String, Integer> STATUS_OF_CODE =
      Map.of(
          "rate-limited", 429,
          "handler-failed", 500,
          "state-invalid", 500,
          "response-invalid", 500,
          "internal", 500,
          "overloaded", 503,
          "shutting-down", 503,
          "bundle-timeout", 503,
          "storage-unavailable", 503);

  final List<Command<?>> commands;
  /** Whether the body of a 200 is the expected response. */
  private final Predicate<JsonNode> check;
  /** Whether an attempt may have been applied. */
  private boolean isInDoubt;

  private Exception lastError;
  private Reply success;
  private QuokkaException failure;

  Call(List<Command<?>> commands, Predicate<JsonNode> check) {
    this.commands = commands;
    this.check = check;
  }

  boolean isDone() {
    return success != null || failure != null;
  }

  /** Records an attempt, and returns whether the call is done. */
  boolean take(Reply reply) {
    if (reply.broken != null && reply.wasSent) {
      doubt(reply.broken);
    } else if (reply.broken != null) {
      lastError = reply.broken;
    } else if (reply.isMismatch && (reply.status == 200 || reply.status == 422)) {
      String detail = "the command id was already used for a different request";
      JsonNode problem = Json.object().put("code", "command-id-reused").put("detail", detail);
      failure = new RefusedException(commands, 422, problem);
    } else if (reply.status != 200) {
      takeProblem(reply.status, reply.json());
    } else if (check.test(reply.json())) {
      success = reply;
    } else {
      doubt(new IOException("the response is not the expected one"));
    }
    return isDone();
  }

  private void takeProblem(int status, JsonNode problem) {
    String code = problem.path("code").asText();
    boolean isOurs = STATUS_OF_CODE.getOrDefault(code, 0) == status;
    Supplier<Exception> cause =
        () -> new IOException(RefusedException.summary(commands, status, problem));
    int index = problem.path("index").asInt(-1);
    JsonNode inner = problem.at("/problem/rejection");
    if (isOurs && status != 500) {
      lastError = cause.get();
    } else if (!isOurs && status >= 500) {
      doubt(cause.get());
    } else if (status == 422 && code.equals("rejected") && problem.has("rejection")) {
      failure = rejected(problem.get("rejection"), OptionalInt.empty());
    } else if (isInDoubt && !(status == 422 && code.equals("command-id-reused"))) {
      // This attempt had no effect, but an earlier one may still be in flight.
      failure = new UnknownOutcomeException(commands, cause.get());
    } else if (code.equals("bundle-rejected") && inner.isObject() && index >= 0) {
      failure = rejected(inner, OptionalInt.of(index));
    } else {
      failure = new RefusedException(commands, status, problem);
    }
  }

  private RejectedException rejected(JsonNode rejection, OptionalInt index) {
    RejectedException untyped = new RejectedException(commands, rejection, index);
    if (index.orElse(0) >= commands.size()) {
      return untyped;
    }
    Command<?> command = commands.get(index.orElse(0));
    return Catalog.rejection(command.entityType(), command.name(), untyped);
  }

  void doubt(Exception cause) {
    lastError = cause;
    isInDoubt |= commands.stream().anyMatch(command -> !command.isReadOnly());
  }

  /** When there are no more attempts, returns the successful one, or throws the caller's error. */
  Reply reply() {
    if (success != null) {
      return success;
    }
    if (failure != null) {
      throw failure;
    }
    Exception cause = lastError;
    if (Thread.currentThread().isInterrupted() && !(cause instanceof InterruptedException)) {
      cause = new InterruptedException("interrupted after " + lastError);
    }
    throw isInDoubt
        ? new UnknownOutcomeException(commands, cause)
        : new UnavailableException(commands, cause);
  }
}
