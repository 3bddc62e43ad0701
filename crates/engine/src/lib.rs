//! The write path, and the components that send commands to it or follow it.
//!
//! - [`partition`] queues, runs and commits commands. It is the only way to append events.
//! - [`cluster`] routes each command to the node that owns its shard.
//! - [`tasks`] fires timers and makes outgoing calls.
//! - [`rules`] activates migrations and unique constraints.
//! - [`feed`] pages and streams committed events.
//! - [`delivery`] posts the feed to HTTP endpoints.
//! - [`hooks`] checks the commands of incoming webhooks.

pub mod cluster;
pub mod delivery;
pub mod feed;
pub mod hooks;
pub mod partition;
pub mod rules;
pub mod tasks;
