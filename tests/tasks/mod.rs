//! Timers and calls, on real servers.

mod appends;
mod calls;
mod changes;
mod cron;
mod deliveries;
mod faults;
mod hooks;
mod internal;
mod life;
mod operating;
mod order;
pub mod provider;
mod requests;
mod timed;
mod timers;
