//! The code of a view: JavaScript modules, views in Rust, and the generated views of types.

pub(crate) mod native;
pub mod module;
pub(crate) mod migrations;
pub(crate) mod mapper;
pub(crate) mod imports;
pub mod generated;
