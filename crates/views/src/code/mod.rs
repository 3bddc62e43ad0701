//! The code of a view: JavaScript modules, views in Rust, and the generated views of types.

pub mod generated;
pub(crate) mod imports;
pub(crate) mod mapper;
pub(crate) mod migrations;
pub mod module;
pub(crate) mod native;
