//! Test infrastructure: real database servers, proxies that inject faults, and quokka as a child
//! process.

pub mod certificates;
pub mod cluster;
pub mod collector;
#[cfg(feature = "etcd")]
pub mod etcd;
pub mod follow;
pub mod front;
pub mod load;
pub mod missing;
pub mod port;
pub mod proxy;
pub mod python;
pub mod quokka;
pub mod server;
pub mod sinks;
pub mod test_db;
pub mod vitess;
pub mod wire;
