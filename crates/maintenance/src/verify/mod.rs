//! `quokka verify`: reads the entire log and the data derived from it, and reports every fault.
//!
//! [`quokka_storage::log`] stops at the first damage, so this module reads tables and files
//! directly. It works while servers write, archive and erase, and on a backup in any earlier
//! format.
//!
//! [`verify`] checks the log. [`verify_all`] also checks unique values, pending tasks and views.
//! Neither writes anything. [`repair()`] fills holes in the log, and [`repair_derived`] repairs
//! unique values and tasks.

mod bundles;
mod check;
mod derived;
mod events;
mod hashes;
mod hold;
mod holes;
mod ledger;
mod repair;
mod run;
mod saved;
mod source;
mod state;
mod tasks;
mod unique;
mod views;

pub use derived::{DerivedOptions, DerivedReport, repair_derived, verify_all};
pub use holes::Plan;
pub use repair::repair;
pub use run::{Options, Report, VerifyError, verify};
pub use saved::Saved;
