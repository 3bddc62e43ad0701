//! Large states, which stay in a handler process between batches, so that a command on one costs
//! what it changes: what the process keeps and how it records changes, and what the server knows of
//! it.

pub mod held;
pub mod record;
pub mod residents;
pub mod states;
