//! JavaScript and TypeScript modules: reading sources, loading each module into its own realm,
//! re-evaluating it for each command, validating its exports, and the globals that it can use.

pub mod context;
mod evaluate;
pub mod exports;
mod fault;
mod fresh;
mod host;
mod imports;
mod locale;
mod memory;
pub mod mistakes;
pub mod module;
pub mod prelude;
mod reshape;
pub mod sources;
pub mod test_file;
mod typescript;
