//! Handlers in JavaScript: a folder of modules, run in processes of their own.
//!
//! This side reads the sources, starts processes and hands them batches; no JavaScript runs in the
//! server. The other side is [`child_main`].
//!
//! What holds whatever a handler does:
//! - A command that fails changes nothing, and its neighbours in the batch run as if it had never
//!   been there.
//! - A command ends within its limits of CPU time, memory and stack, also inside the engine's
//!   native loops: where the engine does not stop, its process is ended.
//! - A handler sees its command and the state, and no clock, file, network or memory of other
//!   commands: a module and all that it imports are evaluated anew for every command, unless they
//!   surely keep nothing, and without a clock and dice of their own.
//!
//! Loading a folder again makes an independent set with processes of its own; those of the old one
//! end with its last batch.

mod child;
mod engine;
mod language;
mod large;
mod load;
mod options;
mod process;
mod values;
mod worker_hook;

pub use child::child_main;
pub use language::sources::{Sources, beside, locate, module_file};
pub use language::test_file;
pub use load::load_without_logging;
pub use load::{LoadError, load, load_sources};
pub use options::Options;
pub use process::protocol::{Problem, SUBCOMMAND};
pub use worker_hook::{exit_if_worker, run_worker_if_asked};
