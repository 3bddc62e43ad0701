//! Things that happen by themselves: fires timers, and makes calls to the outside.
//!
//! The owner of a shard looks after the tasks that its entities have set, in one `lane` for timers
//! and one for each address. It sends their commands the way of all commands. Nothing here decides
//! whether a task runs: see [`quokka_core::tasks`]. So two owners, or a frozen one, cost speed.

mod addresses;
mod calls;
mod check;
mod clock;
mod fire;
mod hosts;
mod lane;
mod measure;
mod operate;
pub mod replies;
mod runner;
mod start;
pub mod status;
mod timers;

pub use check::check_pending;
pub use runner::{Options, Tasks};
