//! Documents between canonical text and JavaScript values, without loss in either direction.
//!
//! Into JavaScript the engine's own parser does the work, unless the text holds an integer that a
//! Number cannot, or its schema has members of format `int64` or `uint64`: then the value is built
//! here, and those integers are BigInts. Out of JavaScript the text is written here directly in
//! canonical form. Getters, `toJSON` and proxies run script on the way; whoever calls watches the
//! command's limits.

mod read;
mod write;

pub use read::to_js;
pub use write::{Key, WriteError, Writer, Written};

#[cfg(test)]
mod tests;
