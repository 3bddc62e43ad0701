//! Views as programs see them. Their definition is frozen, and so is every type that contains one.

mod catalog;
mod definition;
mod module;
mod sink;
mod views;

pub use catalog::{Catalog, Generation};
pub use definition::{Definition, plan, read, words};
pub use module::{Map, Module, View, load, load_beside, load_sources};
pub(crate) use sink::cases;
pub use sink::{Make, SinkFactory, Sinks, at, in_database};
pub use views::{LiveView, Parts, Views};
