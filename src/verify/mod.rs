//! `quokka verify`: reads a whole log, and names all that is wrong with it.
//!
//! [`crate::log`] stops at the first damage, so tables and files are read here as they are: beside
//! servers that write, archive and erase, or from a backup of any earlier format. [`verify`]
//! changes nothing; [`mend`] closes the holes that it has found.

mod blocks;
mod bundles;
mod mend;
mod plan;
mod run;
mod saved;
mod source;
mod state;
mod walk;

pub use mend::mend;
pub use plan::Plan;
pub use run::{Options, Report, VerifyError, verify};
pub use saved::Saved;
