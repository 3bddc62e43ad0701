//! Timers and calls, on real servers.

mod appends;
mod calls;
mod changes;
mod cron;
mod faults;
mod internal;
mod lifecycle;
mod operating;
mod order;
pub mod provider;
mod requests;
pub mod timed;
mod timers;
