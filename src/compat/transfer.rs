//! Former paths of `quokka::transfer`.

pub use crate::commands::export::run as export;
pub use crate::commands::import::run as import;
