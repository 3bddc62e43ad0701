//! Queries on views and queryable types: rows by key, pages, aggregates, CSV and subscriptions.

mod comparisons;
mod csv;
mod cursor;
mod document;
mod find_body;
mod job_indexes;
mod live_query;
mod page;
mod query_syntax;
mod read;
mod render;
mod row_filter;
mod subscribe;
mod wait;
mod watch;
mod where_syntax;

pub use job_indexes::JobIndexes;
pub use page::page_of;
pub(crate) use read::{find, read_type, read_view};
pub(crate) use wait::find_view;
pub(crate) use watch::watch;
pub use where_syntax::job_filter;
