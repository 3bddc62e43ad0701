//! Timers and calls, on real servers.

mod calls;
mod faults;
mod life;
mod provider;
mod timed;
mod timers;
