//! Runs batches on JavaScript modules, inside a handler process.
//!
//! Each module has one realm, which is reused across commands, and one more for each of its
//! commands that waits for a call. To isolate commands, the state and
//! request are parsed from JSON for each one, the module is re-evaluated, and the outcome is
//! serialized. No object passes from one command to the next, and everything shared is frozen. If a
//! command leaves something behind (a pending job, or the variables of a module that cannot be
//! re-evaluated), the realm is recreated.
//!
//! Large states stay resident as objects; see [`resident_commands`]. A handler never gets direct
//! access to those objects.

mod batches;
mod caller;
mod calls;
mod limits;
mod realms;
mod remote;
mod resident_commands;
mod schema_cache;
mod session;
mod transactions;

pub(super) use realms::{Engine, too_slow};
