//! Sockets and connections: accepting, TLS, timeouts, backpressure and graceful shutdown.
//!
//! [`listener`] passes each request to a service function and knows nothing about routes.

mod backpressure;
mod command_order;
mod connection;
mod disconnect;
mod incoming_body;
pub(super) mod listener;
mod open_files;

pub(super) use backpressure::{Outgoing, PageTurn};
pub(super) use command_order::CommandTurn;
pub(super) use connection::stop_linger;
pub(super) use disconnect::{Client, Watch};
pub(super) use open_files::connections_within;
pub use open_files::raise_open_files;
