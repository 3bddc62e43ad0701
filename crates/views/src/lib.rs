//! Views: documents derived from events, kept where questions about them are answered fast.
//!
//! A view is a [`Definition`] and a function that makes changes of documents from an event. It is
//! built anew for each version of its code, when somebody asks for it, and where the log has lost
//! events. Each time makes a *generation*, which has documents of its own in a [`sink`]; it is
//! built beside the one that readers see until it has caught up. [`Views`] has this node update the
//! views that it owns, and tells readers where their documents are. Who owns a view is a hint, as
//! it is with shards: two updaters cost work, never correctness ([`updater`] says why nothing is
//! lost, [`document`] why nothing is applied twice).

pub(crate) mod audit;
mod build;
pub mod catalog;
pub mod change;
mod code;
mod dead_letters;
pub mod definition;
mod deleted;
pub mod document;
mod erase;
mod fence;
mod imports;
mod lag;
mod mapper;
mod members;
pub mod module;
mod native;
mod news;
mod owners;
mod places;
mod position;
mod progress;
pub mod query;
mod registry;
mod search;
pub mod sink;
pub mod status;
mod updater;
pub mod value;
mod views;

pub use catalog::{DeadLetter, Settle};
pub use definition::Definition;
pub(crate) use erase::Generations;
pub use module::Module;
pub use native::{RecordedEvent, View, ViewError};
pub use owners::{Owners, Question};
pub use places::{QueryPlace, Reads};
pub use position::Behind;
pub use updater::Stopped;
pub use views::{LiveView, Parts, Sinks, Views};
