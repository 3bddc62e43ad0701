//! Gives background work the capacity that clients leave, by feedback from what they get.
//!
//! Background work runs in steps, each under a [`Throttle`] of the node's [`Pacer`]. The pacer also
//! keeps samples of the clients' latency. At every [`TICK`], the [`Activity`] of the steps is
//! compared with those samples on each node, which gives an [`Impact`]. From these, the
//! [`Controller`] sets the [`Pace`]: how long a step should take, and how long the pause after it.
//!
//! The reference is what clients get while no step runs. If background work leaves no such time, it
//! pauses briefly every few seconds. No result depends on any of this.

mod controller;
mod impact;
mod pacer;
#[cfg(test)]
mod simulation;

pub use controller::{Controller, Limit, Pace, STEP_ITEMS_MIN};
pub use impact::{Activity, Impact, TICK};
pub use pacer::{Background, Pacer, Throttle};
