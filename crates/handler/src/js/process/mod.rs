//! Handler processes: the pool, its scheduling, the wire protocol, the watchdog and the sandbox.

mod places;
pub mod pool;
pub mod protocol;
pub mod sandbox;
mod shared_calls;
pub mod watch;
