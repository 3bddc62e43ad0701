//! Resident states: large states that stay in a handler process between batches, so that a
//! command's cost is proportional to what it changes.
//!
//! `residents` and `record` run in the handler process. `held` and `states` run in the server.

pub(super) mod held;
pub(super) mod record;
pub(super) mod residents;
pub(super) mod states;
