//! Where documents are kept: the trait, its contract, and its implementations.
//!
//! A sink keeps documents with their sources and revisions, and takes a change only of the revision
//! that was read. [`apply`] does the rest, so the rule by which events change documents
//! ([`super::document`]) stands once, for all sinks. It also keeps how far a view is, next to the
//! documents: a sink that loses its newest writes in a crash loses the offsets that stand for them,
//! too.

mod apply;
pub mod conformance;
mod contract;
pub mod database;
pub mod elasticsearch;
pub mod redis;

pub use apply::{Refused, apply};
pub use contract::{
    Documents, Groups, Offset, PREFIX, Read, Sink, SinkError, SinkFactory, Written,
};
