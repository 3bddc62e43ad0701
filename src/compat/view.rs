//! Former paths of `quokka::view`.

pub use quokka_views::*;
