//! Cluster settings and heartbeat thresholds.

use super::election::Election;
use quokka_core::{Member, NodeId};
use quokka_platform::tls::Connector;
use std::collections::BTreeMap;
use std::time::Duration;

/// The number of missed heartbeats after which a node counts as failed.
pub const HEARTBEATS_MISSED_MAX: u32 = 4;
/// For how many heartbeat intervals a new leader only collects heartbeats.
pub(super) const HEARTBEATS_GATHERED: u32 = 1;
/// For how many heartbeat intervals a node that sends heartbeats may be unreachable before it loses
/// its shards.
pub(super) const HEARTBEATS_UNREACHED_MAX: u32 = 2 * HEARTBEATS_MISSED_MAX;
/// How long a leaving node waits for the leader to reassign its shards.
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

/// A node's cluster settings.
#[derive(Debug, Clone)]
pub struct Options {
    /// This node and its advertised URL.
    pub own: Member,
    /// The interval between heartbeats.
    pub heartbeat: Duration,
    /// How long an owner may be unresponsive before its commands are handled locally.
    pub forward_timeout: Duration,
    /// Connects to other nodes.
    pub connector: Connector,
}
