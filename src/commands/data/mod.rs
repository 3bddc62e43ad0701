//! The subcommands that read, write or move documents.

pub(super) mod each;
pub(super) mod erase;
pub(crate) mod export;
pub(super) mod get;
pub(crate) mod import;
pub(super) mod run;
pub(crate) mod send;
