//! What the generated view of a queryable type knows about its documents: names, fields and types.

pub(crate) mod state_schema;
pub mod paths;
pub mod documents;
