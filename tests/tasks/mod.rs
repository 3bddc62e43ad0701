//! Timers and calls, on real servers.

mod appends;
mod calls;
mod changes;
mod faults;
mod internal;
mod life;
mod operating;
mod order;
pub mod provider;
mod timed;
mod timers;
