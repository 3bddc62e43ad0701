//! The language of modules: reading the sources of a folder, loading a module into a realm of its
//! own, evaluating it anew for every command, and what it exports and may ask for.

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
