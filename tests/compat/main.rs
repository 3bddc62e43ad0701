//! What Rust programs were offered keeps compiling. These tests use only the crate `quokka`.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod paths;
mod programs;
mod signatures;
