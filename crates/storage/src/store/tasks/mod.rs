//! The table `quokka_tasks`: pending timers and outgoing HTTP calls.
//!
//! Appends write the table together with their events ([`quokka_core::tasks::Effects`]). This
//! module reads it and records failed attempts. A row is stored on the same server as the events of
//! the entity that set it. The database's clock determines what is due. An expiry must also be due
//! by this node's clock.

mod change;
mod due;
pub mod expiry;
pub mod expiry_holds;
mod hold;
pub mod jobs;
mod listing;
mod row;
mod transfer;

pub use change::{Retry, erase, move_on, remove, retry, retry_stuck, retry_stuck_for, take};
pub use change::{begin_attempt, retry_stuck_in};
pub use due::{Due, addresses, due, first_due};
pub use hold::{RAISED_BY_ITSELF, are_calls_held, hold, release};
pub use listing::{
    Filter, Page, State, TaskPosition, all_addresses, count_stuck, list, list_failing,
};
pub(super) use row::NOW;
pub use row::widen_names;
pub use row::{Row, TIMERS, are_pending, create, exists, of_entity};
pub use transfer::{clear, each, owners, put};
