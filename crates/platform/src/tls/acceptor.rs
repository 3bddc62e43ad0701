//! TLS handshakes of incoming connections.
//!
//! A handshake runs in the task of its connection, so a stalled client delays no other. The
//! expensive step, signing, is limited by a semaphore ([`Acceptor::accept`]). However many clients
//! connect at once, half of the cores remain for established connections.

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

/// The ALPN protocols, in order of preference.
const PROTOCOLS: [&[u8]; 2] = [b"h2", HTTP1];
/// The ALPN name of HTTP/1.1.
pub(super) const HTTP1: &[u8] = b"http/1.1";
/// An extra ALPN name that nodes offer to get the node certificate. It is never negotiated.
pub(super) const NODE: &[u8] = b"quokka-node";

/// The identity that a client's certificate proves. Empty without a certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Shown {
    /// The names in the certificate, if the client CA signed it.
    pub names: Option<Arc<[String]>>,
    /// Whether it has the certificate of a node.
    pub is_node: bool,
}

/// Accepts incoming connections. Clones share the active configuration.
#[derive(Clone)]
pub struct Acceptor(Arc<Inner>);

struct Inner {
    active: ArcSwap<ServerSide>,
    signing_slots: Semaphore,
}

/// The configuration for new connections.
pub(super) struct ServerSide {
    config: Arc<ServerConfig>,
    clients: Option<Arc<dyn ClientCertVerifier>>,
    nodes: Option<Arc<RootCertStore>>,
}

impl ServerSide {
    /// Presents one certificate to clients and one to nodes. A peer's certificate is optional, but
    /// the handshake fails unless it is signed by one of these CAs.
    pub(super) fn new(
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

    /// Classifies a peer's certificate chain. The handshake has proven that the peer has the key.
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

/// Whether one of these CAs has signed the certificate for server use. Nodes are also servers, so a
/// client certificate never counts as a node's, whichever CA signed it.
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
    pub(super) fn new(active: ServerSide) -> Acceptor {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Acceptor(Arc::new(Inner {
            active: ArcSwap::from_pointee(active),
            signing_slots: Semaphore::new((cores / 2).max(1)),
        }))
    }

    pub(super) fn replace(&self, active: ServerSide) {
        self.0.active.store(Arc::new(active));
    }

    /// Performs the handshake. There is no timeout, so callers must set one.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<(Stream, Shown)> {
        let greeted = LazyConfigAcceptor::new(Default::default(), stream).await?;
        let active = self.0.active.load_full();
        let handshake = {
            let _slot = self.0.signing_slots.acquire().await;
            // This signs synchronously and does not wait for I/O.
            greeted.into_stream(active.config.clone())
        };
        let stream = handshake.await?;
        let shown = active.shown(stream.get_ref().1.peer_certificates());
        Ok((Stream::Tls(Box::new(TlsStream::Server(stream))), shown))
    }
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Acceptor(..)")
    }
}
