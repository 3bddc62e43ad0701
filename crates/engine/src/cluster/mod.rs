//! The cluster: shard ownership and request routing.
//!
//! Ownership is a hint. It brings the commands of an entity to one node, which runs them on a
//! cached state and commits them together. Shard maps may be stale, inconsistent or missing, and
//! two nodes may own a shard for a while, for example after a pause. All nodes append under the
//! same unique keys, so the second writer gets a conflict, looks up what was recorded and retries
//! on the current state. A wrong owner therefore costs only a conflict, and correctness needs no
//! quorum, fence or clock. A node without a map handles every request locally, and a forwarded
//! request is never forwarded again.
//!
//! - [`election`] elects a leader through etcd or a database lease. Traffic continues without one.
//! - [`leader`] assigns shards to nodes. [`member`] sends heartbeats and applies the returned maps.
//! - [`probe`] probes nodes at their advertised URLs. `versions` keeps out those that are too old.
//! - [`router`] routes commands and bundles. [`link`] forwards them to their owner, and falls back
//!   to the local node if the owner does not respond.
//! - [`gather`] brings transactions that conflict to one node.
//!
//! [`Cluster::start`] starts all of this, and [`Cluster::leave`] shuts it down gracefully.

pub mod election;
pub mod gather;
pub mod heartbeat;
mod hot_entities;
pub(crate) mod leader;
mod leading;
pub mod link;
pub(crate) mod member;
mod node;
mod options;
pub mod pacing;
pub mod peer;
pub mod probe;
pub(crate) mod router;
#[cfg(test)]
mod router_tests;
mod status;
#[cfg(test)]
mod tests_support;
mod versions;

pub use heartbeat::HeartbeatRequest;
pub use node::Cluster;
pub use options::{FAREWELL, HEARTBEATS_MISSED_MAX, Options, Topology};
pub use router::{Pending, RequestSender};
pub use status::Status;
pub use versions::{JoinError, refuse_old_peers};
