//! Erases an entity: from its table, from archived files, from views, and from the memory of all
//! nodes. Its events keep their positions, so nobody else notices, and lose everything else.
//!
//! An erasure is a state machine whose next step is stored in `quokka_erasures`
//! (`store::erasures::Step` lists the steps, and what views and the archive may do at each). Every
//! step can be repeated, also by two nodes at once. `steps` runs them for a request. `recovery`
//! resumes erasures that were interrupted, and redoes those that the database has lost.

mod recovery;
mod steps;

pub use steps::{EraseError, Eraser};
