package quokka;

import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/** The options of a client. */
public final class QuokkaBuilder {
  private final List<String> addresses;
  private Duration deadline = Duration.ofSeconds(30);
  private Duration attemptTimeout = Duration.ofSeconds(15);
  private Supplier<String> token = () -> null;
  private SSLContext tls;

  QuokkaBuilder(List<String> addresses) {
    if (addresses.isEmpty()) {
      throw new IllegalArgumentException("at least one address is required");
    }
    this.addresses = addresses.stream().map(QuokkaBuilder::checked).toList();
  }

  /** Limits a call, including its retries. The default is 30 seconds. */
  public QuokkaBuilder deadline(Duration deadline) {
    this.deadline = checked(deadline);
    return this;
  }

  /** Limits one attempt. The default is 15 seconds. */
  public QuokkaBuilder attemptTimeout(Duration timeout) {
    this.attemptTimeout = checked(timeout);
    return this;
  }

  /** Sets the bearer token. */
  public QuokkaBuilder token(String token) {
    Request.printable(token, "the token");
    return token(() -> token);
  }

  /**
   * Sets a thread-safe function that returns the bearer token, or null for none. It is called
   * before each attempt, which fails if it throws.
   */
  public QuokkaBuilder token(Supplier<String> token) {
    this.token = Objects.requireNonNull(token);
    return this;
  }

  /** Configures TLS, such as a client certificate. */
  public QuokkaBuilder sslContext(SSLContext context) {
    this.tls = Objects.requireNonNull(context);
    return this;
  }

  /** Trusts only the certificate authorities in a PEM file. It replaces {@link #sslContext}. */
  public QuokkaBuilder trust(Path pem) {
    try (InputStream file = Files.newInputStream(pem)) {
      KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
      store.load(null, null);
      for (var authority : CertificateFactory.getInstance("X.509").generateCertificates(file)) {
        store.setCertificateEntry("ca-" + store.size(), authority);
      }
      if (store.size() == 0) {
        throw new CertificateException("it is empty");
      }
      var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
      trust.init(store);
      SSLContext context = SSLContext.getInstance("TLS");
      context.init(null, trust.getTrustManagers(), null);
      return sslContext(context);
    } catch (IOException e) {
      throw new UncheckedIOException(pem + " cannot be read", e);
    } catch (GeneralSecurityException e) {
      throw new IllegalArgumentException(pem + " has no valid certificate", e);
    }
  }

  /** Creates the client. It sends no request. */
  public Quokka build() {
    // With HTTP/1.1, an attempt that times out closes its dead connection.
    HttpClient.Builder http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1);
    if (tls != null) {
      http.sslContext(tls);
    }
    return new Quokka(new Transport(http.build(), addresses, deadline, attemptTimeout, token));
  }

  private static Duration checked(Duration time) {
    if (time.isNegative() || time.isZero()) {
      throw new IllegalArgumentException("a time limit must be positive");
    }
    return time.compareTo(Transport.FOREVER) < 0 ? time : Transport.FOREVER;
  }

  private static String checked(String address) {
    if (!address.matches("https?://[^@?#]+") || URI.create(address).getHost() == null) {
      throw new IllegalArgumentException("an address must look like http://host:9865");
    }
    return address.replaceFirst("/+$", "");
  }
}
