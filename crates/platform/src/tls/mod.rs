//! TLS: who this server is to its clients, who they are to it, and how nodes know each other.
//!
//! [`Certificates`] reads the files that the settings name, and reads them again when they change.
//! [`Acceptor`] begins connections that came in, [`Connector`] those that go out; both use what is
//! in force at that moment, and connections that are open go on. [`issue`] makes an authority and
//! certificates, for `quokka cert`.
//!
//! Nothing here speaks HTTP, and nothing decides what a client may do.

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
