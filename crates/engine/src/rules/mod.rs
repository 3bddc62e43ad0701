//! The rules of an entity type: its schema version and its unique constraints.
//!
//! Modules declare them (`reshape`, `unique`), and the database records which are active on all
//! nodes ([`quokka_storage::store::rules`]). [`RuleActivator`] activates new code: it compares it with the
//! active code (`active`), tests it on stored documents (`trial`), builds the `index` of its
//! unique values, and performs the `switch`. Other nodes then load that code from the database.
//! A `release` does the same for the code of all types at once. [`Migrator`] migrates the
//! documents.

mod error;
pub mod active;
mod index;
mod activator;
mod migrations;
mod own;
mod release;
mod migrator;
mod stored;
mod switch;
pub mod trial;

pub use error::RulesError;
pub use activator::{RuleActivator, Occasion};
pub use release::Checked;
pub use migrator::{Migrator, Status, TypeStatus};
