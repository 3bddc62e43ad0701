//! The server: it builds the components of the other crates and exposes them over HTTP.
//!
//! - [`config`] loads and validates settings.
//! - [`http`] serves the API.
//! - [`server`] starts, reloads and stops a node.
//! - [`examples`] holds the built-in entity types and the project templates.

pub mod config;
pub mod examples;
pub mod http;
pub mod server;
