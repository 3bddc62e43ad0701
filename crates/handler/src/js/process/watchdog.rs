//! The watchdog thread that enforces CPU time limits, and the buffer of outcomes for the server.

use super::protocol::{End, HEADER, Loading};
use crate::cpu;
use parking_lot::{Mutex, MutexGuard};
use quokka_core::transaction::DEPTH_MAX;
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
/// How many commands can be running at once: a root, its nested callees, and a migration for a
/// read.
pub(crate) const NESTED_MAX: usize = DEPTH_MAX + 2;

/// The state shared by the JavaScript thread and the watchdog.
pub(crate) struct Shared {
    /// The number of the running command, or [`IDLE`]. Modulo [`NESTED_MAX`], it is its depth.
    current: AtomicU64,
    /// How many commands are waiting for a call, and how often one has continued after a call.
    depth: AtomicU64,
    resumed: AtomicU64,
    /// The number of the last command that exceeded its time limit.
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
            depth: AtomicU64::new(0),
            resumed: AtomicU64::new(0),
            overrun: AtomicU64::new(IDLE),
            started: AtomicU64::new(IDLE),
            limit_ns: AtomicU64::new(u64::MAX),
            is_watcher_asleep: AtomicBool::new(false),
            watcher: std::thread::current(),
            output: Mutex::new(Output {
                frame: vec![0; HEADER],
                items: 0,
                reported_cpu_time: Duration::ZERO,
                pipe,
            }),
        }
    }

    /// Sets the CPU time limit for subsequent commands.
    pub(crate) fn limit(&self, limit: Duration) {
        self.limit_ns.store(u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX), SeqCst);
    }

    /// Starts timing a command, until the next call or [`Shared::idle`].
    pub(crate) fn begin(&self) {
        let started = self.started.fetch_add(1, SeqCst) + 1;
        self.time(started * NESTED_MAX as u64 + self.depth.load(SeqCst));
    }

    /// Runs a call of the current command, which is not timed meanwhile.
    pub(crate) fn during_call<T>(&self, call: impl FnOnce() -> T) -> T {
        let caller = self.current.swap(IDLE, SeqCst);
        self.depth.fetch_add(1, SeqCst);
        let result = call();
        self.depth.fetch_sub(1, SeqCst);
        self.resumed.fetch_add(1, SeqCst);
        self.time(caller);
        result
    }

    fn running(&self) -> Running {
        Running { command: self.current.load(SeqCst), resumed: self.resumed.load(SeqCst) }
    }

    fn time(&self, command: u64) {
        self.current.store(command, SeqCst);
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
        self.send(&Loading::Begins(file.to_owned()), Some(End::More));
    }

    /// Adds an item and, with `end`, sends all items in a frame that it ends.
    pub(crate) fn send(&self, item: &impl Serialize, end: Option<End>) {
        let mut output = self.output();
        if output.push(item).is_err() {
            end_process();
        }
        end.into_iter().for_each(|end| output.flush(end));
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
    /// The CPU time of this process at the last flush.
    reported_cpu_time: Duration,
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
        let now = cpu_time();
        let whole = now.saturating_sub(self.reported_cpu_time);
        self.reported_cpu_time = now;
        let report = cpu::Report { whole, by_command: cpu::take_totals() };
        self.frame.extend(postcard::to_extend(&report, Vec::new()).unwrap_or_default());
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

/// What the JavaScript thread is doing. If two samples are equal, it did nothing else in between.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Running {
    command: u64,
    resumed: u64,
}

/// The CPU time of each running command. A sample is charged to the innermost one.
#[derive(Default)]
struct Clocks {
    /// The command at each depth, and its time.
    commands: [(u64, Duration); NESTED_MAX],
    /// The previous sample.
    last: (Running, Duration),
}

impl Clocks {
    /// Takes a sample of the process's CPU time, and returns the time of the running command.
    fn charge(&mut self, running: Running, cpu_time: Duration, interval: Duration) -> Duration {
        let (before, since) = std::mem::replace(&mut self.last, (running, cpu_time));
        if running.command == IDLE {
            return Duration::ZERO;
        }
        let elapsed = cpu_time.saturating_sub(since);
        let (command, used) = &mut self.commands[(running.command % NESTED_MAX as u64) as usize];
        if *command != running.command {
            (*command, *used) = (running.command, Duration::ZERO);
        } else if before == running {
            *used += elapsed;
        } else {
            // If the sample is late, callees may have used most of the time.
            *used += elapsed.min(interval);
        }
        *used
    }
}

/// Runs the watchdog loop.
pub(crate) fn watch(shared: &Shared) -> ! {
    let parent = getppid();
    let mut clocks = Clocks::default();
    let mut beat = Instant::now();
    let mut quiet = 0;
    loop {
        let limit = Duration::from_nanos(shared.limit_ns.load(SeqCst));
        let interval = (limit / 10).clamp(Duration::from_millis(1), Duration::from_millis(10));
        let (running, now) = (shared.running(), cpu_time());
        let is_consistent = shared.running() == running;
        let used =
            clocks.charge(if is_consistent { running } else { Running::default() }, now, interval);
        let current = running.command;
        if current == IDLE {
            quiet += 1;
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
            if used >= limit {
                shared.overrun.store(current, SeqCst);
                if used >= limit + GRACE {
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
        std::thread::sleep(interval);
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
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

/// Kills the process immediately.
pub(crate) fn end_process() -> ! {
    let _ = kill_process(getpid(), Signal::KILL);
    std::process::abort()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_does_not_pay_for_its_callees() {
        let (caller, callee) = (NESTED_MAX as u64, 2 * NESTED_MAX as u64 + 1);
        let mut clocks = Clocks::default();
        // The command, the number of finished calls, the CPU time, and the time of that command.
        for (command, resumed, now, expected) in [
            (caller, 0, 5, 0),
            (caller, 0, 35, 30),
            (callee, 0, 45, 0),
            (callee, 0, 135, 90),
            (IDLE, 0, 145, 0),
            (caller, 1, 150, 35),
            (caller, 9, 900, 45),
            (caller, 9, 960, 105),
            (3 * caller, 9, 970, 0),
        ] {
            let [now, interval, expected] = [now, 10, expected].map(Duration::from_millis);
            assert_eq!(clocks.charge(Running { command, resumed }, now, interval), expected);
        }
    }
}
