//! JavaScript and TypeScript modules: reading sources, loading each module into its own realm,
//! re-evaluating it for each command, validating its exports, and the globals that it can use.

pub(crate) mod analysis;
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
pub(super) mod module;
pub(super) mod prelude;
pub(super) mod runtime;
mod scratch;
mod script;
pub(super) mod sources;
pub mod test_file;
mod typescript;
mod web;
