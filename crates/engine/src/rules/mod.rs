//! The rules of an entity type: the shape of its documents, and which of their values are unique.
//!
//! Modules declare them (`reshape`, `unique`), and the database records which are active on all
//! nodes ([`quokka_storage::store::rules`]). [`Keeper`] activates new code: it compares it with the
//! active code (`in_force`), tries it on stored documents (`trial`), builds the `index` of its
//! unique values, and makes the `switch`. Other nodes then load that code from the database.
//! [`Reshaper`] migrates the documents.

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
