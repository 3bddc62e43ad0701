//! Timers and calls.

mod operating;
