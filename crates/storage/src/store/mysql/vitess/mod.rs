//! The store on Vitess: one keyspace over several MySQL servers, its *database shards*.
//!
//! Each of them holds some of quokka's shards of every type, and is a store as a single server is,
//! with connections of its own that name it. So vtgate plans nothing, and passes the statements of
//! a single server on. The vindexes only tell Vitess where rows go when it splits a shard.
//!
//! The tables beside the log are in the first database shard. What spans several is one transaction
//! with a two-phase commit: a bundle, and a command that changes a unique value.

mod editions;
mod open;
mod shards;
mod store;
mod tables;
mod vindexes;

pub(super) use open::{first_shard, open};
