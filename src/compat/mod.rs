//! The paths that earlier releases exported, although they are not part of the stable API.
//!
//! If you rename or move such an item, restore its old path here, so that the other crates need
//! no aliases. A module gets a file of its own once it needs more than a plain re-export.
#![allow(missing_docs, reason = "hidden from the documentation")]

pub mod archive;
pub mod cli;
pub mod cluster;
pub mod core;
pub mod develop;
pub mod handler;
pub mod log;
pub mod send;
pub mod store;
pub mod transfer;
pub mod view;

pub use crate::tools::bench;
pub use quokka_codegen as api;
pub use quokka_engine::{feed, partition, rules, tasks};
pub use quokka_maintenance::{erasure, verify};
pub use quokka_platform::{access, calls, metrics, program, tls};
pub use quokka_server::{examples, http};
pub use quokka_storage::{log_conformance, store_conformance};
pub use quokka_views::sink_conformance;
