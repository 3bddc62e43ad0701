//! Handler processes: the pool, its scheduling, the wire protocol, the watchdog and the sandbox.

pub mod slots;
pub mod pool;
pub mod protocol;
pub mod sandbox;
mod shared_calls;
mod transactions;
pub mod watchdog;
