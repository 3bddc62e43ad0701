//! Handler processes: the server's pool of them, what both sides say to each other, and what
//! watches and confines a process from within.

mod places;
pub mod pool;
pub mod protocol;
pub mod sandbox;
mod shared_calls;
pub mod watch;
