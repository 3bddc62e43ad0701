//! The web APIs that handlers have: URLs, text encoding, Base64, `structuredClone` and `crypto`.
//!
//! A realm gets only those that its sources name, so other modules need no more time or memory.
//! They are installed before the prelude, which freezes them. They keep nothing between calls.
//!
//! Objects live in the engine, where they count against the memory limit. Host functions work on
//! inputs of a bounded size, or allocate no more than the input.

mod encoding;
mod globals;
mod url;

pub(super) use globals::{Random, install};
