//! The write path, and the components that send commands to it or follow it.
//!
//! - [`partition`] queues, runs and commits commands. It is the only way to append events.
//! - [`cluster`] routes each command to the node that owns its shard.
//! - [`tasks`] fires timers, makes outgoing calls and runs jobs.
//! - [`failures`] remembers what has failed recently.
//! - [`rules`] activates migrations and unique constraints.
//! - [`feed`] pages and streams committed events.
//! - [`delivery`] posts the feed to HTTP endpoints.
//! - [`hooks`] checks the commands of incoming webhooks.

pub mod cluster;
pub mod delivery;
pub mod failures;
pub mod feed;
pub mod hooks;
pub mod partition;
pub mod rules;
pub mod tasks;
