//! How connections begin that came in.
//!
//! A handshake runs in the task of its connection, so a client that does not go on with it delays
//! nobody. Its expensive part, the signature, takes turns ([`Acceptor::accept`]): however many
//! clients come at once, half of the processor is left to those that are there.

use super::names::{is_for_servers, names};
use super::provider::provider;
use super::stream::Stream;
use arc_swap::ArcSwap;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{
    ClientHello, ParsedCertificate, ResolvesServerCert, VerifierBuilderError, WebPkiClientVerifier,
};
use rustls::sign::CertifiedKey;
use rustls::{RootCertStore, ServerConfig};
use std::fmt;
use std::io;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::{LazyConfigAcceptor, TlsStream};

/// What clients may choose from, the best first.
const PROTOCOLS: [&[u8]; 2] = [b"h2", HTTP1];
/// HTTP/1.1, as clients name it.
pub(super) const HTTP1: &[u8] = b"http/1.1";
/// What nodes name besides, to be shown the certificate that is for them. Nothing else speaks it.
pub(super) const NODE: &[u8] = b"quokka-node";

/// What a client has shown of itself; nothing, where it has no certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Shown {
    /// The names in a certificate that the authority of clients has signed.
    pub names: Option<Arc<[String]>>,
    /// Whether it has the certificate of a node.
    pub is_node: bool,
}

/// Begins connections that came in; a clone shares what is in force.
#[derive(Clone)]
pub struct Acceptor(Arc<Inner>);

struct Inner {
    in_force: ArcSwap<ServerSide>,
    turns: Semaphore,
}

/// What holds for new connections.
pub(super) struct ServerSide {
    config: Arc<ServerConfig>,
    clients: Option<Arc<dyn ClientCertVerifier>>,
    nodes: Option<Arc<RootCertStore>>,
}

impl ServerSide {
    /// Shows one certificate to clients and one to nodes. They may show one that one of these
    /// authorities has signed; who shows another one is refused.
    pub fn new(
        for_clients: Arc<CertifiedKey>,
        for_nodes: Arc<CertifiedKey>,
        clients: Option<RootCertStore>,
        nodes: Option<RootCertStore>,
    ) -> Result<ServerSide, String> {
        let (clients, nodes) = (clients.map(Arc::new), nodes.map(Arc::new));
        let known: Vec<_> =
            clients.iter().chain(&nodes).flat_map(|roots| &roots.roots).cloned().collect();
        let everybody = match known.is_empty() {
            true => WebPkiClientVerifier::no_client_auth(),
            false => verifier(RootCertStore { roots: known }.into())
                .map_err(|error| error.to_string())?,
        };
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_client_cert_verifier(everybody)
            .with_cert_resolver(Arc::new(Own { for_clients, for_nodes }));
        config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).into();
        let clients = clients.map(verifier).transpose().map_err(|error| error.to_string())?;
        Ok(ServerSide { config: Arc::new(config), clients, nodes })
    }

    /// What the certificates mean that a client has shown; that it has their key is known.
    fn shown(&self, chain: Option<&[CertificateDer<'static>]>) -> Shown {
        let Some([certificate, others @ ..]) = chain else { return Shown::default() };
        let now = UnixTime::now();
        let is_client = self
            .clients
            .as_ref()
            .is_some_and(|clients| clients.verify_client_cert(certificate, others, now).is_ok());
        let is_node =
            self.nodes.as_ref().is_some_and(|nodes| is_of_node(nodes, certificate, others, now));
        Shown { names: is_client.then(|| names(certificate).into()), is_node }
    }
}

/// The server's own certificates.
#[derive(Debug)]
struct Own {
    for_clients: Arc<CertifiedKey>,
    for_nodes: Arc<CertifiedKey>,
}

impl ResolvesServerCert for Own {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_node = hello.alpn().is_some_and(|mut protocols| protocols.any(|name| name == NODE));
        Some(if is_node { self.for_nodes.clone() } else { self.for_clients.clone() })
    }
}

fn verifier(
    roots: Arc<RootCertStore>,
) -> Result<Arc<dyn ClientCertVerifier>, VerifierBuilderError> {
    WebPkiClientVerifier::builder_with_provider(roots, provider()).allow_unauthenticated().build()
}

/// Whether one of these authorities has signed the certificate for a server. Nodes are servers, too:
/// so the certificate of a client is not taken for a node's, whoever signed it.
fn is_of_node(
    nodes: &RootCertStore,
    certificate: &CertificateDer<'_>,
    others: &[CertificateDer<'_>],
    now: UnixTime,
) -> bool {
    let algorithms = provider().signature_verification_algorithms.all;
    ParsedCertificate::try_from(certificate).is_ok_and(|certificate| {
        verify_server_cert_signed_by_trust_anchor(&certificate, nodes, others, now, algorithms)
            .is_ok()
    }) && is_for_servers(certificate)
}

impl Acceptor {
    pub(super) fn new(in_force: ServerSide) -> Acceptor {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Acceptor(Arc::new(Inner {
            in_force: ArcSwap::from_pointee(in_force),
            turns: Semaphore::new((cores / 2).max(1)),
        }))
    }

    pub(super) fn replace(&self, in_force: ServerSide) {
        self.0.in_force.store(Arc::new(in_force));
    }

    /// Agrees with a client on how to talk. Takes as long as the client does: callers set a limit.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<(Stream, Shown)> {
        let greeted = LazyConfigAcceptor::new(Default::default(), stream).await?;
        let in_force = self.0.in_force.load_full();
        let handshake = {
            let _turn = self.0.turns.acquire().await;
            // Signs at once, and waits for nothing.
            greeted.into_stream(in_force.config.clone())
        };
        let stream = handshake.await?;
        let shown = in_force.shown(stream.get_ref().1.peer_certificates());
        Ok((Stream::Tls(Box::new(TlsStream::Server(stream))), shown))
    }
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Acceptor(..)")
    }
}
