//! Timers and outside calls.

mod faults;
mod life;
mod timed;
mod timers;
