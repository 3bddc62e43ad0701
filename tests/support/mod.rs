//! What tests stand on: real database servers, a proxy that breaks connections to them, and quokka
//! itself as a process.

pub mod certificates;
pub mod cluster;
pub mod collector;
#[cfg(feature = "etcd")]
pub mod etcd;
pub mod front;
pub mod place;
pub mod port;
pub mod proxy;
pub mod quokka;
pub mod server;
pub mod sinks;
pub mod vitess;
pub mod wire;
