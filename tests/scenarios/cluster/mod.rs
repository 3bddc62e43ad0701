//! Several nodes on one database: election, forwarding and faults.

mod rerouting;
mod paused_owners;
#[cfg(feature = "etcd")]
mod etcd;
pub mod faults;
mod forwarding;
mod joining;
mod load;
mod one_way;
pub mod owners;
