//! The CPU time of each command's handler, without that of its callees.
//!
//! A thread reads its CPU clock, which is a system call, only when it turns to another command. A
//! handler process sends its totals with its results, and the server adds them to its own.

use parking_lot::Mutex;
use quokka_core::{CommandName, EntityType};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

type Key = (EntityType, CommandName);

/// What the handler of one command has used.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Usage {
    /// Its CPU time, which includes parsing and validating its documents.
    pub time: Duration,
    /// How often it has run, even if the result was discarded.
    pub runs: u64,
}

/// The usage by type and command.
pub(crate) type Totals = BTreeMap<Key, Usage>;

/// What a handler process has used since its last report.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// Includes the time that belongs to no handler, such as that of migrations.
    pub(crate) whole: Duration,
    pub(crate) by_command: Totals,
}

static TOTALS: Mutex<Totals> = Mutex::new(Totals::new());

/// The command that a thread is running, the clock when it began, and its runs since.
struct Current {
    key: Key,
    since: Duration,
    runs: u64,
}

thread_local! {
    static CURRENT: RefCell<Option<Current>> = const { RefCell::new(None) };
}

/// The totals of this process, including the handler processes that it has started.
pub fn totals() -> Totals {
    TOTALS.lock().clone()
}

pub(crate) fn take_totals() -> Totals {
    std::mem::take(&mut TOTALS.lock())
}

pub(crate) fn add(more: impl IntoIterator<Item = (Key, Usage)>) {
    let mut totals = TOTALS.lock();
    for (key, Usage { time, runs }) in more {
        let total = totals.entry(key).or_default();
        (total.time, total.runs) = (total.time + time, total.runs + runs);
    }
}

fn switch(current: &mut Option<Current>, next: Option<Key>, runs: u64) {
    let now = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    let ended = std::mem::replace(current, next.map(|key| Current { key, since: now, runs }));
    add(ended.map(|it| (it.key, Usage { time: now.saturating_sub(it.since), runs: it.runs })));
}

/// Counts a run, and charges this thread's time to it until the next one or the end of [`scope`].
pub(crate) fn charge(entity_type: &EntityType, command: &CommandName) {
    CURRENT.with_borrow_mut(|current| match current {
        Some(it) if it.key.1 == *command && it.key.0 == *entity_type => it.runs += 1,
        _ => switch(current, Some((entity_type.clone(), command.clone())), 1),
    });
}

/// Runs commands, and then charges their caller again, if they have one.
pub(crate) fn scope<T>(run: impl FnOnce() -> T) -> T {
    let caller = CURRENT.with_borrow(|current| current.as_ref().map(|it| it.key.clone()));
    let result = run();
    CURRENT.with_borrow_mut(|current| switch(current, caller, 0));
    result
}
