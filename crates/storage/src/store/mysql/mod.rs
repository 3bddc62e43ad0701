//! The store on MySQL (8.0.33 or newer) and MariaDB (10.11 or newer); and on several MySQL servers
//! behind Vitess (`vitess`).
//!
//! An append is one multi-row INSERT in autocommit: one round trip, and no lock is ever held across
//! one. Appends that wait at the same time may share a statement (`combine`). Only a bundle of
//! several entity types takes several INSERTs, which are sent as one text (`append_all`). What a
//! failure means is decided in `error`, by a short list of numbers; everything else, a lost
//! connection and a timeout included, is unknown. An append whose outcome is unknown is never sent
//! again here: its caller decides.
//!
//! Works on a database that other programs use too: its own tables start with `quokka_`, those of
//! entity types have the type's name.

mod address;
mod append_all;
mod barrier;
mod combine;
mod connect;
mod database_shard;
mod dialect;
mod failures;
mod fence;
mod findings;
mod guards;
mod lease;
mod migrate;
mod open;
mod over_shards;
mod pool;
mod privileges;
mod refusals;
mod rows;
mod server;
mod statement;
mod store;
mod tasks;
mod vitess;

pub(in crate::store) use connect::{inspect, open_store, open_store_as_it_is};
pub use store::{MysqlStore, check_url};
