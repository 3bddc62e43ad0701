//! The rules of an entity type: the shape of its documents, and which of their values are unique.
//!
//! Modules declare them (`reshape`, `unique`), and the database says which are in force, for all
//! nodes at once ([`quokka_storage::store::rules`]). [`Keeper`] puts code in force: it compares it with that
//! `in_force`, tries it on stored documents (`trial`), builds the `index` of its unique values, and
//! makes the `switch`. On other nodes it then takes that code from the database. [`Reshaper`] brings
//! documents into the shape.

mod error;
pub mod in_force;
mod index;
mod keeper;
mod migrations;
mod own;
mod reshaper;
mod stored;
mod switch;
pub mod trial;

pub use error::RulesError;
pub use keeper::{Keeper, Occasion};
pub use reshaper::{Reshaper, Status, TypeStatus};
