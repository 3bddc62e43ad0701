package quokka;

import java.time.Duration;
import java.util.Collection;
import java.util.List;

/**
 * The operations of {@link Quokka} that do not depend on your modules. One client serves all
 * threads.
 *
 * <p>A call blocks, and is retried with the same command ids until it gets a response or reaches
 * its deadline. If its thread is interrupted, it ends as at the deadline, and the thread stays
 * interrupted. It fails with a {@link QuokkaException}. Any other exception means that nothing was
 * sent.
 */
public abstract sealed class QuokkaClient implements AutoCloseable permits Quokka {
  /** Erasing a caller reads every event. */
  private static final Duration CALLER_ERASURE_TIME = Duration.ofMinutes(30);

  final Transport transport;

  QuokkaClient(Transport transport) {
    this.transport = transport;
  }

  /** Creates a client for the nodes of one database, such as "http://127.0.0.1:9865". */
  public static Quokka connect(String... addresses) {
    return builder(addresses).build();
  }

  /** Like {@link #connect}, with options. */
  public static QuokkaBuilder builder(String... addresses) {
    return new QuokkaBuilder(List.of(addresses));
  }

  /** Sends any command, such as one from an exception, and returns its full result. */
  public <R> Result<R> send(Command<R> command) {
    return Commands.send(transport, command);
  }

  /**
   * Sends commands in one request, and returns the outcome of each instead of throwing. Commands
   * without a response are sent again, so they may be applied after later ones.
   */
  public <R> List<Outcome<R>> bulk(List<? extends Command<? extends R>> commands) {
    return Commands.bulk(transport, commands);
  }

  /** Sends commands as an atomic batch: either all are applied, or none is. */
  public BundleResult bundle(List<? extends Command<?>> commands) {
    return Commands.bundle(transport, List.copyOf(commands));
  }

  /** Sends commands as an atomic batch: either all are applied, or none is. */
  public BundleResult bundle(Command<?>... commands) {
    return bundle(List.of(commands));
  }

  /** Reads entities of any types, up to 1,000 in each request. They are not one snapshot. */
  public ReadResult read(Collection<? extends EntityRef<?>> entities) {
    return ReadResult.read(transport, entities);
  }

  /** Follows the change feed. A page is empty if only its token has advanced. */
  public Subscription<FeedPage> follow(Feed feed) {
    return feed.follow(transport);
  }

  /**
   * Permanently removes a caller's name and claims from all events. It waits for up to 30 minutes.
   * After an {@link UnknownOutcomeException}, call it again.
   */
  public void eraseCaller(String name) {
    Entities.erase(transport, "/v1/callers/" + Request.segment(name), CALLER_ERASURE_TIME);
  }

  /** Closes all subscriptions, and stops retrying. Later calls throw an IllegalStateException. */
  @Override
  public void close() {
    transport.close();
  }
}
