//! Former paths of `quokka::send`.

pub use crate::commands::send::run as send;
