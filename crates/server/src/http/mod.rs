//! HTTP: commands in, answers out.
//!
//! [`serve`] answers the requests of one listener. [`listener`] accepts connections and stops
//! gracefully; [`connection`] holds the rules of each one, such as timeouts; [`dispatch`] leads
//! requests to what answers them; [`problem`] gives every refusal its status.
//!
//! Invariants: every request that was read whole gets an answer, also while the node stops; nothing
//! of a client is held in memory beyond the limits of [`Options`]; internals (SQL, paths, texts of
//! exceptions) go to the log and never into an answer.
//!
//! [`dispatch`] knows who asks, and [`rights`] what that takes.

#[cfg(test)]
mod access_tests;
mod answers;
mod app;
mod archive;
mod body;
mod browser;
mod bulk;
mod bundles;
mod clock;
mod cluster;
mod coalesced;
mod command_order;
mod commands;
mod connection;
#[cfg(test)]
mod connection_tests;
mod console;
mod courtesy;
mod description;
mod disconnect;
mod dispatch;
mod documents;
mod door;
mod erase;
mod event_stream;
mod explanations;
mod feed;
mod followed;
mod handlers;
mod health;
mod incoming;
mod json;
mod listener;
mod listing;
mod minimum;
mod monitoring;
mod open_files;
mod options;
mod problem;
#[cfg(test)]
mod problem_tests;
mod rates;
mod read_body;
mod reads;
#[cfg(test)]
mod reads_tests;
mod reload;
mod request;
mod request_id;
mod rights;
mod routes;
mod serve;
#[cfg(test)]
mod serve_tests;
mod spill;
mod tasks;
#[cfg(test)]
mod tests_support;
#[cfg(test)]
mod tls_tests;
mod traced;
mod types;
mod unread;
mod view_admin;
mod views;

pub use app::App;
pub use explanations::explain;
pub use health::Health;
pub use open_files::raise_open_files;
pub use options::Options;
pub use reload::{HandlerError, Reload, ReloadError};
pub use routes::{ARCHIVE_QUESTION, VIEW_QUESTION};
pub use serve::serve;
pub use views::page_of;

use app::Shared;
