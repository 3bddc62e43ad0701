//! Views: their documents, questions about them, and what operators ask for.

mod cursor;
mod document;
mod follow;
mod own;
mod page;
mod parameters;
mod read;
mod wait;

pub use page::page_of;
pub(super) use read::read_view;
pub(super) use wait::find_view;
