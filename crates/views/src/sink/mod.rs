//! Sinks, which store the rows of views: the trait, its contract, and its implementations.
//!
//! A sink stores rows with their sources and revisions, and accepts a write only if the revision
//! that was read is current. [`apply`] does the rest, so all sinks share one merge rule
//! ([`super::rows::merge`]). A sink also stores the view's offsets next to the rows, so if it loses
//! its newest writes in a crash, it loses the offsets that cover them too.

mod apply;
pub mod conformance;
mod contract;
pub mod database;
pub mod elasticsearch;
pub mod query;
pub mod redis;
mod source_index;

pub use apply::{Refused, apply};
pub use contract::{
    Documents, Groups, Offset, PREFIX, Read, Sink, SinkError, SinkFactory, Written,
};

pub(crate) use apply::{apply_recording, apply_whole};
pub(crate) use contract::{Contribution, Scanned, SourceIndex};
