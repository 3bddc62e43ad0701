//! The table `quokka_tasks`: pending timers and outgoing HTTP calls.
//!
//! Appends write the table together with their events ([`quokka_core::tasks::Effects`]). This
//! module reads it and records failed attempts. A row is stored on the same server as the events of
//! the entity that set it. The database's clock determines what is due. An expiry must also be due
//! by this node's clock.

mod change;
mod deletions;
mod due;
pub mod expiry;
pub mod expiry_holds;
mod hold;
pub mod jobs;
mod listing;
mod row;
mod transfer;

pub(super) use change::servers;
pub use change::{
    ENTITY_DELETED, Retry, begin_attempt, erase, move_on, remove, retry, retry_stuck,
    retry_stuck_in, take,
};
pub use deletions::has_deletion;
pub use due::{Due, addresses, due, first_due};
pub use hold::{RAISED_BY_ITSELF, are_calls_held, hold, release};
pub use listing::{
    Filter, Page, State, TaskPosition, all_addresses, count_stuck, list, list_failing,
};
pub(crate) use row::are_pending;
pub(super) use row::{IS_ORPHANED_CALL, IS_TIMER, NOW, lost_call};
pub use row::{Row, TIMERS, create, exists, of_entity};
pub use transfer::{clear, each, owners, put};
