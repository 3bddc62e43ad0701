//! Sends appends, each in one round trip.
//!
//! Concurrent appends may share a statement (`group_commit`). One of several types is a compound
//! statement (`append_all`), or a transaction behind vtgate (`cross_shard`). It also writes `tasks`
//! and enforces `guards`. `append_all` decides whether `gap_guards` can do that without a write.

pub(super) mod append_all;
pub(super) mod cross_shard;
pub(super) mod gap_guards;
pub(super) mod group_commit;
pub(super) mod guards;
pub(super) mod task_lookup;
pub(super) mod tasks;
