//! Timers and calls, on real servers.

mod appends;
mod calls;
mod faults;
mod life;
mod provider;
mod timed;
mod timers;
