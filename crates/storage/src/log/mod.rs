//! The log: the only way to read recorded events.
//!
//! [`Log`] reads entities, their histories, the recorded responses of commands, and partitions in
//! order. It gives three guarantees, so that its callers do not have to:
//! - **Durable.** An engine may expose rows that a crash can still undo. Methods return only
//!   durable data, unless their name ends in `seen`.
//! - **Dense.** The event ids of a partition and the versions of an entity are 1, 2, 3 … If one is
//!   missing, nothing after it is returned. If retention has dropped it, the error
//!   [says so](crate::store::StoreError::Dropped).
//! - **Complete and bounded.** Rows may hold patches instead of states. States are reconstructed
//!   one at a time, and a page ends with the state that reaches its size limit, however small the
//!   rows were.
//!
//! Old events may be in [archive](archive) files. This is transparent to callers.
//!
//! [`Tail`] follows the end of the log for all followers that wait for new events, and
//! [`Published`] announces this node's own commits. A [`Replica`] may serve followers that are
//! behind, and callers that accept stale reads ([`Source`]).
//!
//! Background work reads with a [`DocumentScan`], and yields to clients through [`Log::throttle`].

pub mod archive;
mod bundles;
mod catalog;
mod document_scan;
mod durable;
mod entry;
mod filter;
pub mod last_states;
mod listing;
mod own_commit;
mod prefix;
mod published;
mod reading;
mod recent;
mod removed;
mod replica;
mod rollback;
mod rollback_state;
mod rows;
mod sequence;
mod states;
mod tail;
mod validation;

pub use bundles::BundleMember;
pub use catalog::Catalog;
pub use document_scan::{DocumentScan, NewestState};
pub use durable::{Log, ReadStart};
pub use entry::{Entry, fitting};
pub use listing::WithStates;
pub use own_commit::OwnCommit;
pub use reading::{History, Newest, Order, VersionLookup, When};
pub use replica::{Replica, ReplicaError, Source, open_replica, refuse_vitess};
pub use sequence::Sequence;
pub use tail::{EventRange, Interest, LogCut, RangeEntries, Tail, TailOptions};
pub use validation::{Claim, Validated, Validator};
