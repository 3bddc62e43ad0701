//! Schedules batches onto handler processes, so that hanging handlers do not starve healthy ones.
//!
//! There is one slot ([`Slot`]) per process. A command that exceeds its time or memory limit, or
//! crashes its process, becomes suspect on that entity for a while. If it fails on several entities
//! and rarely succeeds on others, it is suspect on every entity on which it has not recently
//! succeeded.
//!
//! A free slot goes first to batches without suspect commands, then to those with a command that
//! failed on other entities, and last to those with a command that failed on the same entity. If
//! there are several slots, one is reserved for batches without suspect commands.
//!
//! Among batches of one rank, it goes to the module that has held slots for the shortest time
//! (fair queueing), so a backlog of slow commands delays another type by at most one call.
//!
//! A batch is ranked when a slot becomes free, not when it arrives. So if many hanging commands
//! arrive together, the first failures move the rest behind healthy commands that arrived later.

use parking_lot::Mutex;
use quokka_core::execute::HandlerFaultKind;
use quokka_core::{CommandName, EntityId, Failure, HandlerFault, Outcome, Work};
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// How long a failure makes a command suspect.
const SUSPECT_FOR: Duration = Duration::from_secs(30);
/// The maximum number of tracked failures, and of tracked successes of suspect commands.
const REMEMBERED_MAX: usize = 10_000;
/// The number of entities on which a command must fail to become suspect on others, and the number
/// of successes that outweigh one failure. One hanging entity must not slow down a command that
/// works on all others.
const SPREAD_MIN: usize = 4;
const SUCCESSES_PER_FAILURE: usize = 10;
/// How long a suspect batch may wait while no other suspect batch runs. After that, the next one
/// goes ahead of healthy batches, to prevent starvation.
const SUSPECT_WAIT_MAX: Duration = Duration::from_secs(2);

/// The slots of a pool.
pub(crate) struct Slots {
    state: Mutex<State>,
    /// Whether any command is suspect. Read on paths where locking would be too expensive.
    has_suspects: AtomicBool,
}

#[derive(Default)]
struct State {
    free: usize,
    /// How many slots suspect batches may use, and how many they use now.
    suspects_max: usize,
    suspects: usize,
    waiting: VecDeque<Waiting>,
    history: History,
    /// How long each account has held slots.
    used: BTreeMap<Account, Duration>,
    /// The most that an account had used when it got a slot. An account that was idle continues
    /// from here, so that it cannot save up time.
    used_min: Duration,
}

/// What the time of a slot is charged to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Account {
    Module(usize),
    Transactions,
}

/// A permit to use one process. Dropping it passes the slot to the next waiting batch.
pub(crate) struct Slot {
    slots: Arc<Slots>,
    account: Account,
    since: Instant,
    is_suspect: bool,
}

struct Waiting {
    account: Account,
    calls: Vec<Call>,
    /// The suspicion that applies whatever the history of the calls.
    least: Suspicion,
    since: Instant,
    reply: oneshot::Sender<Slot>,
}

/// A command of a module on an entity.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Call {
    module: usize,
    command: CommandName,
    entity: EntityId,
}

impl Call {
    fn new(module: usize, entity: &EntityId, command: &CommandName) -> Call {
        Call { module, command: command.clone(), entity: entity.clone() }
    }
}

/// How likely a batch is to hang, judged by its worst command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Suspicion {
    None,
    /// The command recently failed on several other entities.
    Possible,
    /// The command recently failed on this entity.
    Likely,
}

/// A command that recently failed: the time of its last failure, and the number of entities on
/// which it has failed and succeeded since it became suspect.
struct Record {
    at: Instant,
    failed: usize,
    succeeded: usize,
}

/// Recent failures and successes.
#[derive(Default)]
struct History {
    commands: HashMap<(usize, CommandName), Record>,
    failed: HashMap<Call, Instant>,
    succeeded: HashMap<Call, Instant>,
}

impl Slots {
    /// Creates one slot per process.
    pub(crate) fn new(processes: usize) -> Arc<Slots> {
        let suspects_max = processes.saturating_sub(1).max(1);
        let state = State { free: processes, suspects_max, ..State::default() };
        Arc::new(Slots { state: Mutex::new(state), has_suspects: AtomicBool::new(false) })
    }

    /// Takes a free slot, unless a batch is waiting or a command is suspect.
    pub(crate) fn take_free(self: &Arc<Self>, module: usize) -> Option<Slot> {
        let mut state = self.state.lock();
        if state.free == 0 || !state.waiting.is_empty() || !state.history.commands.is_empty() {
            return None;
        }
        state.grant(Account::Module(module));
        Some(self.slot(Account::Module(module), false))
    }

    fn slot(self: &Arc<Self>, account: Account, is_suspect: bool) -> Slot {
        Slot { slots: self.clone(), account, since: Instant::now(), is_suspect }
    }

    /// Waits for a slot for the batch. Returns `None` if the pool was dropped.
    pub(crate) async fn take(self: &Arc<Self>, module: usize, work: &Work) -> Option<Slot> {
        match self.take_free(module) {
            Some(slot) => Some(slot),
            None => self.wait(Account::Module(module), calls(module, work), Suspicion::None).await,
        }
    }

    /// Waits for a slot for a batch without suspect commands.
    pub(crate) async fn take_healthy(self: &Arc<Self>, account: Account) -> Option<Slot> {
        self.wait(account, Vec::new(), Suspicion::None).await
    }

    /// Waits for a slot for a transaction that may keep it for long, and so is ranked as suspect.
    pub(crate) async fn take_spare(self: &Arc<Self>) -> Option<Slot> {
        self.wait(Account::Transactions, Vec::new(), Suspicion::Possible).await
    }

    async fn wait(
        self: &Arc<Self>,
        account: Account,
        calls: Vec<Call>,
        least: Suspicion,
    ) -> Option<Slot> {
        let (reply, granted) = oneshot::channel();
        let waiting = Waiting { account, calls, least, since: Instant::now(), reply };
        self.state.lock().waiting.push_back(waiting);
        self.give();
        granted.await.ok()
    }

    /// Assigns free slots to waiting batches.
    fn give(self: &Arc<Self>) {
        loop {
            let next = self.state.lock().next(Instant::now());
            let Some((waiting, is_suspect)) = next else { return };
            // If the caller is gone, the slot is dropped here and passes to the next batch.
            let _ = waiting.reply.send(self.slot(waiting.account, is_suspect));
        }
    }

    /// Whether any command is likely to hang.
    pub(crate) fn has_suspects(&self) -> bool {
        self.has_suspects.load(Relaxed)
    }

    /// Whether a command is likely to hang on an entity.
    pub(crate) fn is_suspect(
        &self,
        module: usize,
        entity_id: &EntityId,
        command: &CommandName,
    ) -> bool {
        if !self.has_suspects() {
            return false;
        }
        let mut state = self.state.lock();
        state.history.forget(Instant::now());
        self.has_suspects.store(!state.history.commands.is_empty(), Relaxed);
        let call = Call::new(module, entity_id, command);
        state.history.suspicion(&[call]) != Suspicion::None
    }

    /// Records whether a command has tied up a process on an entity.
    pub(crate) fn note_one(
        &self,
        module: usize,
        entity_id: &EntityId,
        command: &CommandName,
        has_failed: bool,
    ) {
        let call = Call::new(module, entity_id, command);
        let mut state = self.state.lock();
        state.history.note(call, has_failed, Instant::now());
        self.has_suspects.store(!state.history.commands.is_empty(), Relaxed);
    }

    /// Records the outcomes of a batch's commands, starting at index `first`.
    pub(crate) fn note(&self, module: usize, work: &Work, first: usize, outcomes: &[Outcome]) {
        let mut state = self.state.lock();
        if state.history.commands.is_empty() && !outcomes.iter().any(hangs) {
            return;
        }
        let now = Instant::now();
        // Commands with `NoRoom` did not run.
        for (task, outcome) in work.tasks[first..]
            .iter()
            .zip(outcomes)
            .filter(|(_, outcome)| !matches!(outcome, Outcome::NoRoom))
        {
            let call = Call::new(module, &work.entities[task.entity].id, &task.command);
            state.history.note(call, hangs(outcome), now);
        }
        state.history.forget(now);
        self.has_suspects.store(!state.history.commands.is_empty(), Relaxed);
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        {
            let mut state = self.slots.state.lock();
            state.free += 1;
            *state.used.entry(self.account).or_default() += self.since.elapsed();
            state.suspects -= usize::from(self.is_suspect);
        }
        self.slots.give();
    }
}

impl State {
    fn used_by(&self, account: Account) -> Duration {
        self.used.get(&account).copied().unwrap_or_default().max(self.used_min)
    }

    /// Takes a free slot.
    fn grant(&mut self, account: Account) {
        self.free -= 1;
        self.used_min = self.used_by(account);
        self.used.insert(account, self.used_min);
    }

    /// Takes a free slot for the next waiting batch. Also returns whether that batch is suspect.
    fn next(&mut self, now: Instant) -> Option<(Waiting, bool)> {
        if self.free == 0 || self.waiting.is_empty() {
            return None;
        }
        self.history.forget(now);
        let ranked: Vec<(Suspicion, usize)> = self
            .waiting
            .iter()
            .map(|waiting| self.history.suspicion(&waiting.calls).max(waiting.least))
            .zip(0..)
            .collect();
        let order = |&&(suspicion, at): &&(Suspicion, usize)| {
            (suspicion, self.used_by(self.waiting[at].account), at)
        };
        let healthy =
            ranked.iter().filter(|(suspicion, _)| *suspicion == Suspicion::None).min_by_key(order);
        let suspect = ranked
            .iter()
            .filter(|(suspicion, _)| *suspicion != Suspicion::None)
            .min_by_key(order)
            .filter(|_| self.suspects < self.suspects_max);
        let is_overdue = |&(suspicion, at): &(Suspicion, usize)| {
            suspicion != Suspicion::None
                && now.duration_since(self.waiting[at].since) > SUSPECT_WAIT_MAX
        };
        let is_suspects_turn = self.suspects == 0 && ranked.iter().any(is_overdue);
        let (first, second) =
            if is_suspects_turn { (suspect, healthy) } else { (healthy, suspect) };
        let (suspicion, at) = *first.or(second)?;
        let is_suspect = suspicion != Suspicion::None;
        let waiting = self.waiting.remove(at)?;
        self.grant(waiting.account);
        self.suspects += usize::from(is_suspect);
        Some((waiting, is_suspect))
    }
}

impl History {
    fn note(&mut self, call: Call, has_failed: bool, now: Instant) {
        let name = (call.module, call.command.clone());
        if has_failed {
            let record =
                self.commands.entry(name).or_insert(Record { at: now, failed: 0, succeeded: 0 });
            record.at = now;
            record.succeeded -=
                usize::from(self.succeeded.remove(&call).is_some()).min(record.succeeded);
            record.failed += usize::from(self.failed.insert(call, now).is_none());
        } else if let Some(record) = self.commands.get_mut(&name) {
            record.failed -= usize::from(self.failed.remove(&call).is_some()).min(record.failed);
            record.succeeded += usize::from(self.succeeded.insert(call, now).is_none());
        }
    }

    fn suspicion(&self, calls: &[Call]) -> Suspicion {
        if self.commands.is_empty() {
            return Suspicion::None;
        }
        let of = |call: &Call| match self.commands.get(&(call.module, call.command.clone())) {
            None => Suspicion::None,
            Some(_) if self.failed.contains_key(call) => Suspicion::Likely,
            Some(_) if self.succeeded.contains_key(call) => Suspicion::None,
            Some(record)
                if record.failed < SPREAD_MIN
                    || record.succeeded > record.failed * SUCCESSES_PER_FAILURE =>
            {
                Suspicion::None
            }
            Some(_) => Suspicion::Possible,
        };
        calls.iter().map(of).max().unwrap_or(Suspicion::None)
    }

    /// Drops expired entries. If too many entities are tracked, drops all of them but keeps the
    /// counts per command.
    fn forget(&mut self, now: Instant) {
        let is_recent = |time: &Instant| now.duration_since(*time) < SUSPECT_FOR;
        if !self.commands.values().all(|record| is_recent(&record.at)) {
            self.commands.retain(|_, record| is_recent(&record.at));
            let commands = &self.commands;
            let is_known =
                |call: &Call| commands.contains_key(&(call.module, call.command.clone()));
            self.failed.retain(|call, time| is_recent(time) && is_known(call));
            self.succeeded.retain(|call, _| is_known(call));
        }
        for calls in [&mut self.failed, &mut self.succeeded] {
            if calls.len() > REMEMBERED_MAX {
                calls.clear();
            }
        }
    }
}

/// Whether a command with this outcome has tied up a process.
pub(crate) fn hangs(outcome: &Outcome) -> bool {
    let Outcome::Failed(Failure::HandlerFailed(HandlerFault { kind, .. })) = outcome else {
        return false;
    };
    matches!(
        kind,
        HandlerFaultKind::TimeLimit
            | HandlerFaultKind::TransactionTimeLimit
            | HandlerFaultKind::MemoryLimit
            | HandlerFaultKind::Crash
    )
}

/// The distinct pairs of command and entity in a batch.
fn calls(module: usize, work: &Work) -> Vec<Call> {
    let tasks = work.tasks[work.done..].iter();
    let different: HashSet<(&CommandName, usize)> =
        tasks.map(|task| (&task.command, task.entity)).collect();
    different
        .into_iter()
        .map(|(command, entity)| Call::new(module, &work.entities[entity].id, command))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::js::process::shared_calls::tests::batch;
    use futures_util::FutureExt;
    use quokka_core::Json;

    fn work(entity: &str, command: &str) -> Work {
        batch(command, &[entity])
    }

    /// Fails the command on enough entities to make it suspect on all.
    fn spread(slots: &Arc<Slots>, command: &str) {
        for number in 0..SPREAD_MIN {
            note(slots, &format!("bad-{number}"), command, Some(HandlerFaultKind::TimeLimit));
        }
    }

    fn note(slots: &Arc<Slots>, entity: &str, command: &str, kind: Option<HandlerFaultKind>) {
        let outcome = kind.map_or(Outcome::Rejected { rejection: Json::null() }, |kind| {
            Outcome::Failed(Failure::HandlerFailed(HandlerFault::new(kind, "")))
        });
        slots.note(0, &work(entity, command), 0, &[outcome]);
    }

    /// The order in which waiting batches get a slot.
    async fn order(slots: &Arc<Slots>, held: Slot, waiting: &[(&str, &str)]) -> Vec<String> {
        let (done, mut order) = tokio::sync::mpsc::unbounded_channel();
        let mut takers = Vec::new();
        for (entity, command) in waiting {
            let (slots, done, work, name) =
                (slots.clone(), done.clone(), work(entity, command), format!("{entity} {command}"));
            let mut taker = Box::pin(async move {
                let _slot = slots.take(0, &work).await;
                let _ = done.send(name);
            });
            assert!((&mut taker).now_or_never().is_none(), "no slot is free yet");
            takers.push(taker);
        }
        drop(held);
        futures_util::future::join_all(takers).await;
        std::iter::from_fn(|| order.try_recv().ok()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn healthy_batches_come_first() {
        let slots = Slots::new(1);
        let held = slots.take(0, &work("x", "y")).await.unwrap();
        note(&slots, "bad", "loop", Some(HandlerFaultKind::TimeLimit));
        spread(&slots, "loop");
        note(&slots, "good", "loop", None);
        let waiting =
            [("bad", "loop"), ("new", "loop"), ("good", "loop"), ("bad", "read"), ("good", "read")];
        assert_eq!(
            order(&slots, held, &waiting).await,
            ["good loop", "bad read", "good read", "new loop", "bad loop"]
        );
        // Old failures expire.
        let held = slots.take(0, &work("x", "y")).await.unwrap();
        tokio::time::advance(SUSPECT_FOR).await;
        assert_eq!(order(&slots, held, &waiting[..2]).await, ["bad loop", "new loop"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_backlog_of_one_module_delays_another_by_one_call() {
        let slots = Slots::new(1);
        let order = Mutex::new(String::new());
        let call = async |module: usize, millis: u64| {
            let _slot = slots.take(module, &work("x", "y")).await;
            *order.lock() += &module.to_string();
            tokio::time::sleep(Duration::from_millis(millis)).await;
        };
        // Time that a module has used alone does not count against it later.
        call(0, 5000).await;
        call(0, 1).await;
        order.lock().clear();
        let calls = [[(0, 25); 3].as_slice(), &[(1, 10); 6]].concat();
        futures_util::future::join_all(calls.into_iter().map(|it| call(it.0, it.1))).await;
        assert_eq!(*order.lock(), "011101101");
    }

    #[tokio::test(start_paused = true)]
    async fn one_slot_is_reserved_for_healthy_batches() {
        let slots = Slots::new(3);
        note(&slots, "bad", "loop", Some(HandlerFaultKind::MemoryLimit));
        spread(&slots, "loop");
        let first = slots.take(0, &work("bad", "loop")).await.unwrap();
        let _second = slots.take(0, &work("new", "loop")).await.unwrap();
        let bad = work("bad", "loop");
        let mut third = Box::pin(slots.take(0, &bad));
        assert!((&mut third).now_or_never().is_none(), "suspects hold two of three slots");
        let healthy = slots.take(0, &work("bad", "read")).await;
        assert!(healthy.is_some());
        drop(first);
        assert!(third.await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_single_entity_that_hangs_makes_no_other_suspect() {
        let slots = Slots::new(2);
        let is_suspect = |entity: &str| {
            slots.is_suspect(0, &EntityId::trusted(entity), &CommandName::trusted("loop"))
        };
        note(&slots, "bad-0", "loop", Some(HandlerFaultKind::TimeLimit));
        assert!(is_suspect("bad-0") && !is_suspect("new"));
        spread(&slots, "loop");
        assert!(is_suspect("bad-3") && is_suspect("new"), "it hangs on several");
        // After many successes, it is suspect only on the entities where it failed.
        for number in 0..=SPREAD_MIN * SUCCESSES_PER_FAILURE {
            note(&slots, &format!("good-{number}"), "loop", None);
        }
        assert!(is_suspect("bad-3") && !is_suspect("new") && !is_suspect("good-1"));
        note(&slots, "bad-3", "loop", None);
        assert!(!is_suspect("bad-3"), "it has succeeded since");
        tokio::time::advance(SUSPECT_FOR).await;
        assert!(
            !is_suspect("bad-0")
                && slots.state.lock().history.commands.is_empty()
                && slots.state.lock().history.failed.is_empty()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn suspect_batches_do_not_starve() {
        let slots = Slots::new(1);
        let held = slots.take(0, &work("x", "y")).await.unwrap();
        note(&slots, "bad", "loop", Some(HandlerFaultKind::Crash));
        let bad = work("bad", "loop");
        let mut waiting = Box::pin(slots.take(0, &bad));
        assert!((&mut waiting).now_or_never().is_none());
        tokio::time::advance(SUSPECT_WAIT_MAX * 2).await;
        let good = work("good", "read");
        let mut healthy = Box::pin(slots.take(0, &good));
        assert!((&mut healthy).now_or_never().is_none());
        drop(held);
        let slot = waiting.now_or_never().flatten();
        assert!(slot.is_some() && healthy.now_or_never().is_none());
    }

    #[tokio::test]
    async fn a_cancelled_waiter_passes_its_slot_to_the_next() {
        let slots = Slots::new(1);
        let held = slots.take(0, &work("x", "y")).await.unwrap();
        let (a, b) = (work("a", "y"), work("b", "y"));
        let mut first = Box::pin(slots.take(0, &a));
        assert!((&mut first).now_or_never().is_none());
        let mut second = Box::pin(slots.take(0, &b));
        assert!((&mut second).now_or_never().is_none());
        drop(first);
        drop(held);
        assert!(second.await.is_some());
        assert_eq!(slots.state.lock().free, 1);
    }
}
