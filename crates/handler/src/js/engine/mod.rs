//! Batches on JavaScript modules: the inside of a handler process.
//!
//! One engine with one realm per module stays alive between commands. A command gets its state and
//! request freshly made from their texts, runs on a module that is evaluated for it alone, and its
//! outcome leaves as text: no object passes from one command to the next, and what all share is
//! frozen. Where a command does leave something behind (a job, or the variables of a module that
//! cannot be evaluated anew), the realm is made anew.
//!
//! Of a large state, the objects stay; see [`recorded`]. A handler never gets one of them.

mod batches;
mod recorded;
mod session;

pub use batches::{Engine, too_slow};
