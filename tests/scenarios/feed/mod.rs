//! The change feed.

mod faults;
mod reading;
