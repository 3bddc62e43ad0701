//! Loads the configured certificates, keys and CAs, and reloads them when the files change.
//!
//! All files are read and replaced together. If one is invalid, or a key does not match its
//! certificate, nothing is replaced and the reason is logged.

use super::acceptor::{Acceptor, ServerSide};
use super::connector::{Connector, node_side};
use super::names::end;
use super::pem::{self, FileError};
use super::provider::provider;
use crate::task;
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::sign::CertifiedKey;
use sha2::{Digest, Sha256};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// How often the files are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The limit on node CAs. Any certificate from one of them authenticates a node, and a file with
/// more is most likely the system's bundle.
const NODE_AUTHORITIES_MAX: usize = 10;

/// A certificate and its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pair {
    /// The certificate, followed by any intermediate certificates.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// The configured files.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Files {
    /// The server's certificate, or `None` if TLS is off.
    pub server: Option<Pair>,
    /// The CAs for client certificates.
    pub clients: Option<PathBuf>,
    /// The certificate for other nodes, if it differs from the server's.
    pub node: Option<Pair>,
    /// The CAs for node certificates. If set, every node must present a certificate.
    pub nodes: Option<PathBuf>,
}

impl Files {
    fn all(&self) -> impl Iterator<Item = &PathBuf> {
        let pairs = self.server.iter().chain(&self.node);
        let of_pairs = pairs.flat_map(|pair| [&pair.certificate, &pair.key]);
        of_pairs.chain(&self.clients).chain(&self.nodes)
    }

    /// Changes whenever a file does.
    fn fingerprint(&self) -> [u8; 32] {
        let mut hash = Sha256::new();
        for file in self.all() {
            hash.update(std::fs::read(file).map(Sha256::digest).unwrap_or_default());
        }
        hash.finalize().into()
    }

    fn read(&self) -> Result<Read, FileError> {
        let server = self.server.as_ref().map(read_pair).transpose()?;
        let node = self.node.as_ref().map(read_pair).transpose()?.or_else(|| server.clone());
        let clients = self.clients.as_deref().map(pem::authorities).transpose()?;
        let nodes = self.nodes.as_deref().map(pem::authorities).transpose()?;
        if let (Some(file), Some(nodes)) = (&self.nodes, &nodes)
            && nodes.len() > NODE_AUTHORITIES_MAX
        {
            let reason = format!(
                "contains {} certificate authorities: list only your own, because any certificate \
                 from one of them authenticates a node",
                nodes.len()
            );
            return Err(FileError::new(file, reason));
        }
        let ends = server.as_ref().and_then(|own| end(own.cert.first()?));
        let outgoing = node_side(node.clone(), nodes.clone());
        let incoming = match (server, node) {
            (Some(server), Some(node)) => ServerSide::new(server, node, clients, nodes).map(Some),
            _ => Ok(None),
        };
        // An error at this point does not belong to a single file.
        let failed = |reason| FileError { file: "certificates".into(), reason };
        Ok(Read { incoming: incoming.map_err(failed)?, outgoing: outgoing.map_err(failed)?, ends })
    }
}

/// The TLS configuration built from the files.
struct Read {
    incoming: Option<ServerSide>,
    outgoing: ClientConfig,
    /// When the server's certificate expires.
    ends: Option<String>,
}

fn read_pair(pair: &Pair) -> Result<Arc<CertifiedKey>, FileError> {
    let (chain, key) = (pem::certificates(&pair.certificate)?, pem::key(&pair.key)?);
    let fitting = CertifiedKey::from_der(chain, key, &provider()).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => FileError::new(
            &pair.key,
            format!("is not the key of the certificate in {}", pair.certificate.display()),
        ),
        error => FileError::new(&pair.key, error),
    })?;
    Ok(Arc::new(fitting))
}

/// Keeps the active TLS configuration in sync with the files.
pub struct Certificates {
    files: Files,
    acceptor: Option<Acceptor>,
    connector: Connector,
    /// The fingerprint of the files that were read last, even if they were invalid.
    read: Mutex<[u8; 32]>,
}

impl Certificates {
    /// Reads all files.
    pub fn load(files: Files) -> Result<Certificates, FileError> {
        let fingerprint = files.fingerprint();
        let Read { incoming, outgoing, ends } = files.read()?;
        if incoming.is_some() {
            tracing::info!(ends, "TLS enabled");
        }
        Ok(Certificates {
            acceptor: incoming.map(Acceptor::new),
            connector: Connector::new(outgoing, files.nodes.is_some()),
            read: Mutex::new(fingerprint),
            files,
        })
    }

    /// The acceptor for incoming connections, or `None` if TLS is off.
    pub fn acceptor(&self) -> Option<&Acceptor> {
        self.acceptor.as_ref()
    }

    /// The connector for connections to other nodes.
    pub fn connector(&self) -> &Connector {
        &self.connector
    }

    /// Reloads all files for new connections. Blocks while it reads.
    pub fn reload(&self) {
        if self.files.all().next().is_none() {
            return;
        }
        *self.read.lock() = self.files.fingerprint();
        let Read { incoming, outgoing, ends } = match self.files.read() {
            Ok(read) => read,
            Err(error) => {
                tracing::error!(%error, "cannot reload certificates; keeping the previous ones");
                return;
            }
        };
        if let (Some(acceptor), Some(incoming)) = (&self.acceptor, incoming) {
            acceptor.replace(incoming);
        }
        self.connector.replace(outgoing);
        tracing::info!(ends, "certificates reloaded");
    }

    /// Reloads the files whenever they change. Returns only if no files are configured.
    pub async fn follow(self: Arc<Self>) {
        if self.files.all().next().is_none() {
            return;
        }
        let mut last = None;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let certificates = self.clone();
            let checked = task::run_blocking(move || {
                let found = certificates.files.fingerprint();
                // Wait for two equal polls, because certificate and key are not replaced
                // atomically.
                if last == Some(found) && found != *certificates.read.lock() {
                    certificates.reload();
                }
                found
            });
            last = checked.await.ok();
        }
    }
}
