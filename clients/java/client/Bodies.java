package quokka;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.net.http.HttpTimeoutException;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Flow;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/** Bodies for {@code java.net.http} that tell what happened to an attempt. */
final class Bodies {
  private Bodies() {}

  /**
   * A request's body that is sent at most once, and never after its attempt has ended. No command
   * runs without its body, so one that was not sent is not in doubt.
   */
  static final class Outgoing implements HttpRequest.BodyPublisher {
    private final HttpRequest.BodyPublisher bytes;
    private final AtomicBoolean isTaken = new AtomicBoolean();

    Outgoing(byte[] bytes) {
      this.bytes = HttpRequest.BodyPublishers.ofByteArray(bytes);
    }

    /** Prevents sending it later, and returns whether that was too late. */
    boolean withdraw() {
      return isTaken.getAndSet(true);
    }

    @Override
    public long contentLength() {
      return bytes.contentLength();
    }

    @Override
    public void subscribe(Flow.Subscriber<? super ByteBuffer> subscriber) {
      // An empty body is shorter than announced, which fails the exchange.
      (withdraw() ? HttpRequest.BodyPublishers.noBody() : bytes).subscribe(subscriber);
    }
  }

  /** A response's body that is read with a timeout, which the HTTP client has only for the head. */
  static final class Incoming implements HttpResponse.BodySubscriber<Incoming>, AutoCloseable {
    /** Bytes, or else the end with its error, if any. */
    private record Part(List<ByteBuffer> buffers, Throwable error) {}

    private final BlockingQueue<Part> parts = new LinkedBlockingQueue<>();
    private final CompletableFuture<Flow.Subscription> source = new CompletableFuture<>();
    private boolean isComplete;

    /** Appends the next bytes. Returns false at the end of the body. */
    boolean read(ByteArrayOutputStream into, long nanos) throws IOException, InterruptedException {
      Part part = parts.poll(nanos, TimeUnit.NANOSECONDS);
      if (part == null) {
        throw new HttpTimeoutException("the response timed out");
      }
      if (part.error != null) {
        throw new IOException("the response is incomplete: " + part.error, part.error);
      }
      isComplete = part.buffers == null;
      if (!isComplete) {
        for (ByteBuffer buffer : part.buffers) {
          byte[] bytes = new byte[buffer.remaining()];
          buffer.get(bytes);
          into.writeBytes(bytes);
        }
      }
      return !isComplete;
    }

    /** Closes the connection, unless the body was complete. */
    @Override
    public void close() {
      if (!isComplete) {
        source.thenAccept(Flow.Subscription::cancel);
      }
    }

    @Override
    public CompletionStage<Incoming> getBody() {
      return CompletableFuture.completedFuture(this);
    }

    @Override
    public void onSubscribe(Flow.Subscription subscription) {
      source.complete(subscription);
      // The reader never waits for anything else, so the queue stays short.
      subscription.request(Long.MAX_VALUE);
    }

    @Override
    public void onNext(List<ByteBuffer> buffers) {
      parts.add(new Part(buffers, null));
    }

    @Override
    public void onError(Throwable error) {
      parts.add(new Part(null, error));
    }

    @Override
    public void onComplete() {
      parts.add(new Part(null, null));
    }
  }
}
