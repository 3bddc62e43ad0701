//! How much of a realm resident states may take, and why a realm or its process cannot continue.

use crate::js::large::residents;
use crate::js::process::protocol::{Keep, Settings};

/// Why a batch stopped running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    /// All commands have run.
    Finished,
    /// The last command left something behind in the realm, which must be recreated.
    NeedsNewRealm,
    /// The last command ran out of memory, so the process must be replaced.
    NeedsNewProcess,
    /// The last command could not finish for an unrelated reason, and must run in another process.
    Retry,
}

/// Limits on resident states.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// The minimum serialized size of a resident state. `usize::MAX` disables them.
    pub(super) resident_min: usize,
    /// The maximum serialized size of all resident states together.
    pub(super) bytes_max: usize,
    /// How many runs of a command skip recording after it did not pay off.
    pub(super) plain_next: u32,
}

impl Limits {
    /// The limits for a batch.
    pub(super) fn new(keep: &Keep, settings: &Settings) -> Limits {
        let resident_min = if *keep == Keep::Nothing { usize::MAX } else { settings.resident_min };
        Limits {
            resident_min,
            bytes_max: residents::bytes_max(settings.memory_limit),
            plain_next: settings.plain_after_useless,
        }
    }
}
