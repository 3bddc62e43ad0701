//! A server with a certificate, and its clients.

use crate::support::certificates::{Authority, identity, with_tls};
use crate::support::quokka::{Server, get, post};
use crate::support::test_db::TestDb;
use quokka_platform::tls::{Address, Connector, Pair, Stream};
use reqwest::Version;
use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const LIVE: &[u8] = b"GET /health/live HTTP/1.1\r\nhost: localhost\r\n\r\n";

/// Connects as a client that trusts this CA.
async fn connect(server: &Server, authority: &Authority) -> std::io::Result<Stream> {
    let url = url::Url::parse(&server.base).unwrap();
    let connector = Connector::to_server(url.as_str(), Some(&authority.ca())).unwrap();
    connector.connect(&Address::of(&url).unwrap()).await
}

/// Requests `/health/live`, and keeps the connection open.
async fn exchange(stream: &mut Stream) {
    stream.write_all(LIVE).await.unwrap();
    stream.flush().await.unwrap();
    let mut response = String::new();
    while !response.ends_with("live\"}") {
        let mut chunk = [0; 4096];
        let length = stream.read(&mut chunk).await.unwrap();
        assert!(length > 0, "the connection was closed: {response}");
        response.push_str(std::str::from_utf8(&chunk[..length]).unwrap());
    }
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http1_and_http2_work_for_clients_that_trust_the_ca() {
    let (db, authority) = (TestDb::sqlite().unwrap(), Authority::new());
    let server = with_tls(db.setup(), &authority.node("n")).start();
    assert!(server.base.starts_with("https://127.0.0.1:"), "{}", server.base);
    for (client, version) in [
        (authority.trusting().http1_only(), Version::HTTP_11),
        (authority.trusting(), Version::HTTP_2),
    ] {
        let client = client.build().unwrap();
        let response = client.get(format!("{}/health/live", server.base)).send().await.unwrap();
        assert_eq!((response.status().as_u16(), response.version()), (200, version));
        let paid = post(&client, &server.base, "account/a/deposit", "", "{\"amount\":1}").await;
        assert_eq!(paid.unwrap().status, 200);
    }
    let stranger = Authority::new();
    let refused = get(&stranger.trusting().build().unwrap(), &server.base, "/health/live").await;
    assert!(refused.unwrap_err().is_connect());
    // A plain HTTP client gets an error that explains the problem.
    let mut plain = TcpStream::connect(server.base.trim_start_matches("https://")).await.unwrap();
    plain.write_all(LIVE).await.unwrap();
    let mut response = String::new();
    plain.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 400 ") && response.contains("https URL"), "{response}");
    assert!(!server.log().contains("WARN"), "expected no warnings:\n{}", server.log());
    assert!(server.stop().success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reloaded_certificates_apply_to_new_connections() {
    let (db, old, new) = (TestDb::sqlite().unwrap(), Authority::new(), Authority::new());
    let own = old.node("n");
    let server = with_tls(db.setup(), &own).start();
    let mut open = connect(&server, &old).await.unwrap();
    exchange(&mut open).await;

    // The certificate is replaced but the key is not yet, so the old pair stays active.
    let Pair { certificate, key } = new.node("n");
    std::fs::copy(&certificate, &own.certificate).unwrap();
    server.signal(Signal::HUP);
    server.has_logged("is not the key of the certificate in").await;
    exchange(&mut connect(&server, &old).await.unwrap()).await;

    std::fs::copy(&key, &own.key).unwrap();
    server.signal(Signal::HUP);
    server.has_logged("certificates reloaded").await;
    exchange(&mut connect(&server, &new).await.unwrap()).await;
    let error = connect(&server, &old).await.unwrap_err().to_string();
    assert!(error.contains("certificate"), "{error}");
    exchange(&mut open).await;
}

/// Certificates are reloaded without a signal.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changed_files_are_noticed() {
    let (db, old, new) = (TestDb::sqlite().unwrap(), Authority::new(), Authority::new());
    let own = old.node("n");
    let server = with_tls(db.setup(), &own).start();
    let Pair { certificate, key } = new.node("n");
    std::fs::copy(&certificate, &own.certificate).unwrap();
    std::fs::copy(&key, &own.key).unwrap();
    server.has_logged("certificates reloaded").await;
    exchange(&mut connect(&server, &new).await.unwrap()).await;
}

#[test]
fn unusable_certificate_files_are_reported_at_startup() {
    let (db, authority) = (TestDb::sqlite().unwrap(), Authority::new());
    let (own, other) = (authority.node("n"), authority.node("other"));
    for (pair, expected) in [
        (Pair { key: other.key, ..own.clone() }, "is not the key of the certificate in"),
        (Pair { key: own.certificate.clone(), ..own.clone() }, "holds no private key"),
        (Pair { certificate: own.key.clone(), ..own.clone() }, "holds no certificate"),
        (Pair { certificate: "no/such.pem".into(), ..own }, "no/such.pem: cannot be read"),
    ] {
        let summary = with_tls(db.setup(), &pair).try_start().err().unwrap();
        assert!(summary.contains("quokka: TLS: ") && summary.contains(expected), "{summary}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_handshakes_do_not_delay_other_clients() {
    let (db, authority) = (TestDb::sqlite().unwrap(), Authority::new());
    let setup = with_tls(db.setup(), &authority.node("n")).set("limits.header_timeout", "5m");
    let server = setup.start();
    let mut halves = Vec::new();
    for number in 0..1000 {
        let address = server.base.trim_start_matches("https://");
        let mut half = TcpStream::connect(address).await.unwrap();
        // Each client sends nothing, part of a ClientHello, or a whole one, and then stalls.
        let hello = hello();
        half.write_all(&hello[..[0, 3, hello.len()][number % 3]]).await.unwrap();
        halves.push(half);
    }
    let client = authority.trusting().build().unwrap();
    for _ in 0..10 {
        exchange(&mut connect(&server, &authority).await.unwrap()).await;
        let paid = post(&client, &server.base, "account/a/deposit", "", "{\"amount\":1}").await;
        assert_eq!(paid.unwrap().status, 200);
    }
    drop(halves);
}

/// A TLS `ClientHello` message.
fn hello() -> Vec<u8> {
    quokka_platform::tls::install_provider();
    let roots = rustls::RootCertStore::empty();
    let config =
        rustls::ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    let name = "localhost".try_into().unwrap();
    let mut client = rustls::ClientConnection::new(config.into(), name).unwrap();
    let mut hello = Vec::new();
    client.write_tls(&mut hello).unwrap();
    hello
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_certificate_is_optional_but_must_be_valid() {
    let (db, servers, clients) = (TestDb::sqlite().unwrap(), Authority::new(), Authority::new());
    let setup = with_tls(db.setup(), &servers.node("n"));
    let server = setup.set("tls.client_ca", &clients.ca().display().to_string()).start();
    let (good, foreign) = (clients.client("till"), servers.client("till"));
    for (shown, is_served) in [(None, true), (Some(good), true), (Some(foreign), false)] {
        let mut client = servers.trusting();
        if let Some(pair) = &shown {
            client = client.identity(identity(pair));
        }
        let result = get(&client.build().unwrap(), &server.base, "/v1/cluster").await;
        assert_eq!(result.is_ok(), is_served, "{shown:?}: {result:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_certificate_identifies_the_caller() {
    let (db, authority) = (TestDb::sqlite().unwrap(), Authority::new());
    let setup = with_tls(db.setup(), &authority.node("n"))
        .set("tls.client_ca", &authority.ca().display().to_string())
        .set("auth.certificates", "{ till-3 = { roles = [\"service\"] } }");
    let server = setup.start();
    let shows = |name: &str| authority.trusting().identity(identity(&authority.client(name)));
    let request = async |client: reqwest::ClientBuilder, path: &str| {
        get(&client.build().unwrap(), &server.base, path).await.unwrap().status
    };
    assert_eq!(request(shows("till-3"), "/v1/entities/account").await, 200);
    assert_eq!(request(shows("till-4"), "/v1/entities/account").await, 401);
    assert_eq!(request(authority.trusting(), "/v1/entities/account").await, 401);
    let client = authority.trusting().identity(identity(&authority.client("other"))).build();
    let summary = get(&client.unwrap(), &server.base, "/health/live").await.unwrap();
    assert_eq!(summary.status, 200);
}
