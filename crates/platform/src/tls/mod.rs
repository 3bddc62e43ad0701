//! TLS for the server, its clients, and connections between nodes.
//!
//! [`Certificates`] loads the configured files, and reloads them when they change. [`Acceptor`]
//! handles incoming connections and [`Connector`] outgoing ones. Both use the active configuration,
//! and a reload does not affect open connections. [`issue`] creates a certificate authority and
//! certificates, for `quokka cert`.
//!
//! This module knows nothing of HTTP or authorization.

mod acceptor;
mod certificates;
mod connector;
pub mod issue;
mod names;
pub mod pem;
mod provider;
mod stream;

pub use acceptor::{Acceptor, Shown};
pub use certificates::{Certificates, Files, Pair};
pub use connector::{Address, Connector, objection};
pub use pem::FileError;
pub use provider::install_provider;
pub use stream::Stream;
