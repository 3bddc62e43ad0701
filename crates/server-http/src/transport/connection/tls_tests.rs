//! Tests of TLS connections: the handshake, and that the rules for plain connections still apply.

use super::tests::{GET, Running, check_problem, options, read_to_end, read_until, send, start};
use crate::options::Options;
use quokka_platform::tls::issue::{self, Holder, Issued};
use quokka_platform::tls::{Address, Certificates, Connector, Files, Pair, Stream};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use url::Url;

/// A certificate authority in a temporary directory.
struct Authority(tempfile::TempDir);

impl Authority {
    fn new() -> Authority {
        let directory = tempfile::tempdir().unwrap();
        issue::authority(directory.path()).unwrap();
        Authority(directory)
    }

    fn sign(&self, name: &str, holder: &Holder) -> Pair {
        let Issued { certificate, key, .. } =
            issue::certificate(self.0.path(), name, holder).unwrap();
        Pair { certificate, key }
    }

    /// A server that trusts the clients of this authority.
    async fn serve(&self, options: Options) -> Running {
        let own = self.sign("n", &Holder::Node(vec!["127.0.0.1".into()]));
        let clients = Some(self.0.path().join("ca.pem"));
        let certificates =
            Certificates::load(Files { server: Some(own), clients, ..Files::default() });
        start(Options { tls: certificates.unwrap().acceptor().cloned(), ..options }).await
    }

    /// Connects, and presents this certificate.
    async fn connect(&self, server: &Running, own: Option<Pair>) -> Stream {
        let nodes = Some(self.0.path().join("ca.pem"));
        let certificates =
            Certificates::load(Files { node: own, nodes, ..Files::default() }).unwrap();
        let connector: Connector = certificates.connector().clone();
        let url = Url::parse(&format!("https://{}", server.address)).unwrap();
        connector.connect(&Address::of(&url).unwrap()).await.unwrap()
    }
}

#[tokio::test]
async fn requests_carry_the_names_in_the_certificate_of_their_client() {
    let authority = Authority::new();
    let server = authority.serve(options()).await;
    let till = authority.sign("till", &Holder::Client);
    let host = Holder::Node(vec!["app.example".into(), "10.0.0.7".into(), "::1".into()]);
    let app = authority.sign("app", &host);
    for (own, expected) in
        [(None, "none"), (Some(till), "till"), (Some(app), "app.example 10.0.0.7 ::1")]
    {
        let mut stream = authority.connect(&server, own).await;
        for _ in 0..2 {
            send(&mut stream, "GET /names HTTP/1.1\r\nhost: x\r\n\r\n").await;
            let response = read_until(&mut stream, expected).await;
            assert!(response.ends_with(&format!("\r\n\r\n{expected}")), "{response}");
        }
    }
}

#[tokio::test]
async fn connection_limits_also_apply_over_tls() {
    let authority = Authority::new();
    let server =
        authority.serve(Options { header_timeout: Duration::from_secs(2), ..options() }).await;
    let mut stream = authority.connect(&server, None).await;
    send(&mut stream, "hello\r\n\r\n").await;
    check_problem(&read_to_end(&mut stream).await, 400, "malformed-http");
    let mut stream = authority.connect(&server, None).await;
    send(&mut stream, "GET / HTTP/1.1\r\nhos").await;
    check_problem(&read_to_end(&mut stream).await, 408, "request-timeout");
    // An unwanted body does not keep the client from reading the error.
    let mut stream = authority.connect(&server, None).await;
    let body = "x".repeat(4_000_000);
    let request =
        format!("POST / HTTP/1.1\r\nhost: x\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let (mut reader, mut writer) = tokio::io::split(&mut stream);
    let (response, _) =
        tokio::join!(read_to_end(&mut reader), writer.write_all(request.as_bytes()));
    assert!(response.starts_with("HTTP/1.1 413 "), "{response}");
    // A client that half-closes gets its response, with or without a TLS `close_notify`.
    for sends_close_notify in [true, false] {
        let mut stream = authority.connect(&server, None).await;
        send(&mut stream, "GET /wait HTTP/1.1\r\nhost: x\r\n\r\n").await;
        if sends_close_notify {
            stream.shutdown().await.unwrap();
        } else {
            stream.socket().shutdown().await.unwrap();
        }
        server.waiting.notified().await;
        server.permits.add_permits(1);
        assert!(read_to_end(&mut stream).await.ends_with("\r\n\r\n0"), "{sends_close_notify}");
    }
}

#[tokio::test]
async fn clients_without_tls_are_not_served() {
    let authority = Authority::new();
    let short = Options { header_timeout: Duration::from_millis(100), ..options() };
    let server = authority.serve(short).await;
    let mut plain = TcpStream::connect(server.address).await.unwrap();
    send(&mut plain, GET).await;
    let response = read_to_end(&mut plain).await;
    assert!(
        response.starts_with("HTTP/1.1 400 ") && response.contains("requires TLS"),
        "{response}"
    );
    for beginning in ["", "\u{16}\u{3}\u{1}", "\u{16}\u{3}\u{1}\0\u{5}hello", "\0\0"] {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        send(&mut stream, beginning).await;
        let mut response = Vec::new();
        let _ = tokio::io::AsyncReadExt::read_to_end(&mut stream, &mut response).await;
        assert!(!response.starts_with(b"HTTP"), "{beginning:?}");
    }
}

#[tokio::test]
async fn excess_connections_are_closed_and_shutdown_does_not_wait_for_handshakes() {
    let authority = Authority::new();
    let server = authority.serve(Options { connections_max: 1, ..options() }).await;
    let mut half = TcpStream::connect(server.address).await.unwrap();
    send(&mut half, "\u{16}").await;
    let mut refused = TcpStream::connect(server.address).await.unwrap();
    assert_eq!(read_to_end(&mut refused).await, "");
    server.shutdown.send(()).unwrap();
    server.ended.await.unwrap();
    assert_eq!(read_to_end(&mut half).await, "");
}
