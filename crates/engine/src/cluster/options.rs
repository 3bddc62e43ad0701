//! How a node takes part in its cluster.

use super::election::Election;
use quokka_core::{Member, NodeId};
use quokka_platform::tls::Connector;
use std::collections::BTreeMap;
use std::time::Duration;

/// After how many heartbeats without one a node counts as gone.
pub const HEARTBEATS_MISSED_MAX: u32 = 4;
/// For how many heartbeats a new leader only listens.
pub(super) const HEARTBEATS_GATHERED: u32 = 1;
/// After how many heartbeats without being reached by the leader a node that is heard loses its
/// shards.
pub(super) const HEARTBEATS_UNREACHED_MAX: u32 = 2 * HEARTBEATS_MISSED_MAX;
/// How long the leader is given to hear that this node leaves.
pub const FAREWELL: Duration = Duration::from_secs(1);

/// How nodes find each other.
pub enum Topology {
    /// This node is the only one.
    Single,
    /// A fixed list of nodes with their URLs, this node among them.
    Static(BTreeMap<NodeId, String>),
    /// The nodes whose heartbeats the elected leader receives.
    Elected(Box<dyn Election>),
}

/// Settings of a node's part in its cluster.
#[derive(Debug, Clone)]
pub struct Options {
    /// This node, and the URL under which others reach it.
    pub own: Member,
    /// The interval between heartbeats.
    pub heartbeat: Duration,
    /// How long another node may be silent before its commands are handled here.
    pub forward_timeout: Duration,
    /// Connects to other nodes.
    pub connector: Connector,
}
