//! Handler processes: the pool, its scheduling, the wire protocol, the watchdog and the sandbox.

pub(super) mod lease;
pub(super) mod pool;
pub(super) mod protocol;
pub(super) mod sandbox;
mod shared_calls;
pub(super) mod slots;
mod transactions;
pub(super) mod watchdog;
