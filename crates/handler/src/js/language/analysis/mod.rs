//! Finds facts about functions in their source text, without running them.

pub(super) mod migration_names;
pub(super) mod self_contained;
pub(crate) mod set_fields;
