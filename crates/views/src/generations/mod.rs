//! Which generations of each view exist, which one readers see, and which this node updates.

mod backups;
pub(crate) mod build;
mod in_place;
pub(crate) mod kept_rows;
pub(crate) mod preparation;
mod publisher;
pub(crate) mod registry;
pub(crate) mod removal;
mod schema_versions;
pub(crate) mod stored_code;
pub(crate) mod versions;
