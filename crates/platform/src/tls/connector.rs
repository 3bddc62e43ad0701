//! How connections begin that go out: to a server that an operator names, and to other nodes.
//!
//! Nodes without an authority of their own (`cluster.ca`) take every certificate of each other.
//! That keeps what they say from whoever listens, and proves nothing, as without TLS; so
//! certificates can be given to a running cluster one node after another, before they are demanded.

use super::acceptor::{HTTP1, NODE};
use super::names::issuer;
use super::pem::{self, FileError};
use super::provider::provider;
use super::stream::Stream;
use arc_swap::ArcSwap;
use rustls::client::ResolvesClientCert;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use std::error::Error;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, TlsStream};
use url::Url;

/// Where Linux systems keep the authorities that they trust.
const SYSTEM_FILES: [&str; 5] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];
/// The variable that names another file, as for other programs.
const SYSTEM_FILE_VARIABLE: &str = "SSL_CERT_FILE";

/// Where an `http` or `https` URL leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// `host:port`, to connect to.
    pub host_and_port: String,
    /// Whose certificate is expected there; none without TLS.
    server: Option<ServerName<'static>>,
}

impl Address {
    /// Of a URL; none where it is of another kind.
    pub fn of(url: &Url) -> Option<Address> {
        let (host, port) = (url.host_str()?, url.port_or_known_default()?);
        let server = match url.scheme() {
            "http" => None,
            "https" => Some(ServerName::try_from(host.trim_matches(['[', ']'])).ok()?.to_owned()),
            _ => return None,
        };
        Some(Address { host_and_port: format!("{host}:{port}"), server })
    }
}

/// Begins connections that go out; a clone shares what is in force.
#[derive(Clone)]
pub struct Connector {
    /// None where nobody is reached over TLS.
    in_force: Option<Arc<ArcSwap<ClientConfig>>>,
    is_mutual: bool,
}

impl Connector {
    /// Without TLS.
    pub fn plain() -> Connector {
        Connector { in_force: None, is_mutual: false }
    }

    /// To a server that an operator names by its URL. Over TLS it has to have a certificate of an
    /// authority that is in this file, else of one that the system trusts.
    pub fn to_server(url: &str, ca: Option<&Path>) -> Result<Connector, FileError> {
        if !Url::parse(url).is_ok_and(|url| url.scheme() == "https") {
            return Ok(Connector::plain());
        }
        Connector::to_servers(ca)
    }

    /// As [`Connector::to_server`], for any that speak TLS.
    pub fn to_servers(ca: Option<&Path>) -> Result<Connector, FileError> {
        let (file, roots) = match ca {
            Some(file) => (file.to_owned(), pem::authorities(file)?),
            None => authorities_of_system()?,
        };
        let mut config =
            client_side(None, Some(roots)).map_err(|reason| FileError::new(&file, reason))?;
        config.alpn_protocols = vec![HTTP1.into()];
        Ok(Connector::new(config, false))
    }

    /// With `is_mutual`, both ends have to show certificates, so there is no way without TLS.
    pub(super) fn new(in_force: ClientConfig, is_mutual: bool) -> Connector {
        Connector { in_force: Some(Arc::new(ArcSwap::from_pointee(in_force))), is_mutual }
    }

    pub(super) fn replace(&self, in_force: ClientConfig) {
        if let Some(before) = &self.in_force {
            before.store(Arc::new(in_force));
        }
    }

    /// Whether both ends have to show certificates.
    pub fn is_mutual(&self) -> bool {
        self.is_mutual
    }

    /// Connects. Takes as long as the network and the server do: callers set a limit.
    pub async fn connect(&self, address: &Address) -> io::Result<Stream> {
        if self.is_mutual && address.server.is_none() {
            return Err(io::Error::other("the URL is not https, and cluster.ca is set"));
        }
        let stream = TcpStream::connect(&address.host_and_port).await?;
        // Requests are written whole; waiting to fill a packet would only delay them.
        let _ = stream.set_nodelay(true);
        if address.server.is_none() {
            return Ok(Stream::Plain(stream));
        }
        // Boxed, so that what waits for a connection without TLS stays as small as it is.
        let stream = Box::pin(self.secure(address, stream)).await?;
        Ok(Stream::Tls(Box::new(TlsStream::Client(stream))))
    }

    /// Begins TLS on a connection that the caller has made.
    pub async fn secure<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        address: &Address,
        stream: S,
    ) -> io::Result<tokio_rustls::client::TlsStream<S>> {
        let (Some(in_force), Some(server)) = (&self.in_force, &address.server) else {
            return Err(io::Error::other("TLS was not expected"));
        };
        TlsConnector::from(in_force.load_full()).connect(server.clone(), stream).await
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").field("is_mutual", &self.is_mutual).finish_non_exhaustive()
    }
}

/// What the other end has said against this one's certificate, where that is why a connection broke:
/// a client hears of it when its first answer should come.
pub fn objection(error: &(dyn Error + 'static)) -> Option<String> {
    let mut cause = Some(error);
    while let Some(error) = cause {
        let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        if let Some(error) = inner.and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            return Some(error.to_string());
        }
        cause = error.source();
    }
    None
}

/// The authorities that the system trusts, and the file that names them.
fn authorities_of_system() -> Result<(PathBuf, RootCertStore), FileError> {
    let named = std::env::var_os(SYSTEM_FILE_VARIABLE).map(PathBuf::from);
    let file = named
        .or_else(|| SYSTEM_FILES.map(PathBuf::from).into_iter().find(|file| file.exists()))
        .unwrap_or_else(|| SYSTEM_FILES[0].into());
    let mut roots = RootCertStore::empty();
    // Systems keep some that are too old to be read.
    let (taken, _) = roots.add_parsable_certificates(pem::certificates(&file)?);
    match taken {
        0 => Err(FileError::new(&file, "holds no authority")),
        _ => Ok((file, roots)),
    }
}

/// What connections between nodes begin with: what this node shows where it is asked for, and the
/// authorities of nodes. Without authorities, every certificate is taken.
pub(super) fn node_side(
    own: Option<Arc<CertifiedKey>>,
    nodes: Option<RootCertStore>,
) -> Result<ClientConfig, String> {
    let mut config = client_side(own, nodes)?;
    config.alpn_protocols = vec![NODE.into(), HTTP1.into()];
    Ok(config)
}

fn client_side(
    own: Option<Arc<CertifiedKey>>,
    roots: Option<RootCertStore>,
) -> Result<ClientConfig, String> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?;
    let config = match roots {
        Some(roots) => config.with_root_certificates(roots),
        None => config.dangerous().with_custom_certificate_verifier(Arc::new(TakesAll(
            provider().signature_verification_algorithms,
        ))),
    };
    Ok(match own {
        Some(own) => config.with_client_cert_resolver(Arc::new(Identity::new(own))),
        None => config.with_no_client_auth(),
    })
}

/// Shows a certificate to those who ask for one of its authority, and none to others: they would
/// refuse it, and take who has none.
#[derive(Debug)]
struct Identity {
    own: Arc<CertifiedKey>,
    issuers: Vec<Vec<u8>>,
}

impl Identity {
    fn new(own: Arc<CertifiedKey>) -> Identity {
        Identity { issuers: own.cert.iter().filter_map(issuer).collect(), own }
    }
}

impl ResolvesClientCert for Identity {
    fn resolve(&self, authorities: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let is_wanted = authorities.is_empty()
            || authorities.iter().any(|asked| self.issuers.iter().any(|issuer| issuer == asked));
        is_wanted.then(|| self.own.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Takes every certificate, whoever shows it; only that the server has its key is checked.
#[derive(Debug)]
struct TakesAll(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for TakesAll {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
