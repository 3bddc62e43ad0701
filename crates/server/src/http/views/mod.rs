//! Views: their documents, questions about them, and what operators ask for.

mod admin;
mod cursor;
mod document;
mod follow;
mod own;
mod page;
mod parameters;
mod read;
mod wait;

pub(super) use admin::{dead_letters, list, rebuild, settle};
pub use page::page_of;
pub(super) use read::read;
