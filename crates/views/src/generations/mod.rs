//! Which generations of each view exist, which one readers see, and which this node updates.

pub(crate) mod build;
mod publisher;
pub(crate) mod registry;
pub(crate) mod removal;
pub(crate) mod stored_code;
mod tokenizers;
pub(crate) mod versions;
