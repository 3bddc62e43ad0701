//! The server: it builds the components of the other crates, and hands them to the HTTP API.
//!
//! - [`config`] loads and validates settings.
//! - [`server`] starts, reloads and stops a node.
//! - [`examples`] holds the built-in entity types and the project templates.

pub mod config;
pub mod examples;
pub mod server;
