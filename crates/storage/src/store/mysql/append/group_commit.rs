//! Group commit: concurrent appends to several partitions share one INSERT statement.
//!
//! A statement costs the server about as much as several rows, and a commit costs more. So appends
//! take turns. At most [`TURNS`] statements per table are in flight, and no more in all than the
//! pool lets write. While the database is short of CPU time, a table has only one statement in
//! flight. The append that gets the next turn includes all queued appends to the same table. An
//! append never waits for others to arrive.
//!
//! The outcome of an append must not depend on the others in its statement. If a shared statement
//! definitely failed, each append is retried separately and reports that outcome. A row lock that
//! another client holds in one partition delays every append in the statement. A shared statement
//! therefore uses a short lock wait, and the locked partition is written separately for a while,
//! without a turn. Statements are never killed, because they may be committing.

use super::append_all::{self, Outcome, Sending, Support, fence_of};
use super::task_lookup::{TaskLookup, needed_effects};
use super::{cross_shard, guards, tasks};
use crate::store::error::AppendError;
use crate::store::mysql::pool::{LockWait, Pool, Tables};
use crate::store::mysql::statement::{self, FenceCheck, Rows};
use futures_util::future::join_all;
use parking_lot::Mutex;
use quokka_core::tasks::Effects;
use quokka_core::{EntityType, Event, Guards, LogIdentity, Partition};
use quokka_platform::opaque::Opaque;
use quokka_platform::task;
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout;

/// The number of statements in flight for one table. While one waits for the disk, the server
/// executes the next.
const TURNS: usize = 2;
/// The row limit of a shared statement.
const ROWS_MAX: usize = 1000;
/// The size limit of a shared statement. Small statements delay each other less.
const BYTES_MAX: usize = 1 << 20;
/// An append that takes longer than both this time and this multiple of a typical commit is assumed
/// to wait for a lock, and gives up its turn.
const SLOW_AFTER_MIN: Duration = Duration::from_millis(100);
const SLOW_AFTER_COMMITS: u32 = 4;
/// How long a partition that delayed a shared statement is written separately.
const ISOLATED_FOR: Duration = Duration::from_secs(2);

/// A turn of a table, and one of the whole pool.
type Turn = [OwnedSemaphorePermit; 2];

/// Combines appends into shared statements.
pub(crate) struct Combiner(Arc<Opaque<Inner>>);

struct Inner {
    pool: Pool,
    identity: LogIdentity,
    support: Support,
    task_lookup: TaskLookup,
    /// The turns of all tables together.
    turns: Arc<Semaphore>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    queues: HashMap<EntityType, VecDeque<QueuedAppend>>,
    /// The turns of each table, and the sole turn that its statements also need under congestion.
    turns: HashMap<EntityType, [Arc<Semaphore>; 2]>,
    /// The partitions that are written separately, and until when.
    isolated: HashMap<Partition, Instant>,
    /// The moving average of the commit latency.
    usual: Duration,
    /// The sequence number of the last queued append.
    last_number: u64,
}

struct QueuedAppend {
    number: u64,
    append: Append,
    reply: oneshot::Sender<Outcome>,
}

struct Append {
    rows: Rows,
    count: usize,
    /// The fence that the writer knows.
    archive: u64,
    guards: Option<Arc<Guards>>,
    effects: Effects,
    sending: Sending,
}

impl Combiner {
    pub(crate) fn new(pool: Pool, identity: LogIdentity) -> Combiner {
        Combiner(Arc::new(Opaque::new(Inner {
            turns: Arc::new(Semaphore::new(pool.writes_max().max(TURNS))),
            task_lookup: TaskLookup::new(pool.clone()),
            pool,
            identity,
            support: Support::default(),
            state: Mutex::default(),
        })))
    }

    pub(in crate::store::mysql) fn task_lookup(&self) -> &TaskLookup {
        &self.0.task_lookup
    }

    /// Writes the events of several partitions atomically, without sharing a statement.
    pub(crate) async fn append_all(
        &self,
        appends: &[(Partition, Vec<Event>)],
        sending: Sending,
    ) -> Outcome {
        let effects = Effects::of_all(appends).in_database(&self.0.identity);
        let effects = needed_effects(effects, &[self.task_lookup()]).await?;
        let Inner { pool, support, .. } = &**self.0;
        append_all::append_all(pool, support, appends, &effects, sending).await
    }

    /// Writes one append, possibly in a shared statement.
    pub(crate) async fn append(
        &self,
        partition: &Partition,
        events: &[Event],
        sending: Sending,
    ) -> Outcome {
        let (rows, statement_max) =
            (Rows::new(partition, events, statement::NOW), sending.statement_max);
        if rows.len() > statement_max {
            return Err(AppendError::TooLarge);
        }
        let (archive, guards) = (fence_of(events), Guards::of(events).cloned());
        let effects = Effects::of(partition, events).in_database(&self.0.identity);
        let effects = needed_effects(effects, &[self.task_lookup()]).await?;
        let append = Append { rows, count: events.len(), archive, guards, effects, sending };
        if self.0.is_isolated(partition) {
            return self.0.insert(&append).await;
        }
        let (reply, mut outcome) = oneshot::channel();
        let slot = self.0.enqueue(&partition.entity_type, append, reply);
        let mut is_taken = false;
        while !is_taken {
            let turn = tokio::select! {
                biased;
                outcome = &mut outcome => return outcome_of(outcome),
                turn = self.0.turn(&partition.entity_type) => turn,
            };
            let Ok((turn, sole)) = turn else { break };
            let appends = self.0.dequeue(&partition.entity_type, BYTES_MAX.min(statement_max));
            // If earlier appends filled the statement, this one needs another turn, because no
            // later append may arrive to include it.
            is_taken = !slot.is_queued();
            // Spawned so that the other appends continue if this caller is dropped.
            let combiner = self.0.clone();
            task::spawn(async move { holding(sole, combiner.run(appends, turn)).await });
        }
        outcome_of(outcome.await)
    }
}

/// Runs a statement, and holds the sole turn of its table until it seems to wait for a lock.
async fn holding(sole: Option<OwnedSemaphorePermit>, run: impl Future<Output = ()>) {
    let mut run = std::pin::pin!(run);
    if sole.is_none() || timeout(SLOW_AFTER_MIN, &mut run).await.is_err() {
        drop(sole);
        run.await;
    }
}

/// An append's entry in the queue of its table. Dropping it removes the append, so that the rows of
/// a cancelled caller are not written much later.
struct QueueSlot<'c> {
    combiner: &'c Inner,
    entity_type: &'c EntityType,
    number: u64,
}

impl QueueSlot<'_> {
    /// Whether the append is still in the queue.
    fn is_queued(&self) -> bool {
        self.combiner
            .state
            .lock()
            .queues
            .get(self.entity_type)
            .is_some_and(|queue| queue.iter().any(|queued| queued.number == self.number))
    }
}

impl Drop for QueueSlot<'_> {
    fn drop(&mut self) {
        if let Some(queue) = self.combiner.state.lock().queues.get_mut(self.entity_type) {
            queue.retain(|queued| queued.number != self.number);
        }
    }
}

/// The outcome for the caller. It is unknown if the task that sent the rows panicked.
fn outcome_of(outcome: Result<Outcome, oneshot::error::RecvError>) -> Outcome {
    outcome.unwrap_or_else(|_| Err(AppendError::Unknown("the statement was dropped".into())))
}

/// Adjusts the outcome of a retry whose rows an earlier statement may have written. An attempt that
/// failed before reaching the unique keys does not prove that the rows are absent.
fn after_doubt(outcome: Outcome) -> Outcome {
    match outcome {
        Err(AppendError::Unavailable(reason) | AppendError::Interrupted(reason)) => {
            Err(AppendError::Unknown(reason))
        }
        decided => decided,
    }
}

impl Inner {
    /// Under congestion, also returns the sole turn of the table.
    async fn turn(
        &self,
        entity_type: &EntityType,
    ) -> Result<(Turn, Option<OwnedSemaphorePermit>), AcquireError> {
        let new = || [TURNS, 1].map(|count| Arc::new(Semaphore::new(count)));
        let [own, sole] =
            self.state.lock().turns.entry(entity_type.clone()).or_insert_with(new).clone();
        let sole = if self.pool.is_congested() { Some(sole.acquire_owned().await?) } else { None };
        Ok(([own.acquire_owned().await?, self.turns.clone().acquire_owned().await?], sole))
    }

    fn enqueue<'c>(
        &'c self,
        entity_type: &'c EntityType,
        append: Append,
        reply: oneshot::Sender<Outcome>,
    ) -> QueueSlot<'c> {
        let mut state = self.state.lock();
        state.last_number += 1;
        let number = state.last_number;
        let queued = QueuedAppend { number, append, reply };
        state.queues.entry(entity_type.clone()).or_default().push_back(queued);
        QueueSlot { combiner: self, entity_type, number }
    }

    fn is_isolated(&self, partition: &Partition) -> bool {
        let mut state = self.state.lock();
        if state.isolated.is_empty() {
            return false;
        }
        let now = Instant::now();
        state.isolated.retain(|_, until| *until > now);
        state.isolated.contains_key(partition)
    }

    /// Takes the oldest appends from a queue, as many as a shared statement may hold.
    fn dequeue(&self, entity_type: &EntityType, bytes_max: usize) -> Vec<QueuedAppend> {
        let mut state = self.state.lock();
        let Some(queue) = state.queues.get_mut(entity_type) else { return Vec::new() };
        let (mut bytes, mut count) = (0, 0);
        let archive = queue.front().map(|first| first.append.archive);
        // A statement checks all fired tasks before it changes any, so two appends in one statement
        // could both consume the same task.
        let mut tasks = HashSet::new();
        let fits = queue
            .iter()
            .map(|queued| &queued.append)
            .take_while(|next| Some(next.archive) == archive)
            .take_while(|next| {
                let fired = next.effects.fired.iter().map(|firing| &firing.task);
                let own: HashSet<_> = fired.chain(next.effects.changes.keys()).collect();
                own.into_iter().all(|task| tasks.insert(task))
            })
            .take_while(|next| {
                bytes += next.rows.len();
                count += next.count;
                bytes <= bytes_max && count <= ROWS_MAX
            });
        let fits = fits.count().max(1).min(queue.len());
        queue.drain(..fits).collect()
    }

    async fn run(&self, mut appends: Vec<QueuedAppend>, turn: Turn) {
        if appends.len() < 2 {
            let Some(append) = appends.pop() else { return };
            return self.send_single(append, Some(turn), false).await;
        }
        // Use the same order on all nodes, so that statements on the same partitions do not
        // deadlock.
        appends.sort_unstable_by_key(|queued| queued.append.rows.partition().shard);
        let shared: Vec<&Append> = appends.iter().map(|queued| &queued.append).collect();
        let outcome = self.send(&shared, LockWait::Short).await;
        drop(turn);
        // vtgate or a proxy may have sent the statement twice, so it may conflict with itself.
        let may_have_landed =
            matches!(outcome, Err(AppendError::PositionTaken | AppendError::KeyTaken));
        match outcome {
            Err(
                AppendError::PositionTaken
                | AppendError::KeyTaken
                | AppendError::Interrupted(_)
                | AppendError::TooLarge
                | AppendError::Refused(_),
            ) => {
                let alone = |append| self.send_single(append, None, may_have_landed);
                join_all(appends.into_iter().map(alone)).await;
            }
            outcome => {
                for append in appends {
                    let _ = append.reply.send(outcome.clone());
                }
            }
        }
    }

    /// Writes one append in its own statement. If that is slow, releases the turn.
    async fn send_single(&self, append: QueuedAppend, turn: Option<Turn>, may_have_landed: bool) {
        let QueuedAppend { append, reply, .. } = append;
        let slow_after = SLOW_AFTER_MIN.max(self.state.lock().usual * SLOW_AFTER_COMMITS);
        let is_slow = async {
            tokio::time::sleep(slow_after).await;
            self.isolate(append.rows.partition());
            drop(turn);
            std::future::pending().await
        };
        let outcome = tokio::select! {
            outcome = self.insert(&append) => outcome,
            never = is_slow => never,
        };
        if !matches!(outcome, Ok(_) | Err(AppendError::Outdated)) {
            // It would make the next shared statement fail as well.
            self.isolate(append.rows.partition());
        }
        let _ = reply.send(if may_have_landed { after_doubt(outcome) } else { outcome });
    }

    fn isolate(&self, partition: &Partition) {
        self.state.lock().isolated.insert(partition.clone(), Instant::now() + ISOLATED_FOR);
    }

    async fn insert(&self, append: &Append) -> Outcome {
        self.send(&[append], LockWait::Long).await
    }

    async fn send(&self, appends: &[&Append], lock_wait: LockWait) -> Outcome {
        let rows: Vec<&Rows> = appends.iter().map(|append| &append.rows).collect();
        let (entity_type, first) = (&rows[0].partition().entity_type, appends[0]);
        let fence = FenceCheck::at(self.pool.shard(), first.archive);
        let is_timed = self.pool.shard().is_none() && appends.iter().any(|it| it.sending.is_timed);
        let sending = Sending { is_timed, ..first.sending };
        let insert = match is_timed {
            true => statement::insert_timed(entity_type, &rows, statement::NOW, fence),
            false => statement::insert(entity_type, &rows, statement::NOW, Some(fence)),
        };
        let guards: Vec<&Guards> =
            appends.iter().filter_map(|append| append.guards.as_deref()).collect();
        let effects: Vec<&Effects> =
            appends.iter().map(|append| &append.effects).filter(|one| !one.is_empty()).collect();
        let tasks = tasks::statements(&effects, |_| true);
        let tables = Tables::from([entity_type]);
        let sent = Instant::now();
        let outcome = if let Some(shard) = self.pool.shard() {
            let statements = (insert, tasks);
            cross_shard::send_one(
                &self.pool,
                shard,
                &tables,
                statements,
                &guards,
                sending.statement_max,
            )
            .await
            .map(|()| None)
        } else {
            let mut statements = vec![insert];
            statements.extend(guards::statements(&guards));
            statements.extend(tasks);
            append_all::send(&self.pool, &self.support, &tables, &statements, sending, lock_wait)
                .await
        };
        if outcome.is_ok() {
            let mut state = self.state.lock();
            // Cap the sample, because an append that waited for a lock is not representative.
            let took = sent.elapsed().min(SLOW_AFTER_MIN.max(state.usual * SLOW_AFTER_COMMITS));
            state.usual = if state.usual.is_zero() { took } else { (state.usual * 7 + took) / 8 };
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::mysql::address::Address;
    use futures_util::FutureExt;

    fn unconnected() -> Combiner {
        let address = Address::parse("mysql://root@127.0.0.1:1/none").unwrap();
        Combiner::new(
            Pool::new(address, 8, Duration::from_secs(1), Duration::from_secs(2)),
            LogIdentity::new([0; 32]),
        )
    }

    #[tokio::test]
    async fn each_table_has_its_own_turns_within_the_pool() {
        let combiner = unconnected();
        let turn = |table: &str| combiner.0.turn(&EntityType::trusted(table)).now_or_never();
        let mut turns = Vec::from_iter(["a", "a", "a", "b", "c", "d", "e", "f"].map(turn));
        let are_taken = Vec::from_iter(turns.iter().map(Option::is_some));
        assert_eq!(are_taken, [true, true, false, true, true, true, true, false]);
        turns.remove(0);
        assert!(turn("f").is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn under_congestion_a_table_has_one_statement_in_flight_unless_that_is_stuck() {
        let (combiner, table) = (unconnected(), EntityType::trusted("a"));
        let note = |millis| combiner.0.pool.note_validation(Duration::from_millis(millis), 1);
        std::iter::once(1).chain([10; 20]).for_each(note);
        let (_turn, sole) = combiner.0.turn(&table).await.unwrap();
        task::spawn(holding(sole, std::future::pending()));
        let began = tokio::time::Instant::now();
        assert!(timeout(SLOW_AFTER_MIN * 2, combiner.0.turn(&table)).await.is_ok());
        assert_eq!(began.elapsed(), SLOW_AFTER_MIN);
    }

    #[test]
    fn only_the_keys_decide_about_rows_that_may_have_committed() {
        for not_reached in [AppendError::Unavailable, AppendError::Interrupted] {
            let outcome = after_doubt(Err(not_reached("away".into())));
            assert!(matches!(outcome, Err(AppendError::Unknown(_))), "{outcome:?}");
        }
        assert!(after_doubt(Ok(None)).is_ok());
        assert!(matches!(after_doubt(Err(AppendError::KeyTaken)), Err(AppendError::KeyTaken)));
    }
}
