//! Heartbeats between nodes and their leader, as JSON over HTTP.
//!
//! Nodes of different versions form one cluster: members that a node does not know are passed over,
//! and each one that is added needs a default.

use super::peer::{Peer, PeerError};
use hyper::StatusCode;
use quokka_core::{Member, NodeId, ShardMap};
use quokka_platform::program::Program;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// Where heartbeats go.
pub const PATH: &str = "/v1/cluster/heartbeat";

/// What another node asks there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    /// A heartbeat; answered with a `Result` of [`Reply`] and [`Refusal`].
    Heartbeat(Heartbeat),
    /// Which process is this? Answered with an [`Identity`](super::reach::Identity).
    Identity,
    /// A heartbeat of a program of schema 2, which knows no other question. Answered with a
    /// [`Reply`] alone.
    #[serde(untagged)]
    Bare(Heartbeat),
}

/// Sends a heartbeat to a leader of whatever version.
pub(super) async fn send(
    peer: &Peer,
    url: &str,
    heartbeat: Heartbeat,
) -> Result<Result<Reply, Refusal>, PeerError> {
    match peer.post(url, PATH, &Question::Heartbeat(heartbeat.clone())).await {
        Err(error) if takes_only_bare(&error) => peer.post(url, PATH, &heartbeat).await.map(Ok),
        answered => answered,
    }
}

/// Whether a node runs a program of schema 2. Its links have the media type of later ones, and
/// other numbers for refusals, so none may be opened with it.
pub(super) async fn is_of_schema_2(peer: &Peer, url: &str) -> Result<bool, PeerError> {
    match peer.post::<_, serde::de::IgnoredAny>(url, PATH, &Question::Identity).await {
        Err(error) if takes_only_bare(&error) => Ok(true),
        answered => answered.map(|_| false),
    }
}

/// Whether this is how a node of this cluster with a program of schema 2 answers a question.
pub(super) fn takes_only_bare(error: &PeerError) -> bool {
    matches!(error, PeerError::Refused { status: StatusCode::BAD_REQUEST, body }
        if body.contains("this is no heartbeat"))
}

/// A heartbeat: a node reports to the leader that it is alive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The node that sends it.
    pub node: Member,
    /// A random id of its process, made when it starts.
    pub instance: String,
    /// Whether it can reach the database.
    pub is_ready: bool,
    /// Whether it is stopping.
    #[serde(default)]
    pub is_leaving: bool,
    /// The map that it follows.
    pub map: Arc<ShardMap>,
    /// What it runs; none where it does not tell.
    #[serde(default)]
    pub program: Option<Program>,
}

/// The leader's answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    /// The map in force.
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
    /// Where it takes requests.
    pub url: String,
    /// How many shards it owns.
    #[serde(default)]
    pub shards: usize,
    /// How long ago it was heard; none where it never was.
    pub last_heartbeat: Option<Duration>,
    /// Whether the leader receives its heartbeats but could not reach it at its URL for several
    /// heartbeats. Such a node owns no shards.
    #[serde(default)]
    pub is_cut_off: bool,
    /// What it runs; none where it does not tell.
    #[serde(default)]
    pub program: Option<Program>,
}

/// Why a heartbeat is not taken.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The node that was asked does not lead.
    #[error("this node does not lead")]
    NotLeading,
    /// Another node has the same name, and is there.
    #[error(
        "another node of the same name is alive at {url}; cluster.node must be different on every node"
    )]
    NameTaken {
        /// Where that one is.
        url: String,
    },
    /// Another process had the same name a moment ago, and whether it is still there is not known.
    /// Passes by itself where it is not.
    #[error(
        "a node of the same name was heard from {url} a moment ago, and is not known to have ended"
    )]
    NameHeld {
        /// Where that one was.
        url: String,
    },
    /// The node does not answer at its own URL.
    #[error("the leader cannot reach this node at {url}: {reason}")]
    Unreachable {
        /// Where it says that it is.
        url: String,
        /// What was found there.
        reason: String,
    },
    /// The node counts another number of shards.
    #[error("the node has another number of shards")]
    Shards,
    /// No leader can have made the node's map yet.
    #[error("the map that the node follows has an impossible number")]
    Epoch,
    /// A reason that a later version knows.
    #[error("the leader, of another version, says {0}")]
    #[serde(untagged)]
    Other(serde_json::Value),
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn what_earlier_and_later_versions_say_is_understood() {
        let node = json!({"id": "a", "url": "http://a", "zone": "b"});
        let map = json!({"epoch": 1, "term": 1, "members": [node], "owners": [0], "weights": [1]});
        let beat = json!({"node": node, "instance": "i", "is_ready": true, "map": map, "load": 3});
        let known: Heartbeat = from_value(beat.clone()).unwrap();
        assert_eq!(
            from_value(json!({"heartbeat": beat})).ok(),
            Some(Question::Heartbeat(known.clone()))
        );
        assert_eq!(from_value(beat).ok(), Some(Question::Bare(known)));
        assert_eq!(from_value(json!("identity")).ok(), Some(Question::Identity));
        let reply: Reply = from_value(json!({"map": map, "nodes": [node], "hint": 1})).unwrap();
        assert_eq!((reply.nodes[0].is_cut_off, &reply.nodes[0].program), (false, &None));
        let refusal: Refusal = from_value(json!({"TooOld": {"oldest": 9}})).unwrap();
        assert!(refusal.to_string().contains("TooOld"));
        assert_eq!(from_value(json!("Shards")).ok(), Some(Refusal::Shards));
    }
}
