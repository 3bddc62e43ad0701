//! Concurrent reads of a few entities share one SELECT statement.
//!
//! A statement costs far more than one more row in it. So small reads take one of a few turns,
//! and those that find none form one group per table, which waits for the next turn. A read never
//! waits for others to arrive. A group is closed before its statement is sent, so each read sees
//! everything that was committed before it began.
//!
//! The turns are not a limit: each table may send one group at a time that has waited too long for
//! a turn or is large enough, and a read that does not fit in its group is sent separately. More
//! such groups would only queue for connections, where no further reads can join them.
//!
//! While the database is short of CPU time, all small reads are grouped, and the groups of a table
//! take turns with those of every other kind of read.
//!
//! The result of a read must not depend on the others in its group. If a shared statement returns
//! too much or finds invalid data, each read is repeated separately.

use super::error::StoreError;
use parking_lot::Mutex;
use quokka_core::{EntityId, EntityType};
use quokka_platform::task;
use std::borrow::Borrow;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, timeout};

/// How long a group waits for a turn before it is sent without one, so that slow statements delay
/// no others for long.
const TURN_WAIT_MAX: Duration = Duration::from_millis(20);
/// How much longer it waits if another group of its table is in flight without a turn.
const TABLE_WAIT_MAX: Duration = Duration::from_millis(500);
/// The maximum number of entities of a read that may share a statement, and of a group.
const SMALL_MAX: usize = 16;
const GROUP_MAX: usize = 256;
/// A group of this size costs more than its statement. If it waited for more, all clients could end
/// up in one group, and the database and the node would never work at the same time.
const GROUP_ENOUGH: usize = 24;
/// The size limit of a shared result.
const BYTES_MAX: usize = 1 << 20;
/// How long a table is read separately after a shared statement has failed because of its data.
const SEPARATE_FOR: Duration = Duration::from_secs(10);

/// The rows that were found, by entity.
pub(crate) type ByEntity<T> = HashMap<EntityId, T>;

/// A read of one row per entity.
pub(crate) trait ReadRows: Clone + Send + Sync + 'static {
    /// Names an entity.
    type Wanted: Borrow<EntityId> + Clone + Send + Sync + 'static;
    type Row: Clone + Send + Sync + 'static;
    /// The number of small reads in flight at which further ones are grouped.
    const TURNS: usize = 2;

    /// See [`super::EventStore::sole_read_turn`].
    fn sole_turn(&self, entity_type: &EntityType) -> Option<Arc<Semaphore>>;

    /// Fails with [`StoreError::TooLarge`] if there are several entities and their rows exceed
    /// `bytes_max`.
    fn read(
        &self,
        entity_type: &EntityType,
        ids: &[Self::Wanted],
        bytes_max: usize,
    ) -> impl Future<Output = Result<ByEntity<Self::Row>, StoreError>> + Send;
}

/// Combines the small reads of `R`.
#[derive(Clone)]
pub(crate) struct SharedReads<R: ReadRows> {
    rows: R,
    turns: Arc<Semaphore>,
    tables: Arc<Mutex<HashMap<EntityType, Table<R>>>>,
}

struct Table<R: ReadRows> {
    /// The group that waits for a turn.
    ids: Vec<R::Wanted>,
    replies: Vec<Reply<R::Row>>,
    /// Dropped when the group is large enough.
    is_small: Option<oneshot::Sender<()>>,
    separate_until: Instant,
    /// Held by a group that is in flight without a turn.
    extra_turn: Arc<Semaphore>,
}

type Reply<T> = oneshot::Sender<Result<Arc<ByEntity<T>>, StoreError>>;
type Receiver<T> = oneshot::Receiver<Result<Arc<ByEntity<T>>, StoreError>>;

impl<R: ReadRows> SharedReads<R> {
    pub(crate) fn new(rows: R) -> SharedReads<R> {
        SharedReads { rows, turns: Arc::new(Semaphore::new(R::TURNS)), tables: Arc::default() }
    }

    /// Returns the row of each id, in the order given.
    pub(crate) async fn read(
        &self,
        entity_type: &EntityType,
        ids: &[R::Wanted],
        bytes_max: usize,
    ) -> Result<Vec<Option<R::Row>>, StoreError> {
        let in_order = |found: &ByEntity<R::Row>| {
            ids.iter().map(|id| found.get::<EntityId>(id.borrow()).cloned()).collect()
        };
        let is_small = ids.len() <= SMALL_MAX && bytes_max >= BYTES_MAX;
        let may_go = is_small && self.rows.sole_turn(entity_type).is_none();
        let turn = may_go.then(|| self.turns.try_acquire().ok()).flatten();
        if is_small
            && turn.is_none()
            && let Some(shared) = self.join(entity_type, ids)
            && let Ok(found) = shared.await
        {
            return Ok(in_order(&*found?));
        }
        Ok(in_order(&self.rows.read(entity_type, ids, bytes_max).await?))
    }

    /// Adds ids to the waiting group of their table. The read must be made separately if this
    /// returns `None`, or if the sender is dropped.
    fn join(&self, entity_type: &EntityType, ids: &[R::Wanted]) -> Option<Receiver<R::Row>> {
        let (mut tables, now) = (self.tables.lock(), Instant::now());
        let table = tables.entry(entity_type.clone()).or_insert_with(|| Table {
            ids: Vec::new(),
            replies: Vec::new(),
            is_small: None,
            separate_until: now,
            extra_turn: Arc::new(Semaphore::new(1)),
        });
        if now < table.separate_until || table.ids.len() + ids.len() > GROUP_MAX {
            return None;
        }
        if table.replies.is_empty() {
            let ((is_small, enough), extra_turn) = (oneshot::channel(), table.extra_turn.clone());
            table.is_small = Some(is_small);
            // Spawned, so that the other reads continue if this caller is dropped.
            task::spawn(self.clone().read_group(entity_type.clone(), enough, extra_turn));
        }
        let (reply, found) = oneshot::channel();
        table.ids.extend_from_slice(ids);
        table.replies.push(reply);
        table.is_small.take_if(|_| table.ids.len() >= GROUP_ENOUGH);
        Some(found)
    }

    async fn read_group(
        self,
        entity_type: EntityType,
        enough: oneshot::Receiver<()>,
        extra_turn: Arc<Semaphore>,
    ) {
        let without_turn = async {
            let _ = timeout(TURN_WAIT_MAX, enough).await;
            timeout(TABLE_WAIT_MAX, extra_turn.acquire()).await.ok()
        };
        let with_turn = async {
            let Some(sole) = self.rows.sole_turn(&entity_type) else {
                return (None, Some(self.turns.acquire().await));
            };
            let turns = (Some(sole.acquire_owned().await), Some(self.turns.acquire().await));
            // Requests that have arrived but are not parsed yet can still join.
            tokio::task::yield_now().await;
            turns
        };
        let _turns = tokio::select! {
            biased;
            turns = with_turn => turns,
            turn = without_turn => (None, turn),
        };
        let close = |table: &mut Table<R>| {
            (std::mem::take(&mut table.ids), std::mem::take(&mut table.replies))
        };
        let Some((ids, replies)) = self.tables.lock().get_mut(&entity_type).map(close) else {
            return;
        };
        if replies.iter().all(Reply::is_closed) {
            return;
        }
        match self.rows.read(&entity_type, &ids, BYTES_MAX).await.map(Arc::new) {
            Err(StoreError::TooLarge | StoreError::Corrupt(_)) => {
                if let Some(table) = self.tables.lock().get_mut(&entity_type) {
                    table.separate_until = Instant::now() + SEPARATE_FOR;
                }
            }
            found => replies.into_iter().for_each(|reply| drop(reply.send(found.clone()))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use tokio::time::sleep;

    const TURNS: usize = Numbered::TURNS;
    const STATEMENT: Duration = Duration::from_millis(2);

    /// The row of an entity is the number of the statement that read it. Some ids misbehave.
    #[derive(Clone, Default)]
    struct Numbered(Arc<Mutex<usize>>, Option<Arc<Semaphore>>);

    impl ReadRows for Numbered {
        type Wanted = EntityId;
        type Row = usize;

        fn sole_turn(&self, _: &EntityType) -> Option<Arc<Semaphore>> {
            self.1.clone()
        }

        async fn read(
            &self,
            _: &EntityType,
            ids: &[EntityId],
            _: usize,
        ) -> Result<ByEntity<usize>, StoreError> {
            let number = {
                let mut statements = self.0.lock();
                *statements += 1;
                *statements
            };
            let has = |name: &str| ids.iter().any(|id| id.as_str() == name);
            sleep(if has("slow") { STATEMENT * 1000 } else { STATEMENT }).await;
            if has("corrupt") {
                return Err(StoreError::Corrupt(String::new()));
            } else if has("down") {
                return Err(StoreError::Unavailable(String::new()));
            } else if has("large") && ids.len() > 1 {
                return Err(StoreError::TooLarge);
            }
            let existing = ids.iter().filter(|id| id.as_str() != "missing");
            Ok(existing.map(|id| (id.clone(), number)).collect())
        }
    }

    type Results = Vec<Result<Option<usize>, StoreError>>;

    /// Reads each id concurrently.
    async fn read_each(reads: &SharedReads<Numbered>, ids: &[&str]) -> Results {
        let table = EntityType::new("account").unwrap();
        let read = async |id: &&str| {
            Ok(reads.read(&table, &[EntityId::trusted(id)], usize::MAX).await?[0])
        };
        join_all(ids.iter().map(read)).await
    }

    fn rows(results: Results) -> Vec<Option<usize>> {
        results.into_iter().map(Result::unwrap).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_reads_share_a_statement() {
        let reads = SharedReads::new(Numbered::default());
        let found = rows(read_each(&reads, &["a", "b", "c", "missing", "c", "a"]).await);
        assert_eq!(found, [Some(1), Some(2), Some(3), None, Some(3), Some(3)]);
    }

    #[tokio::test(start_paused = true)]
    async fn under_congestion_two_kinds_of_reads_send_one_statement_at_a_time() {
        let (kind, began) =
            (Numbered(Arc::default(), Some(Semaphore::new(1).into())), Instant::now());
        let [one, other] = [kind.clone(), kind].map(SharedReads::new);
        let found = tokio::join!(read_each(&one, &["a", "b", "c"]), read_each(&other, &["a", "b"]));
        assert_eq!((rows(found.0), rows(found.1)), (vec![Some(1); 3], vec![Some(2); 2]));
        assert_eq!(began.elapsed(), STATEMENT * 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_never_gets_the_result_of_a_statement_sent_before_it_began() {
        let reads = SharedReads::new(Numbered::default());
        let read_after = async |step: u32| {
            sleep(STATEMENT * (step / 4) / 2).await;
            let sent_before = *reads.rows.0.lock();
            assert!(rows(read_each(&reads, &["a"]).await)[0].unwrap() > sent_before);
        };
        join_all((0..100).map(read_after)).await;
        assert!(*reads.rows.0.lock() < 50);
    }

    #[tokio::test(start_paused = true)]
    async fn bad_data_of_one_entity_fails_no_other_read() {
        for bad in ["corrupt", "large"] {
            let reads = SharedReads::new(Numbered::default());
            for statements in [5, 9] {
                let found = read_each(&reads, &["a", "b", "c", bad]).await;
                assert!(matches!(found[2], Ok(Some(_))));
                assert_eq!(found[3].is_ok(), bad == "large");
                // The second round tries no shared statement.
                assert_eq!(*reads.rows.0.lock(), statements);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_outage_is_reported_without_a_second_attempt() {
        let reads = SharedReads::new(Numbered::default());
        let found = read_each(&reads, &["a", "b", "c", "down"]).await;
        assert!(found[2..].iter().all(|read| matches!(read, Err(StoreError::Unavailable(_)))));
        assert_eq!(*reads.rows.0.lock(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_statements_and_dropped_callers_delay_no_other_read_for_long() {
        let (reads, began) = (SharedReads::new(Numbered::default()), Instant::now());
        let dropped = timeout(STATEMENT, read_each(&reads, &["a"]));
        let other = async { (rows(read_each(&reads, &["b"]).await), began.elapsed()) };
        let (_, _, (found, took)) =
            tokio::join!(read_each(&reads, &["slow", "slow"]), dropped, other);
        assert_eq!((found, took), (vec![Some(3)], TURN_WAIT_MAX + STATEMENT));
    }

    #[tokio::test(start_paused = true)]
    async fn reads_share_few_statements_while_all_are_slow() {
        let reads = SharedReads::new(Numbered::default());
        let read_after = async |step: u32| {
            sleep(TURN_WAIT_MAX * step).await;
            let began = Instant::now();
            read_each(&reads, &["slow"]).await;
            assert!(began.elapsed() <= TURN_WAIT_MAX + TABLE_WAIT_MAX + STATEMENT * 1000);
        };
        join_all((0..20).map(read_after)).await;
        assert_eq!(*reads.rows.0.lock(), TURNS + 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_group_without_callers_is_not_sent() {
        let reads = SharedReads::new(Numbered::default());
        let dropped = timeout(STATEMENT, read_each(&reads, &["a"]));
        let (_, dropped) = tokio::join!(read_each(&reads, &["slow", "slow"]), dropped);
        assert!(dropped.is_err());
        assert_eq!(*reads.rows.0.lock(), TURNS);
    }

    #[tokio::test(start_paused = true)]
    async fn a_group_that_is_large_enough_waits_for_no_turn() {
        for (count, statements) in [(GROUP_ENOUGH - 1, 2), (GROUP_ENOUGH, 1)] {
            let (reads, began) = (SharedReads::new(Numbered::default()), Instant::now());
            read_each(&reads, &vec!["a"; TURNS + count]).await;
            assert_eq!(began.elapsed(), STATEMENT * statements);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_group_is_bounded() {
        let reads = SharedReads::new(Numbered::default());
        read_each(&reads, &["a"; TURNS + GROUP_MAX + 2]).await;
        assert_eq!(*reads.rows.0.lock(), TURNS + 1 + 2);
    }
}
