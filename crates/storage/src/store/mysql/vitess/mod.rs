//! The store on Vitess: one keyspace over several MySQL servers, its *database shards*.
//!
//! Each database shard holds some of quokka's shards of every type. It is handled like a single
//! server, with its own connections that target it. vtgate therefore plans nothing and only
//! forwards statements. The vindexes only tell Vitess where rows go when it splits a shard.
//!
//! The auxiliary tables are in the first database shard. A write that spans several database shards
//! (a bundle, or a command that changes a unique value) is one transaction with two-phase commit.

mod fence;
mod open;
mod shards;
mod store;
mod tables;
mod vindexes;

pub(super) use open::{first_shard, open};
