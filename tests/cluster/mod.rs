//! Several nodes on one database, and what may happen to them.

#[cfg(feature = "etcd")]
mod etcd;
pub mod faults;
mod forwarding;
mod joining;
mod load;
mod one_way;
pub mod owners;
mod standing_still;
mod ways;
