//! JavaScript and TypeScript modules: reading sources, loading each module into its own realm,
//! re-evaluating it for each command, validating its exports, and the globals that it can use.

mod built_in;
mod bytes;
pub mod context;
mod evaluate;
pub mod exports;
mod fault;
mod fresh;
mod host;
mod imports;
mod jobs;
mod locale;
mod memory;
pub mod lints;
pub mod module;
mod nullable;
pub mod prelude;
mod migration_names;
mod scratch;
mod script;
pub mod set_fields;
pub mod sources;
pub mod test_file;
mod typescript;
mod web;
