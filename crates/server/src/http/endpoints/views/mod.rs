//! Queries on views and queryable types: rows by key, pages, aggregates, CSV and subscriptions.

mod csv;
mod cursor;
mod document;
mod live_query;
mod page;
mod parameters;
mod read;
mod render;
mod row_filter;
mod subscribe;
mod wait;
mod watch;

pub use page::page_of;
pub use read::{read_type, read_view};
pub use wait::find_view;
pub use watch::watch;
