//! The cluster: which node owns which shard, and how requests get there.
//!
//! Ownership is a hint. It lets one node at a time gather the commands of an entity, so that they
//! are run on a state in memory and committed together. Maps may be old, contradict each other or
//! be missing; two nodes may own a shard for a while, and one that was paused may wake up believing
//! that it still does. All of them append under the same unique keys: whoever comes second is
//! refused, looks up what happened, and runs again on the true state. So a wrong owner costs a
//! conflict and nothing else, and nothing here needs a quorum, a fence or a clock to be right. A
//! node without a map handles all it is sent, and every node handles what another one has passed on
//! to it.
//!
//! - [`election`] finds a leader: through etcd, or through a lease in the database. Losing it stops
//!   no traffic.
//! - [`leader`] assigns the shards to nodes, [`member`] sends heartbeats and follows the map that
//!   each answer carries.
//! - [`reach`] finds out whether nodes answer where they say that they are.
//! - [`router`] takes commands and bundles; [`link`] forwards them to their owner, and has them
//!   handled here where the owner does not answer.
//!
//! [`Cluster::start`] begins all of that, [`Cluster::leave`] ends it without disturbing anybody.

mod busy;
pub mod election;
pub mod heartbeat;
pub mod leader;
mod leading;
pub mod link;
pub mod member;
mod node;
mod options;
pub mod peer;
pub mod reach;
pub mod router;
#[cfg(test)]
mod router_tests;
mod status;
#[cfg(test)]
mod tests_support;

pub use heartbeat::{Heartbeat, NodeStatus, Question, Refusal, Reply};
pub use node::Cluster;
pub use options::{FAREWELL, HEARTBEATS_MISSED_MAX, Options, Topology};
pub use reach::{Identity, JoinError};
pub use router::{Asker, Pending, Router};
pub use status::{NodeEntry, Status};
