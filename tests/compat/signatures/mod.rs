//! The fields, variants and signatures that programs were offered. This module only has to compile:
//! if it does not, see "Compatibility" in `CONTRIBUTING.md`.
#![allow(dead_code, deprecated, reason = "compiling is the test")]
#![allow(clippy::type_complexity, clippy::let_unit_value, reason = "the types are as released")]

#[macro_use]
mod checks;

mod domain;
mod engine;
mod platform;
mod server;
mod storage;
mod traits;
mod views;
