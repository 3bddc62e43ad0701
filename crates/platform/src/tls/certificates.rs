//! The certificates, keys and authorities that the settings name, and what becomes of it when the
//! files change.
//!
//! All of them are read together and replaced together. Where one cannot be used, or a key does not
//! fit its certificate, nothing is replaced and the log says why.

use super::acceptor::{Acceptor, ServerSide};
use super::connector::{Connector, node_side};
use super::names::end;
use super::pem::{self, FileError};
use super::provider::provider;
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::sign::CertifiedKey;
use sha2::{Digest, Sha256};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// How often the files are looked at.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The most authorities of nodes. Whoever has a certificate of one is a node, so a file with more is
/// most likely the system's.
const NODE_AUTHORITIES_MAX: usize = 10;

/// A certificate and its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pair {
    /// The certificate, and those between it and the authority.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// The files that the settings name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Files {
    /// What the server shows to clients; none where it speaks without TLS.
    pub server: Option<Pair>,
    /// The authorities of clients.
    pub clients: Option<PathBuf>,
    /// What this node shows to others, where that is not the same.
    pub node: Option<Pair>,
    /// The authorities of nodes. With them, nobody is a node without a certificate.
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
                "holds {} authorities: name your own alone, since whoever has a certificate of one of them counts as a node",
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
        // What is wrong by then is in no single file.
        let failed = |reason| FileError { file: "certificates".into(), reason };
        Ok(Read { incoming: incoming.map_err(failed)?, outgoing: outgoing.map_err(failed)?, ends })
    }
}

/// What the files come to.
struct Read {
    incoming: Option<ServerSide>,
    outgoing: ClientConfig,
    /// When the server's certificate ends.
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

/// Keeps what the files come to in force.
pub struct Certificates {
    files: Files,
    acceptor: Option<Acceptor>,
    connector: Connector,
    /// The fingerprint of what was read last, whether it could be used or not.
    read: Mutex<[u8; 32]>,
}

impl Certificates {
    /// Reads all files.
    pub fn load(files: Files) -> Result<Certificates, FileError> {
        let fingerprint = files.fingerprint();
        let Read { incoming, outgoing, ends } = files.read()?;
        if incoming.is_some() {
            tracing::info!(ends, "the server speaks TLS");
        }
        Ok(Certificates {
            acceptor: incoming.map(Acceptor::new),
            connector: Connector::new(outgoing, files.nodes.is_some()),
            read: Mutex::new(fingerprint),
            files,
        })
    }

    /// Begins connections that came in; none where the server speaks without TLS.
    pub fn acceptor(&self) -> Option<&Acceptor> {
        self.acceptor.as_ref()
    }

    /// Begins connections to other nodes.
    pub fn connector(&self) -> &Connector {
        &self.connector
    }

    /// Reads all files again, and has new connections use what is in them. Blocks while it reads.
    pub fn reload(&self) {
        if self.files.all().next().is_none() {
            return;
        }
        *self.read.lock() = self.files.fingerprint();
        let Read { incoming, outgoing, ends } = match self.files.read() {
            Ok(read) => read,
            Err(error) => {
                tracing::error!(%error, "certificates were not loaded again; those before them stay in force");
                return;
            }
        };
        if let (Some(acceptor), Some(incoming)) = (&self.acceptor, incoming) {
            acceptor.replace(incoming);
        }
        self.connector.replace(outgoing);
        tracing::info!(ends, "certificates loaded again");
    }

    /// Reads the files again whenever they have changed. Ends only where there are none.
    pub async fn follow(self: Arc<Self>) {
        if self.files.all().next().is_none() {
            return;
        }
        let mut last = None;
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let certificates = self.clone();
            let looked = tokio::task::spawn_blocking(move || {
                let found = certificates.files.fingerprint();
                // Certificate and key are replaced one after the other.
                if last == Some(found) && found != *certificates.read.lock() {
                    certificates.reload();
                }
                found
            });
            last = looked.await.ok();
        }
    }
}
