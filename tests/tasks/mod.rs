//! Timers and calls, on real servers.

mod calls;
mod faults;
mod life;
mod operating;
mod provider;
mod timed;
mod timers;
