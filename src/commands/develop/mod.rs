//! The subcommands that work on the modules of a project.

pub(super) mod check;
pub(crate) mod client;
pub(crate) mod dev;
pub(crate) mod replay;
pub(crate) mod test;
pub(crate) mod types;
