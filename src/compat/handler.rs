//! Former paths of `quokka::handler`.

pub use quokka_handler::{system_commands as chores, *};
