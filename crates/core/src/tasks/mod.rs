//! Tasks: what an event sets to happen later, a timer or a call to the outside.
//!
//! The event is the truth: [`crate::Event::tasks`] is an object with the options of each task
//! that it set, and `null` for each that it cancelled. The table `quokka_tasks` is what is still to
//! be done, and is written in the event's transaction ([`Effects`]). A task runs as a command whose
//! id names its row ([`Firing`]). That command's event takes the row away, and is not written where
//! the row is gone. So a task runs once and never after it was cancelled, whoever fires it.

mod effects;
mod firing;
mod names;
mod options;
mod requested;
#[cfg(test)]
mod tests;
mod times;

pub use effects::{CHAIN_PAUSE, Effects, NewTask, Pending, PendingTasks, first_overtaken};
pub use effects::{IfIdentical, remove_from};
pub use firing::{CANCELLED, Cause, Firing, TaskKey, cancellation};
pub use names::{TASK_NAME_MAX, task_name};
pub use options::{OutsideCall, Timer, Wanted, changes, check};
pub use requested::Requested;
pub use times::{First, Times};
