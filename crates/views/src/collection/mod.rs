//! What the generated view of a queryable type knows about its documents: names, fields and types.

pub mod columns;
pub(crate) mod dependence;
pub mod documents;
pub mod paths;
pub(crate) mod spare_fields;
pub(crate) mod state_schema;
