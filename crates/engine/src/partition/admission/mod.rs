//! Admission control: whether a command may join a queue, and whether it is still worth running.
//!
//! Each command has a [`Place`] in the [`Load`] of its type, from its arrival until its response.
//! A client's command is refused if the measured rate of its queue says that it would miss its
//! deadline (`line`), or if the node's queues hold too much (`memory`). A refusal has no effect.
//! Bulk requests and background work limit their own commands in flight, so only memory stops them.

mod line;
mod load;
mod memory;
#[cfg(test)]
mod tests;

pub(super) use line::wait_target;
pub(super) use load::{Arrival, Load, Place};
pub(super) use memory::QueueMemory;
