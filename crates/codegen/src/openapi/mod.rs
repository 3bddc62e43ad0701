//! The description of a server in OpenAPI 3.1: its routes, with the schemas of its modules.
//!
//! [`document`] puts it together. The JSON files have what is the same on every server: the
//! schemas of what callers get, those of what operators get, and parameters and headers. Who reads
//! the document, and which problems there are, is told by `http`.

mod components;
mod document;
mod entities;
mod fixed;
mod operation;
#[cfg(test)]
mod tests;
mod views;

pub use document::document;
pub use operation::{ProblemKind, Reader};
