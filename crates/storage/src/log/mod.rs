//! The log: the only way to read recorded events.
//!
//! [`Log`] reads them from the database, for whoever needs them: entities and their history, what a
//! command was answered, partitions in their order. It keeps three rules, so that no reader has to
//! know them:
//! - **durable**: an engine may show rows that a crash still takes back. What a method gives out is
//!   durable, unless its name says that it was only seen;
//! - **dense**: places in a partition and versions of an entity are 1, 2, 3 …; where one is
//!   missing, nothing behind it is given out;
//! - **whole and bounded**: rows may hold changes in place of states. States are put together one
//!   after another, and a page ends with the one that reaches its limit, however small the rows
//!   were.
//!
//! Old events may be in the files of the [archive](archive); who reads here does not see the
//! difference.
//!
//! [`Tail`] follows the end of the log for all who wait for new events, and [`Published`] is where
//! this node's own commits are told. Followers who are behind, and callers who accept an older
//! answer ([`Source`]), may be served by a [`Replica`].

pub mod archive;
mod catalog;
pub mod conformance;
mod deprecated;
mod entry;
mod filter;
mod memory;
mod published;
mod reading;
mod recent;
mod replica;
mod rows;
mod sequence;
mod states;
mod tail;
mod went_back;
mod whole;

pub use catalog::Catalog;
pub use entry::{Entry, fitting};
pub use published::Published;
pub use reading::{Found, History, Newest, Order, When};
pub use recent::Recent;
pub use replica::{Replica, ReplicaError, Source, open_replica, refuse_vitess};
pub use sequence::Sequence;
pub use tail::{Interest, Tail, TailOptions};
pub use whole::{Log, ReadStart};
