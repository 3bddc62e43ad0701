//! The pool of handler processes for one set of modules.
//!
//! A batch waits for a free process ([`super::slots`]) and uses it exclusively. Small waiting
//! batches are combined ([`super::shared_calls`]).
//!
//! Outcomes are kept as they arrive. If a process dies, only the commands without an outcome run
//! again, in another process that reports each outcome immediately. A command at which two
//! processes in a row die fails as a crash. Dead processes are replaced in the background.
//!
//! Large states stay resident in processes between batches. A batch prefers an idle process that
//! holds its states, and refers to them by name instead of sending them. If the process has evicted
//! one, it says so and receives the full state.

use super::protocol::{
    End, Flush, HEADER, Keep, LOG_PREFIX, Loading, Message, Named, Report, SUBCOMMAND, frame,
};
use super::shared_calls::{CALL_MAX, SharedCalls};
use super::slots::{Account, Slot, Slots};
use crate::cost::Cost;
use crate::js::large::held::Held;
use crate::js::large::states::States;
use crate::{HandlersUnavailable, Ran, cpu};
use parking_lot::Mutex;
use quokka_core::execute::HandlerFaultKind;
use quokka_core::patch::PatchError;
use quokka_core::{Failure, HandlerFault, Json, Outcome, State, Work};
use quokka_platform::task;
use serde::de::DeserializeOwned;
use std::borrow::Cow;
use std::collections::HashMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::time::{Instant, timeout};
use tracing::{debug, warn};

/// The number of attempts to start a process before a batch fails.
const START_ATTEMPTS_MAX: u32 = 3;
/// The maximum number of consecutive heartbeats without an outcome.
const EMPTY_BEATS_MAX: u32 = 60;

/// The maximum size of a message and of a log line from a process, in bytes. A process that works
/// correctly stays below both.
const MESSAGE_MAX: usize = 256 << 20;
const LINE_MAX: u64 = 64 << 10;

/// How processes are started.
pub(crate) struct Start {
    /// The binary. It must call `child_main` if its first argument is [`SUBCOMMAND`].
    pub(crate) program: PathBuf,
    /// Identifies the processes in `ps` output: the source directory.
    pub(crate) label: String,
    /// The message that loads the modules.
    pub(crate) load: Vec<u8>,
    /// How many items the response to it has.
    pub(crate) steps: usize,
    /// How long a process may be silent before it is considered dead.
    pub(crate) stall_limit: Duration,
    /// Whether the console output of handlers is discarded.
    pub(crate) is_quiet: bool,
    /// The minimum serialized size of a resident state.
    pub(crate) resident_min: usize,
    /// The maximum serialized size of all resident states, per module and process.
    pub(crate) resident_bytes_max: usize,
}

/// A process, ready for batches. Dropping it kills it.
pub(crate) struct Worker {
    process: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    buffer: Vec<u8>,
    stall_limit: Duration,
    held: Held,
    /// The CPU time that it has used in the latest exchange.
    cpu_time: Duration,
}

/// How an exchange with a process ended.
pub(super) enum Ended {
    Reported(End),
    Died(String),
}

impl Ended {
    /// The outcome of a command for which the process has sent none.
    pub(super) fn into_failure(self) -> Outcome {
        let (kind, message) = match self {
            Ended::Reported(End::Overran) => (
                HandlerFaultKind::TimeLimit,
                "the handler used more CPU time than allowed, and its process was killed"
                    .to_owned(),
            ),
            Ended::Reported(_) => {
                (HandlerFaultKind::Crash, "the process sent no result".to_owned())
            }
            Ended::Died(error) => (HandlerFaultKind::Crash, error),
        };
        Outcome::Failed(Failure::HandlerFailed(HandlerFault::new(kind, message)))
    }
}

/// Why a process has not loaded its modules.
pub(crate) struct StartError {
    /// The file that it was loading when it died, if it got that far.
    pub(crate) file: Option<String>,
    pub(crate) reason: String,
}

impl From<String> for StartError {
    fn from(reason: String) -> StartError {
        StartError { file: None, reason }
    }
}

impl Worker {
    /// Starts a process and loads the modules. Returns its reports and how loading ended.
    pub(crate) async fn start(start: &Start) -> Result<(Worker, Vec<Report>, End), StartError> {
        let mut command = Command::new(&start.program);
        command
            .arg(SUBCOMMAND)
            .arg(&start.label)
            .env_clear()
            .env("TZ", "UTC")
            // By default the allocator reserves 1 GiB, which would use up the sandbox's limit.
            .env("MIMALLOC_ARENA_RESERVE", "64MiB")
            .current_dir("/")
            .kill_on_drop(true);
        // Keep Ctrl-C from reaching the process, because the server still has batches to finish.
        command.process_group(0);
        let mut process = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|error| format!("cannot start {}: {error}", start.program.display()))?;
        let pipes = (process.stdin.take(), process.stdout.take(), process.stderr.take());
        let (Some(input), Some(output), Some(errors)) = pipes else {
            return Err("the process has no pipes".to_owned().into());
        };
        task::spawn(log(errors, start.is_quiet));
        let mut worker = Worker {
            process,
            input,
            output: BufReader::new(output),
            buffer: Vec::new(),
            stall_limit: start.stall_limit,
            held: Held::default(),
            cpu_time: Duration::ZERO,
        };
        let (mut steps, mut reports, mut file) = (Vec::new(), Vec::new(), None);
        let ended = worker.exchange(&start.load, &mut steps, start.steps).await;
        for step in steps {
            match step {
                Loading::Begins(next) => file = Some(next),
                Loading::Ends(report) => reports.push(*report),
            }
        }
        match ended {
            Ended::Reported(end) => Ok((worker, reports, end)),
            Ended::Died(error) => {
                let reason = format!("the process died while loading the modules: {error}");
                Err(StartError { file, reason })
            }
        }
    }

    /// Sends a message, and collects at most `items_max` items of the response.
    pub(super) async fn exchange<T: DeserializeOwned>(
        &mut self,
        message: &[u8],
        items: &mut Vec<T>,
        items_max: usize,
    ) -> Ended {
        let failed = match self.try_exchange(message, items, items_max).await {
            Ok(end) => return Ended::Reported(end),
            Err(error) => error,
        };
        // The process is unusable after any error. Its exit status explains more than a closed pipe
        // does.
        let _ = self.process.start_kill();
        let status = timeout(self.stall_limit, self.process.wait()).await;
        let status = status
            .ok()
            .and_then(Result::ok)
            .map_or_else(|| "the process did not exit".to_owned(), |status| status.to_string());
        Ended::Died(format!("{failed} ({status})"))
    }

    async fn try_exchange<T: DeserializeOwned>(
        &mut self,
        message: &[u8],
        items: &mut Vec<T>,
        items_max: usize,
    ) -> Result<End, String> {
        for part in message.chunks(1 << 20) {
            within(self.stall_limit, self.input.write_all(part)).await?;
        }
        self.cpu_time = Duration::ZERO;
        let mut empty_beats = 0;
        loop {
            let mut header = [0; HEADER];
            within(self.stall_limit, self.output.read_exact(&mut header)).await?;
            let (end, count, length) =
                End::read(header).ok_or("the process sent an invalid frame")?;
            let length = length.checked_sub(HEADER - 4).filter(|length| *length <= MESSAGE_MAX);
            self.buffer.resize(length.ok_or("the process sent an invalid frame")?, 0);
            within(self.stall_limit, self.output.read_exact(&mut self.buffer)).await?;
            let mut rest = self.buffer.as_slice();
            for _ in 0..count {
                let (item, after) =
                    postcard::take_from_bytes(rest).map_err(|error| error.to_string())?;
                items.push(item);
                rest = after;
            }
            let report = postcard::from_bytes::<cpu::Report>(rest).unwrap_or_default();
            self.cpu_time += report.whole;
            cpu::add(report.by_command);
            if items.len() > items_max || end == End::Done && items.len() < items_max {
                return Err("the process sent an unexpected number of results".into());
            }
            self.buffer.clear();
            self.buffer.shrink_to(1 << 20);
            empty_beats = if count > 0 { 0 } else { empty_beats + 1 };
            if end != End::More {
                return Ok(end);
            }
            if empty_beats > EMPTY_BEATS_MAX {
                return Err("the process is alive but makes no progress".into());
            }
        }
    }
}

/// Awaits I/O on a process's pipe, with a timeout.
async fn within<T>(
    limit: Duration,
    io: impl Future<Output = std::io::Result<T>>,
) -> Result<T, String> {
    let done = timeout(limit, io).await.map_err(|_| "the process stopped responding")?;
    done.map_err(|error| error.to_string())
}

/// Forwards a process's standard error to the log: the console output of handlers, and its own
/// errors.
async fn log(errors: ChildStderr, is_quiet: bool) {
    let (mut errors, mut line, mut is_rest) = (BufReader::new(errors), Vec::new(), false);
    while let Ok(1..) = (&mut errors).take(LINE_MAX).read_until(b'\n', &mut line).await {
        let text = String::from_utf8_lossy(&line).trim_end().to_owned();
        let was_rest = std::mem::replace(&mut is_rest, line.last() != Some(&b'\n'));
        line.clear();
        if was_rest {
            // Discard the rest of an overlong line.
            continue;
        }
        log_line(&text, is_quiet);
    }
}

fn log_line(line: &str, is_quiet: bool) {
    match line.strip_prefix(LOG_PREFIX) {
        Some(_) if is_quiet => {}
        Some(line) => debug!(target: "quokka::handler::console", "{}", line.trim_start()),
        None => warn!(line, "handler process"),
    }
}

/// A pool of handler processes.
pub(crate) struct Pool {
    start: Start,
    idle: Mutex<Vec<Worker>>,
    pub(crate) slots: Arc<Slots>,
    shared_calls: SharedCalls,
    /// By module.
    costs: Mutex<HashMap<usize, Arc<Cost>>>,
    /// The last name assigned to a resident state.
    last_name: AtomicU64,
}

impl Pool {
    /// Creates a pool of at most `processes`, with `first` already running.
    pub(crate) fn new(start: Start, processes: usize, first: Worker) -> Arc<Pool> {
        Arc::new(Pool {
            start,
            idle: Mutex::new(vec![first]),
            slots: Slots::new(processes),
            shared_calls: SharedCalls::default(),
            costs: Mutex::default(),
            last_name: AtomicU64::default(),
        })
    }

    /// Logs a line that a process has sent with the result of a transaction.
    pub(crate) fn log(&self, line: &str) {
        log_line(line, self.start.is_quiet);
    }

    /// What the commands of a module have cost in the processes.
    pub(crate) fn cost_of(&self, module: usize) -> Arc<Cost> {
        self.costs.lock().entry(module).or_default().clone()
    }

    pub(super) fn idle(&self) -> parking_lot::MutexGuard<'_, Vec<Worker>> {
        self.idle.lock()
    }

    /// Picks an idle process, preferring one that holds the batch's large states, then one without
    /// resident states. Starts a new process if none is idle.
    pub(super) async fn worker(
        &self,
        states_held: impl Fn(&Worker) -> usize,
    ) -> Result<Worker, HandlersUnavailable> {
        let idle = {
            let mut idle = self.idle();
            let best = (0..idle.len())
                .max_by_key(|at| states_held(&idle[*at]))
                .filter(|at| states_held(&idle[*at]) > 0);
            let best = best
                .or_else(|| idle.iter().rposition(|worker| worker.held.is_empty()))
                .or(idle.len().checked_sub(1));
            best.map(|at| idle.remove(at))
        };
        match idle {
            Some(worker) => Ok(worker),
            None => self.start_one().await,
        }
    }

    async fn start_one(&self) -> Result<Worker, HandlersUnavailable> {
        let mut last = String::new();
        for _ in 0..START_ATTEMPTS_MAX {
            match Worker::start(&self.start).await {
                Ok((worker, reports, End::Done)) if reports.iter().all(Result::is_ok) => {
                    return Ok(worker);
                }
                Ok(_) => last = "the modules no longer load".to_owned(),
                Err(error) => last = error.reason,
            }
            warn!(error = last, "cannot start a handler process");
        }
        Err(HandlersUnavailable(last))
    }

    /// Runs a batch on one module, alone or in a call shared with other batches.
    pub(crate) async fn run(
        self: &Arc<Self>,
        module: usize,
        work: Work,
    ) -> Result<Ran, HandlersUnavailable> {
        if let Some(slot) = self.slots.take_free(module) {
            return self.run_at(slot, module, work).await;
        }
        // A batch that may hang queues alone. One with a large state needs the process that holds
        // it.
        let goes_alone = self.slots.has_suspects() || !self.large(&work).is_empty();
        if goes_alone || !self.shared_calls.admits(module, &work) {
            return self.run_alone(module, work).await;
        }
        let (is_first, ran) = self.shared_calls.wait(module, work);
        if is_first {
            // Spawned, so that the other batches continue if this caller is dropped.
            task::spawn(self.clone().run_shared(module));
        }
        ran.await.unwrap_or_else(|_| Err(gone()))
    }

    async fn run_alone(
        self: &Arc<Self>,
        module: usize,
        work: Work,
    ) -> Result<Ran, HandlersUnavailable> {
        let slot = self.slots.take(module, &work).await.ok_or_else(gone)?;
        self.run_at(slot, module, work).await
    }

    /// Runs the batches that wait to share a call.
    async fn run_shared(self: Arc<Self>, module: usize) {
        let mut has_more = true;
        while has_more && let Some(slot) = self.slots.take_healthy(Account::Module(module)).await {
            let call;
            (call, has_more) = self.shared_calls.next(module);
            let Some(mut call) = call else { continue };
            let pool = self.clone();
            task::spawn(async move {
                // If commands have become suspect in the meantime, run the batches separately.
                if !pool.slots.has_suspects()
                    && let Ok(Some(ran)) = pool.run_call(slot, module, &mut call.work).await
                {
                    return call.respond(ran);
                }
                for (work, reply) in call.into_batches() {
                    let pool = pool.clone();
                    task::spawn(async move {
                        let _ = reply.send(pool.run_alone(module, work).await);
                    });
                }
            });
        }
    }

    /// Attempts a shared call once. Returns `None` if it did not finish in time or ran out of room.
    async fn run_call(
        self: &Arc<Self>,
        slot: Slot,
        module: usize,
        work: &mut Work,
    ) -> Result<Option<Ran>, HandlersUnavailable> {
        let mut worker = self.worker(|_| 0).await?;
        let message = encode(module, Flush::AtEnd, Keep::Large(Vec::new()), work)?;
        for entity in &work.entities {
            worker.held.forget(module, &entity.id);
        }
        let (total, sent) = (work.tasks.len(), Instant::now());
        let mut outcomes: Vec<Outcome> = Vec::with_capacity(total);
        let ended = timeout(CALL_MAX, worker.exchange(&message, &mut outcomes, total)).await;
        self.shared_calls.note(module, work, sent.elapsed());
        let Ok(Ended::Reported(End::Done)) = ended else {
            drop(worker);
            self.replace(slot);
            return Ok(None);
        };
        self.cost_of(module).note(worker.cpu_time, &outcomes);
        self.idle().push(worker);
        if outcomes.iter().any(|outcome| matches!(outcome, Outcome::NoRoom)) {
            return Ok(None);
        }
        self.slots.note(module, work, 0, &outcomes);
        let states = follow(work, &mut States::new(&work.entities), &outcomes)?;
        Ok(Some(Ran { outcomes, states }))
    }

    async fn run_at(
        self: &Arc<Self>,
        slot: Slot,
        module: usize,
        mut work: Work,
    ) -> Result<Ran, HandlersUnavailable> {
        let first = work.done;
        let total = work.tasks.len() - first;
        let mut outcomes: Vec<Outcome> = Vec::with_capacity(total);
        let mut states = States::new(&work.entities);
        let mut flush = Flush::AtEnd;
        // Resident states are disabled once they may have caused a command to fail.
        let mut may_keep = true;
        // The number of processes known to have died at the next command.
        let mut deaths = 0;
        let began = Instant::now();
        while outcomes.len() < total {
            if work.done - first < outcomes.len() {
                // Apply the outcomes received so far before running the rest.
                let texts = follow(&work, &mut states, &outcomes[work.done - first..])?;
                advance(&mut work, &outcomes, first, texts);
                work.check_time(began.elapsed());
            }
            let large = if may_keep { self.large(&work) } else { Vec::new() };
            let states_held = |worker: &Worker| {
                large.iter().filter_map(|entity| held_name(worker, module, &work, *entity)).count()
            };
            let mut worker = self.worker(states_held).await?;
            let names: Vec<Named> =
                large.iter().map(|entity| self.name(&worker, module, &work, *entity)).collect();
            let keep = if may_keep { Keep::Large(names.clone()) } else { Keep::Nothing };
            let message = encode(module, flush, keep, &mut work)?;
            for entity in &work.entities {
                worker.held.forget(module, &entity.id);
            }
            let before = outcomes.len();
            let sent = Instant::now();
            match worker.exchange(&message, &mut outcomes, total).await {
                Ended::Reported(End::Done) => {
                    self.shared_calls.note(module, &work, sent.elapsed());
                    self.cost_of(module).note(worker.cpu_time, &outcomes[before..]);
                    self.slots.note(module, &work, first, &outcomes);
                    let texts = follow(&work, &mut states, &outcomes[work.done - first..])?;
                    for Named { entity, after, .. } in names {
                        if let Some(text) = texts[entity]
                            .as_ref()
                            .filter(|text| text.len() >= self.start.resident_min)
                        {
                            worker.held.keep(
                                module,
                                &work.entities[entity].id,
                                text.clone(),
                                after,
                                self.start.resident_bytes_max,
                            );
                        }
                    }
                    self.idle().push(worker);
                    return Ok(Ran { outcomes, states: texts });
                }
                // Resend with full states. The process's other resident states are still valid.
                Ended::Reported(End::Missing) => {
                    self.idle().push(worker);
                    continue;
                }
                Ended::Reported(
                    End::NeedsNewProcess | End::More | End::Paused | End::Stuck | End::Waits,
                ) => may_keep = may_keep && outcomes.len() > before,
                ended @ Ended::Reported(End::Overran) => {
                    outcomes.push(ended.into_failure());
                    deaths = 0;
                }
                Ended::Died(error) => {
                    warn!(error, "a handler process died");
                    // If the process reports each outcome immediately, it died at the command after
                    // the last reported one.
                    deaths = match flush {
                        Flush::AtEnd => 0,
                        Flush::EachCommand if outcomes.len() > before => 1,
                        Flush::EachCommand => deaths + 1,
                    };
                    flush = Flush::EachCommand;
                    if deaths == 2 {
                        outcomes.push(Ended::Died(error).into_failure());
                        deaths = 0;
                    }
                }
            }
            drop(worker);
        }
        self.slots.note(module, &work, first, &outcomes);
        self.replace(slot);
        let texts = follow(&work, &mut states, &outcomes[work.done - first..])?;
        Ok(Ran { outcomes, states: texts })
    }

    /// The entities of a batch whose states are large enough to be resident.
    fn large(&self, work: &Work) -> Vec<usize> {
        let is_large = |entity: &usize| {
            work.entities[*entity]
                .state
                .as_ref()
                .is_some_and(|state| state.len() >= self.start.resident_min)
        };
        (0..work.entities.len()).filter(is_large).collect()
    }

    /// The names of an entity's state before the batch (if it is resident) and after it.
    fn name(&self, worker: &Worker, module: usize, work: &Work, entity: usize) -> Named {
        Named {
            entity,
            before: held_name(worker, module, work, entity),
            after: self.last_name.fetch_add(1, Relaxed) + 1,
        }
    }

    /// Starts a replacement process in the background, and then releases the slot.
    pub(super) fn replace(self: &Arc<Self>, slot: Slot) {
        let pool = Arc::downgrade(self);
        task::spawn(async move {
            let Some(pool) = pool.upgrade() else { return };
            if let Ok(worker) = pool.start_one().await {
                pool.idle().push(worker);
            }
            drop(slot);
        });
    }
}

/// Applies the outcomes of the next commands, and returns the full states.
fn follow(
    work: &Work,
    states: &mut States,
    outcomes: &[Outcome],
) -> Result<Vec<Option<Json>>, HandlersUnavailable> {
    let broken = |error: PatchError| HandlersUnavailable(error.to_string());
    for (task, outcome) in work.tasks[work.done..].iter().zip(outcomes) {
        states.follow(task.entity, outcome).map_err(broken)?;
    }
    states.texts().map_err(broken)
}

/// Advances the batch past the finished commands, and stores the resulting states in it.
fn advance(work: &mut Work, outcomes: &[Outcome], first: usize, texts: Vec<Option<Json>>) {
    for outcome in &outcomes[work.done - first..] {
        work.record(outcome.clone());
    }
    for (entity, text) in work.entities.iter_mut().zip(texts) {
        entity.state = text.map(State::Whole);
    }
}

/// The name under which a process holds an entity's state, if it does.
fn held_name(worker: &Worker, module: usize, work: &Work, entity: usize) -> Option<u64> {
    let entity = &work.entities[entity];
    worker.held.name(module, &entity.id, entity.state.as_ref()?.text()?)
}

/// Encodes a batch. Resident states are sent by name only.
fn encode(
    module: usize,
    flush: Flush,
    keep: Keep,
    work: &mut Work,
) -> Result<Vec<u8>, HandlersUnavailable> {
    let mut texts = Vec::new();
    if let Keep::Large(names) = &keep {
        for Named { entity, .. } in names.iter().filter(|name| name.before.is_some()) {
            let state = &mut work.entities[*entity].state;
            let held = state.as_ref().map(|state| State::Held { len: state.len() });
            texts.push((*entity, std::mem::replace(state, held)));
        }
    }
    let message = frame(&Message::Run { module, flush, keep, work: Cow::Borrowed(work) });
    for (entity, text) in texts {
        work.entities[entity].state = text;
    }
    message.map_err(|error| HandlersUnavailable(format!("cannot send the batch: {error}")))
}

pub(super) fn gone() -> HandlersUnavailable {
    HandlersUnavailable("the handler pool has shut down".into())
}
