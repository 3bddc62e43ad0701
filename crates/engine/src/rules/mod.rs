//! The rules of an entity type: its schema version and its unique constraints.
//!
//! Modules declare them (`reshape`, `unique`), and the database records which are active on all
//! nodes ([`quokka_storage::store::rules`]). [`Keeper`] activates new code: it compares it with the
//! active code (`in_force`), tests it on stored documents (`trial`), builds the `index` of its
//! unique values, and performs the `switch`. Other nodes then load that code from the database.
//! A `release` does the same for the code of all types at once. [`Reshaper`] migrates the
//! documents.

mod error;
pub mod in_force;
mod index;
mod keeper;
mod migrations;
mod own;
mod release;
mod reshaper;
mod stored;
mod switch;
pub mod trial;

pub use error::RulesError;
pub use keeper::{Keeper, Occasion};
pub use release::Checked;
pub use reshaper::{Reshaper, Status, TypeStatus};
