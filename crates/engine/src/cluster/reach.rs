//! Whether a node can be reached where it says that it is. The node itself tries before it takes
//! part in the cluster, and its leader tries when the node joins and again and again while it is
//! there.
//!
//! Each process draws a random id when it starts, its instance, and returns it to whoever asks. So
//! an address that leads to another node, or to an earlier process of the same node, is noticed.

use super::heartbeat::{self, Question};
use super::peer::{Peer, PeerError};
use quokka_core::NodeId;
use quokka_platform::program::Program;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::io;
use std::time::Duration;

/// Which process answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The node that it belongs to.
    pub node: NodeId,
    /// Its process: drawn when it starts.
    pub instance: String,
    /// What it runs; none where it does not tell.
    #[serde(default)]
    pub program: Option<Program>,
}

/// What answers at an address where a certain process should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeResult {
    /// That process.
    Expected,
    /// Another process of this cluster, of the node of this name.
    OtherProcess(NodeId),
    /// A server that is no node on the same database.
    ForeignServer,
    /// No process: the system there refuses connections.
    NothingListens,
    /// No answer, for a reason that may pass: the process may or may not be there.
    Unknown(String),
}

impl fmt::Display for ProbeResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ProbeResult::Expected => f.write_str("the node answers there"),
            ProbeResult::OtherProcess(node) => {
                write!(f, "another process answers there, as the node {node}")
            }
            ProbeResult::ForeignServer => {
                f.write_str("what answers there is no node on the same database")
            }
            ProbeResult::NothingListens => f.write_str("nothing listens there"),
            ProbeResult::Unknown(reason) => f.write_str(reason),
        }
    }
}

/// A node's settings keep it out of its cluster: it must not go on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {message}")]
pub struct JoinError {
    /// The setting to mend.
    pub key: &'static str,
    /// What is wrong with it, and what to do.
    pub message: String,
}

/// Asks which process answers at an address, for no longer than `patience`.
pub async fn probe(peer: &Peer, url: &str, instance: &str, patience: Duration) -> ProbeResult {
    let asked = tokio::time::timeout(
        patience,
        peer.post::<_, Identity>(url, heartbeat::PATH, &Question::Identity),
    );
    match asked.await {
        Ok(Ok(identity)) if identity.instance == instance => ProbeResult::Expected,
        Ok(Ok(identity)) => ProbeResult::OtherProcess(identity.node),
        // It cannot say which process it is.
        Ok(Err(error)) if heartbeat::takes_only_bare(&error) => ProbeResult::Expected,
        Ok(Err(PeerError::Refused { status, .. })) if status.is_server_error() => {
            ProbeResult::Unknown(format!("what answers there says {status}"))
        }
        Ok(Err(PeerError::Refused { .. } | PeerError::Unreadable(_))) => ProbeResult::ForeignServer,
        Ok(Err(PeerError::Connect(error))) if error.kind() == io::ErrorKind::ConnectionRefused => {
            ProbeResult::NothingListens
        }
        // At which moment it broke is of no interest, and differs from time to time.
        Ok(Err(PeerError::Http(_))) => ProbeResult::Unknown("the connection broke".into()),
        Ok(Err(
            error @ (PeerError::Connect(_) | PeerError::Url(_) | PeerError::Certificate(_)),
        )) => ProbeResult::Unknown(error.to_string()),
        Err(_) => ProbeResult::Unknown("no answer in time".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quokka_core::LogIdentity;
    use quokka_platform::tls::Connector;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    /// A server that answers everything with the same bytes.
    async fn answering(bytes: String) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let _ = stream.write_all(bytes.as_bytes()).await;
                // Reads what was asked, so that the answer is not lost with a reset.
                tokio::spawn(
                    async move { tokio::io::copy(&mut stream, &mut tokio::io::sink()).await },
                );
            }
        });
        url
    }

    fn response(status: &str, body: &str) -> String {
        format!(
            "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
    }

    #[tokio::test]
    async fn what_answers_at_an_address_is_told_apart() {
        let peer = Peer::new(&NodeId::trusted("a"), &LogIdentity::new([1; 32]), Connector::plain());
        let identity = |instance: &str| {
            response("200 OK", &format!(r#"{{"node":"b","instance":"{instance}"}}"#))
        };
        let free = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        for (url, expected) in [
            (answering(identity("b1")).await, "the node answers there"),
            (answering(identity("b2")).await, "another process answers there, as the node b"),
            (
                answering(response("403 Forbidden", "{}")).await,
                "what answers there is no node on the same database",
            ),
            (
                answering(response("200 OK", "<html>")).await,
                "what answers there is no node on the same database",
            ),
            (
                answering(response("503 Service Unavailable", "{}")).await,
                "what answers there says 503 Service Unavailable",
            ),
            (answering(String::new()).await, "no answer in time"),
            (format!("http://{free}"), "nothing listens there"),
        ] {
            assert_eq!(
                probe(&peer, &url, "b1", Duration::from_millis(500)).await.to_string(),
                expected,
                "{url}"
            );
        }
    }
}
