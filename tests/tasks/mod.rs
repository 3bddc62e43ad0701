//! Timers and calls, on real servers.

mod calls;
mod provider;
