//! Generates the OpenAPI 3.1 document of a server: its routes, with the schemas of its modules.
//!
//! [`document`] assembles it. The JSON files hold what is the same on every server: the schemas for
//! callers, the schemas for operators, and the parameters and headers. The server's `http` module
//! supplies the reader's permissions and the list of problems.

mod components;
mod document;
mod entities;
mod fixed;
mod members;
mod operation;
mod queries;
#[cfg(test)]
mod tests;
mod views;

pub use document::{Document, document};
pub use operation::{ProblemKind, Reader};
