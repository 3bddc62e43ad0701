//! Heartbeats between nodes and their leader, as JSON over HTTP.
//!
//! Nodes of different versions can form one cluster: unknown fields are ignored, and every new
//! field needs a default.

use super::peer::{Peer, PeerError};
use hyper::StatusCode;
use quokka_core::{Member, NodeId, ShardMap};
use quokka_platform::program::Program;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The path of the heartbeat endpoint.
pub const PATH: &str = "/v1/cluster/heartbeat";

/// A request to the heartbeat endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HeartbeatRequest {
    /// A heartbeat. The response is a `Result` of [`Reply`] and [`Refusal`].
    Heartbeat(Heartbeat),
    /// Requests the [`Identity`](super::probe::Identity) of the process.
    Identity,
    /// A heartbeat from a schema 2 binary, which supports no other request. The response is a bare
    /// [`Reply`].
    #[serde(untagged)]
    Bare(Heartbeat),
}

/// Sends a heartbeat to a leader of any version.
pub(super) async fn send(
    peer: &Peer,
    url: &str,
    heartbeat: Heartbeat,
) -> Result<Result<Reply, Refusal>, PeerError> {
    match peer.post(url, PATH, &HeartbeatRequest::Heartbeat(heartbeat.clone())).await {
        Err(error) if takes_only_bare(&error) => peer.post(url, PATH, &heartbeat).await.map(Ok),
        result => result,
    }
}

/// Returns whether a node runs a schema 2 binary. No link may be opened to such a node: it uses the
/// same media type as later versions, but numbers failures differently.
pub(super) async fn is_of_schema_2(peer: &Peer, url: &str) -> Result<bool, PeerError> {
    match peer.post::<_, serde::de::IgnoredAny>(url, PATH, &HeartbeatRequest::Identity).await {
        Err(error) if takes_only_bare(&error) => Ok(true),
        result => result.map(|_| false),
    }
}

/// Returns whether `error` is how a schema 2 node of this cluster responds to a
/// [`HeartbeatRequest`].
pub(super) fn takes_only_bare(error: &PeerError) -> bool {
    matches!(error, PeerError::Refused { status: StatusCode::BAD_REQUEST, body }
        if body.contains("this is no heartbeat"))
}

/// A heartbeat: a node reports to the leader that it is alive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The node that sends it.
    pub node: Member,
    /// A random process id, generated at startup.
    pub instance: String,
    /// Whether it can reach the database.
    pub is_ready: bool,
    /// Whether it is shutting down.
    #[serde(default)]
    pub is_leaving: bool,
    /// Its current shard map.
    pub map: Arc<ShardMap>,
    /// Its version, if reported.
    #[serde(default)]
    pub program: Option<Program>,
}

/// The leader's response to a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    /// The active shard map.
    pub map: Arc<ShardMap>,
    /// All nodes that the leader knows.
    #[serde(default)]
    pub nodes: Vec<NodeStatus>,
}

/// A node as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The node's name.
    pub id: NodeId,
    /// Its advertised URL.
    pub url: String,
    /// How many shards it owns.
    #[serde(default)]
    pub shards: usize,
    /// The time since its last heartbeat, if there was one.
    pub last_heartbeat: Option<Duration>,
    /// Whether the leader receives its heartbeats but could not reach it at its URL for several
    /// heartbeats. Such a node owns no shards.
    #[serde(default)]
    pub is_cut_off: bool,
    /// Its version, if reported.
    #[serde(default)]
    pub program: Option<Program>,
}

/// Why the leader rejected a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The recipient is not the leader.
    #[error("this node is not the leader")]
    NotLeading,
    /// A live node has the same name.
    #[error("another node with the same name is running at {url}; cluster.node must be unique")]
    NameTaken {
        /// The URL of the other node.
        url: String,
    },
    /// Another process recently used the same name and may still be running. Transient if it is
    /// not.
    #[error(
        "a node with the same name recently sent heartbeats from {url} and may still be running"
    )]
    NameHeld {
        /// The URL of the other process.
        url: String,
    },
    /// The node does not respond at its advertised URL.
    #[error("the leader cannot reach this node at {url}: {reason}")]
    Unreachable {
        /// The advertised URL.
        url: String,
        /// The result of the probe.
        reason: String,
    },
    /// The node has a different shard count.
    #[error("the node has a different number of shards")]
    Shards,
    /// The epoch of the node's map is too high for any leader to have issued it.
    #[error("the node's shard map has an invalid epoch")]
    Epoch,
    /// A reason that was added in a later version.
    #[error("the leader runs a different version and rejected the heartbeat: {0}")]
    #[serde(untagged)]
    Other(serde_json::Value),
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn messages_of_older_and_newer_versions_are_parsed() {
        let node = json!({"id": "a", "url": "http://a", "zone": "b"});
        let map = json!({"epoch": 1, "term": 1, "members": [node], "owners": [0], "weights": [1]});
        let beat = json!({"node": node, "instance": "i", "is_ready": true, "map": map, "load": 3});
        let known: Heartbeat = from_value(beat.clone()).unwrap();
        assert_eq!(
            from_value(json!({"heartbeat": beat})).ok(),
            Some(HeartbeatRequest::Heartbeat(known.clone()))
        );
        assert_eq!(from_value(beat).ok(), Some(HeartbeatRequest::Bare(known)));
        assert_eq!(from_value(json!("identity")).ok(), Some(HeartbeatRequest::Identity));
        let reply: Reply = from_value(json!({"map": map, "nodes": [node], "hint": 1})).unwrap();
        assert_eq!((reply.nodes[0].is_cut_off, &reply.nodes[0].program), (false, &None));
        let refusal: Refusal = from_value(json!({"TooOld": {"oldest": 9}})).unwrap();
        assert!(refusal.to_string().contains("TooOld"));
        assert_eq!(from_value(json!("Shards")).ok(), Some(Refusal::Shards));
    }
}
