//! The store on Vitess: one keyspace over several MySQL servers, its *database shards*.
//!
//! Each database shard holds some of quokka's shards of every type. It is handled like a single
//! server, with its own connections that target it. vtgate therefore plans nothing and only
//! forwards statements. The vindexes only tell Vitess where rows go when it splits a shard.
//!
//! The auxiliary tables are in the first database shard. A write that spans several database shards
//! (a bundle, or a command that changes a unique value) is one transaction with two-phase commit.
//!
//! The unique keys work as on one server, because a partition and all its entities are in one
//! database shard. The differences are:
//! - Each database shard has a copy of the `fence`.
//! - A two-phase commit becomes visible on one server before the other, so reads that decide about
//!   bundles wait for locks.
//! - Every write is a transaction (`append::cross_shard` says why).
//! - A transaction that fails halfway stays open until its connection closes. A frozen process can
//!   therefore hold locks until Vitess ends the transaction.
//! - Errors say less about the outcome (`store::error::vitess`).

mod fence;
mod open;
mod shards;
mod store;
mod tables;
mod vindexes;

pub(super) use open::{first_shard, open};
