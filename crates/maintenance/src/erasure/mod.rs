//! Erases an entity from its table, archive files, views and the caches of all nodes. Its events
//! lose their contents but keep their positions, so other readers of the log are unaffected.
//!
//! An erasure is a state machine whose next step is stored in `quokka_erasures`
//! (`store::erasures::Step` lists the steps, and what views and the archive may do at each). Every
//! step can be repeated, also by two nodes at once. `steps` runs them for a request. `recovery`
//! resumes erasures that were interrupted, and redoes those that the database has lost. `callers`
//! erases the name of a caller from the events of all entities.

mod callers;
mod recovery;
mod steps;

pub use callers::CallerEraser;
pub use steps::{EraseError, Eraser};
