//! Sockets and connections: accepting, TLS, timeouts, backpressure and graceful shutdown.
//!
//! [`listener`] passes each request to a service function and knows nothing about routes.

mod backpressure;
mod command_order;
mod connection;
mod disconnect;
mod incoming_body;
pub mod listener;
mod open_files;

pub use backpressure::Outgoing;
pub use command_order::CommandTurn;
pub use connection::stop_linger;
pub use disconnect::{Client, Watch};
pub use open_files::{connections_within, raise_open_files};
