//! How handler processes are run.

use crate::random::RandomKey;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

/// How handlers are run.
#[derive(Debug, Clone)]
pub struct Options {
    /// The program that is started as handler process. It must call [`child_main`] first where its
    /// first argument is [`SUBCOMMAND`].
    pub program: PathBuf,
    /// The most processes, and so the most batches at a time.
    pub processes: NonZeroUsize,
    /// The most CPU time of a command.
    pub time_limit: Duration,
    /// The most bytes of memory that the JavaScript of an entity type may take in a process.
    pub memory_limit: usize,
    /// Whether nothing runs where the system offers no filter for system calls.
    pub needs_filter: bool,
    /// How long a process may send nothing before it is taken for dead. A working process sends
    /// something every second, however slow the machine.
    pub stall_limit: Duration,
    /// The key from which the random numbers of commands are derived.
    pub random: RandomKey,
    /// `handlers.dev`: whether a rejection that is not thrown fails the command.
    pub dev: bool,
    /// Whether what handlers log is dropped.
    pub is_quiet: bool,
    /// From how many bytes of text on a state stays in the engine, and only its changes are read
    /// and written. For tests; results are the same.
    #[doc(hidden)]
    pub resident_min: usize,
    /// How many calls of a command read their state anew once recording was of no use. For tests;
    /// results are the same.
    #[doc(hidden)]
    pub plain_after_useless: u32,
}

/// Below this, reading and writing a whole state costs no more than recording what changes.
const RESIDENT_MIN: usize = 4 << 10;
/// A handler that cannot be recorded, or reads all of its state, mostly does so again.
const PLAIN_AFTER_USELESS: u32 = 100;

impl Options {
    /// The usual options: this program, a process per core, 100 ms, 64 MiB.
    pub fn new(random: RandomKey) -> Options {
        // On Linux, this very program, even where its file has been replaced by a newer one.
        let linux = PathBuf::from("/proc/self/exe");
        let program = if linux.exists() {
            linux
        } else {
            std::env::current_exe().unwrap_or_else(|_| PathBuf::from("quokka"))
        };
        Options {
            program,
            processes: std::thread::available_parallelism().unwrap_or(NonZeroUsize::MIN),
            time_limit: Duration::from_millis(100),
            memory_limit: 64 << 20,
            needs_filter: true,
            stall_limit: Duration::from_secs(10),
            random,
            dev: false,
            is_quiet: false,
            resident_min: RESIDENT_MIN,
            plain_after_useless: PLAIN_AFTER_USELESS,
        }
    }
}
