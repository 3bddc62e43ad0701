//! Links: how commands reach the node that owns their shard.
//!
//! Two nodes keep one connection a direction between them: a request whose body and answer never
//! end. Commands go one way as frames, their answers come back the other way in any order, many in
//! one write where many wait. So a command that is forwarded costs a few microseconds and one round
//! trip, and the node that a client talks to writes the answer itself, byte for byte as if it had
//! handled the command.
//!
//! A command that cannot be answered by the owner (link broken or silent, owner stopping, owner
//! without its database) is handled by the node that has it, under the same command id: whatever
//! the owner made of it meanwhile, the database's keys let it happen once. Commands of one entity
//! keep their order through all of that: those that are handed back go before any that come later.

mod bundle;
pub mod client;
mod forwarded;
mod handle;
mod outcome;
pub mod server;
mod session;
#[cfg(test)]
mod tests;
pub(super) mod wire;

pub use client::Link;
pub use handle::{RemotePending, Sent, SessionHandle};
pub use outcome::Handled;

use super::peer::Peer;
use crate::partition::Partitions;
use hyper::header::HeaderName;
use quokka_platform::metrics::ForwardMetrics;
use std::time::Duration;

/// Where links are asked for.
pub const PATH: &str = "/v1/cluster/link";
/// The media type of their frames. A change of the frames takes another one, so that nodes of two
/// versions know that they do not understand each other, and handle everything themselves.
pub const MEDIA_TYPE: &str = "application/x-quokka-link-1";
/// The header by which an owner says, when a link is opened, that it takes bundles, too. Those of
/// earlier versions do not, and would close the link.
pub const TAKES_BUNDLES: HeaderName = HeaderName::from_static("quokka-takes-bundles");
/// The same of callers ([`Command::caller`](crate::partition::Command::caller)). An owner that does
/// not say so would record commands without them, so the node that has such commands handles them
/// itself.
pub const TAKES_CALLERS: HeaderName = HeaderName::from_static("quokka-takes-callers");

/// What all links of a node share.
pub struct LinkContext {
    /// Handles what the owners do not answer.
    pub partitions: Partitions,
    /// Reaches other nodes.
    pub peer: Peer,
    /// How long an owner may be silent before it is given up.
    pub silence_max: Duration,
    /// Counts what owners answered, and what was handled here instead.
    pub metrics: ForwardMetrics,
}
