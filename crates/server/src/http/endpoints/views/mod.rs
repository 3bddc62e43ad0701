//! Reading views: rows by key, queries, aggregates and subscriptions.

mod cursor;
mod document;
mod page;
mod parameters;
mod read;
mod row_filter;
mod subscribe;
mod wait;

pub use page::page_of;
pub use read::read_view;
pub use wait::find_view;
