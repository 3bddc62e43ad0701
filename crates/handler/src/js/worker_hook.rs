//! Lets a binary that embeds the server act as its own JavaScript worker, and explains the error if
//! it does not call the hook.

use super::child::child_main;
use super::process::protocol::SUBCOMMAND;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const ADVICE: &str = "a Rust server that loads JavaScript must call \
                      `Quokka::run_worker_if_asked()` first in `main`";

static WAS_CALLED: AtomicBool = AtomicBool::new(false);

fn is_worker() -> bool {
    std::env::args_os().nth(1).is_some_and(|argument| argument == SUBCOMMAND)
}

/// Runs the worker and exits, if this process was started as one.
pub fn run_if_worker() {
    WAS_CALLED.store(true, Relaxed);
    if is_worker() {
        child_main();
        std::process::exit(1);
    }
}

/// Exits if this process was started as a worker. Otherwise it would run as a server, open a
/// database and start more workers recursively.
pub fn exit_if_worker() {
    if is_worker() {
        eprintln!("{ADVICE}");
        std::process::exit(1);
    }
}

/// Adds the likely cause to the error of a worker that did not start.
pub(super) fn explain(error: String) -> String {
    if WAS_CALLED.load(Relaxed) { error } else { format!("{error}; {ADVICE}") }
}
