//! The watchdog thread that enforces CPU time limits, and the buffer of outcomes for the server.

use super::protocol::{End, HEADER, Loading};
use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Signal, getpid, getppid, kill_process};
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;
use std::fs::File;
use std::io::Write;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::Thread;
use std::time::{Duration, Instant};

/// The CPU time past the limit that the engine has to stop a command before the process is killed.
const GRACE: Duration = Duration::from_millis(50);
/// How often outcomes are reported while a batch runs.
const BEAT: Duration = Duration::from_secs(1);
/// The number of idle polls after which the watchdog parks.
const IDLE_POLLS_MAX: u32 = 50;
/// No command is running.
const IDLE: u64 = 0;

/// The state shared by the JavaScript thread and the watchdog.
pub(crate) struct Shared {
    /// The sequence number of the running command, or [`IDLE`].
    current: AtomicU64,
    /// The sequence number of the last command that exceeded its time limit.
    overrun: AtomicU64,
    /// How many commands were started.
    started: AtomicU64,
    limit_ns: AtomicU64,
    is_watcher_asleep: AtomicBool,
    watcher: Thread,
    output: Mutex<Output>,
}

impl Shared {
    /// Must be called on the thread that will run [`watch`]. Items are written to `pipe`.
    pub(crate) fn new(pipe: File) -> Shared {
        Shared {
            current: AtomicU64::new(IDLE),
            overrun: AtomicU64::new(IDLE),
            started: AtomicU64::new(IDLE),
            limit_ns: AtomicU64::new(u64::MAX),
            is_watcher_asleep: AtomicBool::new(false),
            watcher: std::thread::current(),
            output: Mutex::new(Output { frame: vec![0; HEADER], items: 0, pipe }),
        }
    }

    /// Sets the CPU time limit for subsequent commands.
    pub(crate) fn limit(&self, limit: Duration) {
        self.limit_ns.store(u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX), SeqCst);
    }

    /// Starts timing a command, until the next call or [`Shared::idle`].
    pub(crate) fn begin(&self) {
        self.current.store(self.started.fetch_add(1, SeqCst) + 1, SeqCst);
        if self.is_watcher_asleep.load(SeqCst) && self.is_watcher_asleep.swap(false, SeqCst) {
            self.watcher.unpark();
        }
    }

    /// Whether the running command has exceeded its time limit.
    pub(crate) fn is_overrun(&self) -> bool {
        let current = self.current.load(SeqCst);
        current != IDLE && self.overrun.load(SeqCst) == current
    }

    /// Stops timing.
    pub(crate) fn idle(&self) {
        self.current.store(IDLE, SeqCst);
    }

    /// Notifies the server that a file is loaded next, so that it knows the cause of a crash.
    pub(crate) fn begin_file(&self, file: &str) {
        let mut output = self.output();
        if output.push(&Loading::Begins(file.to_owned())).is_err() {
            end_process();
        }
        output.flush(End::More);
    }

    /// Locks the buffer of outcomes.
    pub(crate) fn output(&self) -> MutexGuard<'_, Output> {
        self.output.lock()
    }
}

/// Items that have not been sent to the server yet.
pub(crate) struct Output {
    frame: Vec<u8>,
    items: u32,
    pipe: File,
}

impl Output {
    /// Adds one item.
    pub(crate) fn push(&mut self, item: &impl Serialize) -> Result<(), String> {
        let frame = std::mem::take(&mut self.frame);
        self.frame = postcard::to_extend(item, frame).map_err(|error| error.to_string())?;
        self.items += 1;
        Ok(())
    }

    /// Sends all items to the server. Exits the process if the server has closed the pipe.
    pub(crate) fn flush(&mut self, end: End) {
        let header = end.header(self.items, self.frame.len() - 4);
        self.frame[..HEADER].copy_from_slice(&header);
        if self.pipe.write_all(&self.frame).is_err() {
            end_process();
        }
        self.frame.truncate(HEADER);
        self.frame.shrink_to(1 << 20);
        self.items = 0;
    }
}

/// Runs the watchdog loop.
pub(crate) fn watch(shared: &Shared) -> ! {
    let parent = getppid();
    let mut observed = IDLE;
    let mut since = Duration::ZERO;
    let mut beat = Instant::now();
    let mut quiet = 0;
    loop {
        let limit = Duration::from_nanos(shared.limit_ns.load(SeqCst));
        let current = shared.current.load(SeqCst);
        if current == IDLE {
            quiet += 1;
            observed = IDLE;
            if quiet > IDLE_POLLS_MAX {
                shared.is_watcher_asleep.store(true, SeqCst);
                if shared.current.load(SeqCst) == IDLE {
                    std::thread::park();
                }
                shared.is_watcher_asleep.store(false, SeqCst);
                quiet = 0;
                beat = Instant::now();
                continue;
            }
        } else {
            quiet = 0;
            let now = cpu_time();
            if current != observed {
                (observed, since) = (current, now);
            } else if now.saturating_sub(since) >= limit {
                shared.overrun.store(current, SeqCst);
                if now.saturating_sub(since) >= limit + GRACE {
                    end_if_still_running(shared, current);
                }
            }
            if getppid() != parent {
                end_process();
            }
            if beat.elapsed() >= BEAT {
                shared.output().flush(End::More);
                beat = Instant::now();
            }
        }
        std::thread::sleep((limit / 10).clamp(Duration::from_millis(1), Duration::from_millis(10)));
    }
}

/// Kills the process unless the command has finished in the meantime. Holding the output lock
/// prevents the command's outcome from being sent.
fn end_if_still_running(shared: &Shared, command: u64) {
    let mut output = shared.output();
    if shared.current.load(SeqCst) == command {
        output.flush(End::Overran);
        end_process();
    }
}

/// The CPU time that the process has used.
pub(crate) fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(
        u64::try_from(time.tv_sec).unwrap_or_default(),
        u32::try_from(time.tv_nsec).unwrap_or_default(),
    )
}

/// Kills the process immediately.
pub(crate) fn end_process() -> ! {
    let _ = kill_process(getpid(), Signal::KILL);
    std::process::abort()
}
