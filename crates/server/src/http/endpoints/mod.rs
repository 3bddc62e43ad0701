//! The endpoints for applications: commands, reads, the feed, views and the API's description.
//!
//! The dispatcher has checked the route's access requirement before it calls one. An endpoint
//! checks permissions again for every entity type or view that the query or the body names.

pub mod bulk;
pub mod bundle_events;
pub mod bundles;
pub mod commands;
pub mod console;
pub mod documents;
pub mod erase;
pub mod feed;
pub mod hooks;
mod listing;
mod min_token;
pub mod openapi;
pub mod problem_pages;
pub mod reads;
mod unique;
mod views;

pub use commands::Target;
pub use problem_pages::explain;
pub use views::{find_view, page_of, read_type, read_view, watch};
