//! Test infrastructure: real database servers, proxies that inject faults, and quokka as a child
//! process.

pub mod follow;
pub mod load;
pub mod test_db;
pub mod certificates;
pub mod cluster;
pub mod collector;
#[cfg(feature = "etcd")]
pub mod etcd;
pub mod front;
pub mod port;
pub mod proxy;
pub mod quokka;
pub mod server;
pub mod sinks;
pub mod vitess;
pub mod wire;
