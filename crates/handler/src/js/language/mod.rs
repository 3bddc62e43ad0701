//! JavaScript and TypeScript modules: reading sources, loading each module into its own realm,
//! re-evaluating it for each command, validating its exports, and the globals that it can use.

mod built_in;
mod bytes;
pub(super) mod context;
mod documents;
mod evaluate;
pub(super) mod exports;
mod fault;
mod fresh;
pub(super) mod host;
mod imports;
pub(super) mod lints;
mod locale;
mod memory;
mod migration_names;
pub(super) mod module;
mod nullable;
pub(super) mod prelude;
mod read_only;
pub(super) mod runtime;
mod scratch;
mod script;
mod self_contained;
pub(super) mod set_fields;
pub(super) mod sources;
mod task_names;
pub mod test_file;
mod typescript;
mod web;
