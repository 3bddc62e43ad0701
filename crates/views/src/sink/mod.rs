//! Sinks, which store the rows of views: the trait, its contract, and its implementations.
//!
//! A sink stores rows with their sources and revisions, and accepts a write only if the revision
//! that was read is current. [`apply`] does the rest, so all sinks share one merge rule
//! ([`super::rows::merge`]). A sink also stores the view's offsets next to the rows, so if it loses
//! its newest writes in a crash, it loses the offsets that cover them too.

mod apply;
pub mod claim;
mod contract;
pub mod database;
pub mod elasticsearch;
mod origin_text;
mod partial;
pub mod query;
pub mod redis;
mod row_writer;
mod source_index;

pub(crate) use apply::Refused;
pub use apply::apply;
pub use contract::{Claim, Documents, Fetch, Groups, Offset, PREFIX, Sink, SinkError, SinkFactory};
pub(crate) use contract::{Read, Written, fingerprint};

pub(crate) use apply::{apply_whole, apply_with};
pub use contract::{Contribution, Probe, SourceIndex, Transactional};
pub(crate) use contract::{Scanned, Staged};
pub(crate) use row_writer::{RowWriter, Staging};
