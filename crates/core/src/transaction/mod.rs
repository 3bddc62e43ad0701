//! Transactions: commands that run commands of other entities and read their states.
//!
//! A handler cannot wait for a call. A call that is not in its `journal` yet suspends it: the run
//! is discarded, the `driver` runs the callee, and the handler starts again with one more result.
//! Handlers are deterministic, so each run repeats the previous one and then goes further.
//!
//! The driver does no I/O, and each of its steps is a [`Work`](crate::Work) with one command. The
//! server and its handler processes therefore get identical results. Transactions run one after
//! another in a `world` of states in memory. An entity that is not in it is assumed not to exist,
//! and an unknown unique value to be free. The host must check both before it uses a result.

mod driver;
mod interface;
mod journal;
mod revisions;
mod world;

pub use driver::{CALLS_MAX, DEPTH_MAX, Finished, Root, Transaction, Write};
pub use interface::{Interface, Interfaces, Signature, Uses};
pub use journal::{Cursor, Entry, Progress, Request, TargetRejection};
pub use revisions::Revisions;
pub use world::{Limits, Setup, World};
