//! The store for one MySQL or MariaDB server.

use super::address::Address;
use super::append::append_all::Sending;
use super::append::group_commit::Combiner;
use super::averages::Averages;
use super::barrier::Barrier;
use super::event_tables;
use super::failures::{read_error, setup_error};
use super::findings::{clock_offset, findings};
use super::listing::Scan;
use super::newest::{self, CHUNK, Newest, rows_within, sorted_unique};
use super::open;
use super::pool::{Abort, Failure, Pool};
use super::requirements;
use super::requirements::{INCARNATION, IS_READ_ONLY, Responder};
use super::rows::Cells;
use super::select;
use super::statement;
use super::statement::{ReadMode, Statement};
use crate::store::error::{
    AppendError, OpenError, StoreError, mysql_is_interrupted, mysql_is_killed,
};
use crate::store::migrations;
use crate::store::shared_reads::SharedReads;
use crate::store::{
    Alteration, Cells as TextCells, Content, Dialect, End, EventStore, FIRST_READ, Findings, Heads,
    KeptState, Listing, LogNow, Selected, ServerPin, Snapshot, Sql, SqlStore, StateChain, Store,
    Timing, WithChain, next_read,
};
use async_trait::async_trait;
use mysql_async::Row;
use quokka_core::tasks::Firing;
use quokka_core::{
    CommandId, EntityId, EntityType, Event, EventPosition, Head, LogIdentity, Partition,
    ShardCount, ShardId, StoredEvent, Version,
};
use rand::seq::IndexedRandom;
use std::collections::{HashMap, HashSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum number of partitions in a statement for their ends.
const HEADS_CHUNK: usize = 2048;
/// The same for their heads. Only the heads of one statement are a cut of the log.
const CUT_MAX: usize = 1 << 16;
/// The size limit of an append, even if the server allows more.
const APPEND_BYTES_MAX: usize = 8 << 20;
/// The timeout of the write in the readiness probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(700);
/// The protocol overhead that counts towards the server's packet limit.
const PACKET_OVERHEAD: usize = 1024;

/// Checks a URL, as far as that is possible without a server.
pub(crate) fn check_url(url: &str) -> Result<(), OpenError> {
    Address::parse(url).map(|_| ())
}

/// A store on a MySQL or MariaDB server, or the part of one that is on a database shard of Vitess.
pub(super) struct MysqlStore {
    pub(super) pool: Pool,
    shards: ShardCount,
    /// The shards whose events are on this server.
    held: Vec<ShardId>,
    identity: LogIdentity,
    barrier: Barrier,
    pub(super) combiner: Combiner,
    newest: SharedReads<Newest>,
    /// The length of the histories that listings have passed.
    rows_per_id: Averages,
}

impl MysqlStore {
    pub(super) fn on(pool: Pool, identity: LogIdentity, shards: ShardCount) -> MysqlStore {
        let is_here = |shard: &ShardId| pool.shard().is_none_or(|here| here.holds(*shard));
        let held: Vec<ShardId> = (0..shards.get()).map(ShardId).filter(is_here).collect();
        // On Vitess, the row of a slot is stored with the shard of the same number.
        let slot = held.choose(&mut rand::rng()).filter(|_| pool.shard().is_some());
        let barrier = slot.map_or_else(Barrier::new, |slot| Barrier::at(slot.0));
        let combiner = Combiner::new(pool.clone(), identity.clone());
        let newest = SharedReads::new(Newest::new(pool.clone()));
        let rows_per_id = Averages::default();
        MysqlStore { combiner, newest, rows_per_id, pool, shards, held, identity, barrier }
    }

    /// The mode of the reads that decide the outcome of a bundle.
    fn read_mode(&self) -> ReadMode {
        match self.pool.shard() {
            Some(shard) if !shard.is_alone() => ReadMode::AfterCommits,
            Some(_) | None => ReadMode::AtOnce,
        }
    }

    async fn rows(&self, statement: Statement) -> Result<Vec<Row>, StoreError> {
        self.pool.query(statement.as_bytes()).await.map_err(read_error)
    }

    async fn share_of(&self, table: &EntityType) -> Result<OwnedSemaphorePermit, StoreError> {
        self.pool.share_of(table).await.map_err(read_error)
    }

    /// Reads events in order, each statement resuming after the previous one. Their size is
    /// unknown, so the first statement requests few, and each later one as many as should fit.
    async fn in_order(
        &self,
        statement: impl Fn(u64, usize) -> Statement + Send + Sync,
        position: fn(&Event) -> u64,
        after: u64,
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<StoredEvent>, StoreError> {
        let (mut read, mut bytes, mut wanted) = (Vec::<StoredEvent>::new(), 0, FIRST_READ);
        while read.len() < limit && bytes < bytes_max {
            wanted = wanted.min(limit - read.len());
            let after = read.last().map_or(after, |last| position(&last.event));
            let (rows, _) = self
                .pool
                .query_up_to(statement(after, wanted).as_bytes(), bytes_max - bytes)
                .await
                .map_err(read_error)?;
            let is_last = rows.len() < wanted;
            for row in rows {
                if bytes < bytes_max {
                    let stored = Cells::new(row).event()?;
                    bytes += stored.event.weight();
                    read.push(stored);
                }
            }
            if is_last {
                break;
            }
            wanted = next_read(wanted, read.len(), bytes, bytes_max);
        }
        Ok(read)
    }

    /// The fallback applies only to a database shard, which may be used before its settings are
    /// known.
    fn max_allowed_packet(&self) -> usize {
        self.pool
            .server()
            .map_or(requirements::VITESS_PACKET_MAX, |server| server.max_allowed_packet())
    }

    fn sending(&self, timing: Timing) -> Sending {
        Sending { statement_max: self.statement_max(), is_timed: timing == Timing::Timed }
    }

    /// The size limit of an INSERT, in bytes. The factor allows for escaping, which may double the
    /// data.
    pub(super) fn statement_max(&self) -> usize {
        self.max_allowed_packet().min(2 * APPEND_BYTES_MAX).saturating_sub(PACKET_OVERHEAD)
    }
}

#[async_trait]
impl EventStore for MysqlStore {
    fn identity(&self) -> &LogIdentity {
        &self.identity
    }

    fn shards(&self) -> ShardCount {
        self.shards
    }

    /// Some proxies replay a statement whose connection broke.
    fn may_repeat_appends(&self) -> bool {
        true
    }

    fn append_bytes_max(&self) -> usize {
        APPEND_BYTES_MAX.min(self.max_allowed_packet() / 2)
    }

    async fn create_type(&self, entity_type: &EntityType) -> Result<(), StoreError> {
        event_tables::create(&self.pool, entity_type).await?;
        migrations::migrate_type(self, entity_type).await
    }

    async fn complete_tables(&self) -> Result<Vec<EntityType>, StoreError> {
        event_tables::complete(&self.pool).await
    }

    async fn tables(&self) -> Result<Vec<EntityType>, StoreError> {
        event_tables::all(&self.pool).await
    }

    async fn head(&self, partition: &Partition) -> Result<u64, StoreError> {
        let _share = self.share_of(&partition.entity_type).await?;
        let rows = self.rows(statement::head(partition, self.read_mode())).await?;
        let row = rows.into_iter().next().ok_or_else(|| StoreError::unreadable("event_id"))?;
        Cells::new(row).number("event_id")
    }

    async fn append(
        &self,
        partition: &Partition,
        events: &[Event],
        timing: Timing,
    ) -> Result<Option<i64>, AppendError> {
        self.combiner.append(partition, events, self.sending(timing)).await
    }

    async fn append_all(
        &self,
        appends: &[(Partition, Vec<Event>)],
        timing: Timing,
    ) -> Result<Option<i64>, AppendError> {
        self.combiner.append_all(appends, self.sending(timing)).await
    }

    async fn are_pending(&self, firings: &[Firing]) -> Result<Vec<bool>, StoreError> {
        crate::store::tasks::are_pending(self, firings).await
    }

    async fn newest(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
        bytes_max: usize,
    ) -> Result<Vec<Option<WithChain>>, StoreError> {
        self.newest.read(entity_type, ids, bytes_max).await
    }

    async fn newest_places(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
    ) -> Result<Vec<Option<EventPosition>>, StoreError> {
        let _share = self.share_of(entity_type).await?;
        let mut found = HashMap::with_capacity(ids.len());
        for chunk in sorted_unique(ids).chunks(CHUNK) {
            for row in
                self.rows(statement::newest_positions(entity_type, chunk, self.read_mode())).await?
            {
                let mut cells = Cells::new(row);
                found.insert(cells.entity_id()?, cells.position()?);
            }
        }
        Ok(ids.iter().map(|id| found.get(id).copied()).collect())
    }

    async fn newest_since(
        &self,
        entity_type: &EntityType,
        versions: &[(EntityId, Version)],
    ) -> Result<Vec<Option<(Head, i64)>>, StoreError> {
        let _share = self.share_of(entity_type).await?;
        newest::since(&self.pool, entity_type, versions).await
    }

    fn sole_read_turn(&self, entity_type: &EntityType) -> Option<Arc<Semaphore>> {
        self.pool.sole_read_turn(entity_type)
    }

    async fn have_begun(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
    ) -> Result<Vec<bool>, StoreError> {
        let _share = self.share_of(entity_type).await?;
        let mut found = HashSet::with_capacity(ids.len());
        for chunk in sorted_unique(ids).chunks(CHUNK) {
            for row in self.rows(statement::have_begun(entity_type, chunk)).await? {
                found.insert(Cells::new(row).entity_id()?);
            }
        }
        Ok(ids.iter().map(|id| found.contains(id)).collect())
    }

    async fn places(
        &self,
        entity_type: &EntityType,
        id: &EntityId,
        versions: &[Version],
    ) -> Result<Vec<EventPosition>, StoreError> {
        let _share = self.share_of(entity_type).await?;
        if versions.is_empty() {
            return Ok(Vec::new());
        }
        self.rows(statement::positions(entity_type, id, versions))
            .await?
            .into_iter()
            .map(|row| Cells::new(row).position())
            .collect()
    }

    async fn find(
        &self,
        entity_type: &EntityType,
        commands: &[(EntityId, CommandId)],
        bytes_max: usize,
    ) -> Result<Vec<Option<StoredEvent>>, StoreError> {
        let _share = self.share_of(entity_type).await?;
        let (mut found, mut bytes_left) = (HashMap::with_capacity(commands.len()), bytes_max);
        for chunk in commands.chunks(CHUNK) {
            let statement = statement::find(entity_type, chunk, self.read_mode());
            for row in rows_within(&self.pool, statement, commands.len(), bytes_left).await? {
                let stored = Cells::new(row).event()?;
                bytes_left = bytes_left.saturating_sub(stored.event.weight());
                found.insert(
                    (stored.event.entity_id.clone(), stored.event.command_id.clone()),
                    stored,
                );
            }
        }
        Ok(commands.iter().map(|command| found.get(command).cloned()).collect())
    }

    async fn versions(
        &self,
        entity_type: &EntityType,
        id: &EntityId,
        after: Version,
        limit: usize,
        bytes_max: usize,
        content: Content,
    ) -> Result<Vec<StoredEvent>, StoreError> {
        let _share = self.share_of(entity_type).await?;
        let statement = |after, limit| statement::versions(entity_type, id, after, limit, content);
        self.in_order(statement, |event| event.version, after, limit, bytes_max).await
    }

    async fn states(
        &self,
        entity_type: &EntityType,
        wanted: &[(EntityId, RangeInclusive<Version>)],
        bytes_max: usize,
    ) -> Result<Vec<Vec<KeptState>>, StoreError> {
        let _share = self.share_of(entity_type).await?;
        let mut found: HashMap<EntityId, Vec<KeptState>> = HashMap::with_capacity(wanted.len());
        let mut bytes_left = bytes_max;
        for chunk in wanted.chunks(CHUNK) {
            let statement = statement::states(entity_type, chunk);
            for row in rows_within(&self.pool, statement, wanted.len(), bytes_left).await? {
                let mut cells = Cells::new(row);
                let (id, kept) = (cells.entity_id()?, cells.state()?);
                bytes_left = bytes_left.saturating_sub(kept.bytes());
                found.entry(id).or_default().push(kept);
            }
        }
        let in_order = |(id, _): &(EntityId, _)| {
            let mut kept = found.remove(id).unwrap_or_default();
            kept.sort_unstable_by_key(|kept| kept.version);
            kept
        };
        Ok(wanted.iter().map(in_order).collect())
    }

    async fn list(
        &self,
        entity_type: &EntityType,
        after: Option<&EntityId>,
        limit: usize,
        bytes_max: usize,
    ) -> Result<(Listing, Vec<StateChain>), StoreError> {
        let _share = self.share_of(entity_type).await?;
        Scan::new((&self.pool, &self.rows_per_id), entity_type, after, bytes_max).page(limit).await
    }

    async fn heads(&self, entity_types: &[EntityType]) -> Result<Heads, StoreError> {
        let partition =
            |entity_type: &EntityType, shard| Partition { entity_type: entity_type.clone(), shard };
        let partitions: Vec<Partition> = entity_types
            .iter()
            .flat_map(|name| self.held.iter().map(|shard| partition(name, *shard)))
            .collect();
        let mut heads = Heads::default();
        for partitions in partitions.chunks(CUT_MAX) {
            for row in self.rows(statement::heads(partitions)).await? {
                let mut cells = Cells::new(row);
                let position: usize = cells.number("place")?;
                if let Some(partition) = partitions.get(position) {
                    let head: u64 = cells.number("event_id")?;
                    heads.partitions.extend((head > 0).then(|| (partition.clone(), head)));
                    continue;
                }
                let log = LogNow {
                    erased: cells.number("erased")?,
                    restored: cells.number("restored")?,
                    edition: cells.number("edition")?,
                };
                let incarnation = cells.number("incarnation")?;
                let is_read_only = cells.number::<u64>("read_only")? != 0;
                let responder = Responder { incarnation, is_read_only };
                self.pool.observe(responder).await.map_err(read_error)?;
                heads.log = Some(log);
            }
        }
        Ok(heads)
    }

    async fn ends(&self, wanted: &[(Partition, u64)]) -> Result<(Vec<End>, LogNow), StoreError> {
        // Each worker reads the end of its own partition.
        let _share = match wanted {
            [(partition, _)] => Some(self.share_of(&partition.entity_type).await?),
            _ => None,
        };
        let (mut ends, mut log) = (vec![End::default(); wanted.len()], LogNow::default());
        // Run at least one statement, to read the state of the log.
        for (number, wanted) in
            wanted.chunks(HEADS_CHUNK).chain(wanted.is_empty().then_some(wanted)).enumerate()
        {
            for row in self.rows(statement::ends(wanted)).await? {
                let mut cells = Cells::new(row);
                let Some(position) = cells.text_or_null("place")? else {
                    log.erased = cells.number("erased")?;
                    cells.text_or_null("nothing")?;
                    log.restored = cells.number("restored")?;
                    log.edition = cells.number::<i64>("edition")?.cast_unsigned();
                    continue;
                };
                let position: usize =
                    position.parse().map_err(|_| StoreError::unreadable("place"))?;
                if position == wanted.len() {
                    let incarnation = cells.number("incarnation")?;
                    cells.text_or_null("nothing")?;
                    let is_read_only = requirements::is_on(&cells.text("read_only")?);
                    self.pool
                        .observe(Responder { incarnation, is_read_only })
                        .await
                        .map_err(read_error)?;
                    continue;
                }
                let (head, known) = (cells.head()?, wanted[position].1);
                let end = &mut ends[number * HEADS_CHUNK + position];
                if head.event_id == known {
                    end.known = Some(head.clone());
                }
                if end.newest.as_ref().is_none_or(|newest| newest.event_id < head.event_id) {
                    end.newest = Some(head);
                }
            }
        }
        Ok((ends, log))
    }

    async fn raise_restored(&self, expected: u64, next: u64) -> Result<u64, StoreError> {
        self.rows(statement::raise_restored(expected, next)).await?;
        Ok(self.ends(&[]).await?.1.restored)
    }

    async fn read(
        &self,
        partition: &Partition,
        after: u64,
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<StoredEvent>, StoreError> {
        let _share = self.share_of(&partition.entity_type).await?;
        self.in_order(
            |after, limit| statement::read(partition, after, limit),
            |event| event.event_id,
            after,
            limit,
            bytes_max,
        )
        .await
    }

    async fn read_ranges(
        &self,
        entity_type: &EntityType,
        ranges: &[(ShardId, RangeInclusive<u64>)],
        bytes_max: usize,
    ) -> Result<Vec<(ShardId, StoredEvent)>, StoreError> {
        let _share = self.share_of(entity_type).await?;
        let statement = statement::read_ranges(entity_type, ranges);
        let read = self.pool.query_up_to(statement.as_bytes(), bytes_max).await;
        let event = |mut cells: Cells| Ok((ShardId(cells.number("shard")?), cells.event()?));
        read.map_err(read_error)?.0.into_iter().map(Cells::new).map(event).collect()
    }

    fn connections_lost(&self) -> u64 {
        self.pool.losses()
    }

    async fn barrier(&self) -> Result<(), StoreError> {
        let is_needless = || self.pool.server().is_some_and(|one| one.shows_only_durable_rows());
        if is_needless() {
            let refresh = self.pool.repeating(Duration::MAX, || self.pool.refresh_server());
            refresh.await.map_err(read_error)?;
        }
        if is_needless() {
            return Ok(());
        }
        // On Vitess, only the error shows the caller that the server may have crashed.
        let time_max = if self.pool.shard().is_some() { Duration::ZERO } else { Duration::MAX };
        let write = |slot| async move {
            let statement = statement::barrier(slot);
            let write = self.pool.repeating(time_max, || self.pool.query(statement.as_bytes()));
            write.await.map(drop).map_err(read_error)
        };
        self.barrier.pass(write).await
    }
}

#[async_trait]
impl SqlStore for MysqlStore {
    fn dialect(&self) -> Dialect {
        if self.pool.server().is_some_and(|server| server.is_mariadb()) {
            Dialect::MariaDb
        } else {
            Dialect::MySql
        }
    }

    fn write_bytes_max(&self) -> usize {
        self.append_bytes_max()
    }

    async fn execute(&self, statements: Vec<Sql>) -> Result<u64, StoreError> {
        let mut touched = 0;
        for sql in &statements {
            // Setup statements contain no user data, so their errors may quote the server.
            let error = if sql.values.is_empty() { setup_error } else { read_error };
            let statement = statement::with_values(sql)?;
            let outcome = if sql.replaces_view() {
                self.pool.alter_with_short_wait(statement.as_bytes()).await
            } else if sql.changes_schema() {
                self.pool.alter(statement.as_bytes()).await
            } else {
                self.pool.execute(statement.as_bytes()).await
            };
            touched += outcome.map_err(error)?;
        }
        Ok(touched)
    }

    async fn execute_atomically(
        &self,
        statements: Vec<Sql>,
        counted: std::ops::Range<usize>,
    ) -> Result<u64, StoreError> {
        let texts = statements.iter().map(statement::with_values).collect::<Result<Vec<_>, _>>()?;
        let texts = Vec::from_iter(texts.iter().map(Statement::as_bytes));
        let counts = self.pool.transact(&texts, self.statement_max()).await.map_err(read_error)?;
        let counts = counts.get(counted).filter(|_| counts.len() == texts.len());
        Ok(counts.ok_or_else(|| StoreError::unreadable("affected rows"))?.iter().sum())
    }

    fn has_server_changed(&self, pin: ServerPin) -> bool {
        self.pool.has_server_changed(pin)
    }

    fn server_id(&self) -> Option<u64> {
        self.pool.server_id()
    }

    async fn select(&self, sql: Sql, bytes_max: usize) -> Result<Vec<TextCells>, StoreError> {
        let rows = self
            .pool
            .select(statement::with_values(&sql)?.as_bytes(), bytes_max)
            .await
            .map_err(read_error)?;
        rows.into_iter().map(Cells::texts).collect()
    }

    async fn select_together(
        &self,
        statements: Vec<Sql>,
        bytes_max: usize,
    ) -> Result<Selected, StoreError> {
        match <[Sql; 1]>::try_from(statements) {
            Ok([statement]) => Ok(vec![self.select(statement, bytes_max).await?]),
            Err(statements) => select::together(&self.pool, &statements, bytes_max).await,
        }
    }

    async fn begin_snapshot(
        &self,
        statements: Vec<Sql>,
        bytes_max: usize,
    ) -> Result<(Box<dyn Snapshot>, Selected), StoreError> {
        select::begin_snapshot(&self.pool, &statements, bytes_max).await
    }

    async fn snapshots(&self) -> Result<crate::store::Snapshots, StoreError> {
        super::snapshots::snapshots(&self.pool).await
    }

    async fn alter_table(
        &self,
        statement: &str,
        lock_timeout: Duration,
    ) -> Result<Alteration, StoreError> {
        let altered = self.pool.query_within(statement.as_bytes(), Abort::Locks(lock_timeout));
        alteration(altered.await.map(drop))
    }

    fn adds_indexes_online(&self) -> bool {
        true
    }

    async fn add_indexes(&self, statement: &str) -> Result<Alteration, StoreError> {
        alteration(self.pool.alter_without_timeout(statement).await)
    }
}

fn alteration(outcome: Result<(), Failure>) -> Result<Alteration, StoreError> {
    match outcome {
        Ok(()) => Ok(Alteration::Done),
        Err(Failure::Sent(error)) if mysql_is_interrupted(&error) => Ok(Alteration::Locked),
        Err(failure) => Err(setup_error(failure)),
    }
}

#[async_trait]
impl Store for MysqlStore {
    async fn ready(&self) -> Result<(), StoreError> {
        let select = format!("SELECT {INCARNATION}, {IS_READ_ONLY} OR @@innodb_read_only");
        let row = self.rows(Statement::new(&select)).await?.pop();
        let mut cells = Cells::new(row.ok_or_else(|| StoreError::unreadable("read_only"))?);
        let incarnation = cells.number("incarnation")?;
        let is_read_only = requirements::is_on(&cells.text("read_only")?);
        self.pool.observe(Responder { incarnation, is_read_only }).await.map_err(read_error)?;
        if is_read_only {
            return Err(StoreError::Unavailable("the server is read-only".into()));
        }
        if let Some(code) = self.pool.refuses_appends() {
            return Err(StoreError::Unavailable(format!("appends keep failing with error {code}")));
        }
        self.pool.refuse_weak().await.map_err(read_error)?;
        if self.pool.is_full() {
            return Err(StoreError::Unavailable("the server's disk is full".into()));
        }
        // Only a write proves that writes succeed. No setting shows a backup's lock, for example.
        let (probe, began) = (statement::barrier(self.barrier.slot()), Instant::now());
        let too_slow = || StoreError::Unavailable("a test write timed out".into());
        match self.pool.query_within(probe.as_bytes(), Abort::Time(PROBE_TIMEOUT)).await {
            Err(Failure::Sent(error)) if mysql_is_killed(&error) => Err(too_slow()),
            // MariaDB reports success if the kill ends its wait for a semi-synchronous replica.
            Ok(_) if began.elapsed() >= PROBE_TIMEOUT => Err(too_slow()),
            outcome => outcome.map(drop).map_err(read_error),
        }
    }

    async fn require_durability(&self) -> Result<(), OpenError> {
        open::require_durability(&self.pool).await
    }

    async fn findings(&self) -> Findings {
        findings(&self.pool).await
    }

    async fn has_other_clients(&self) -> Result<bool, StoreError> {
        self.pool.has_other_clients().await.map_err(read_error)
    }

    fn connections(&self) -> (usize, usize) {
        self.pool.connections()
    }

    async fn clock_offset(&self) -> Option<f64> {
        clock_offset(&self.pool).await
    }

    async fn log_in_again(&self, url: &str) -> Result<(), OpenError> {
        open::log_in_again(&self.pool, url).await
    }

    fn engine(&self) -> String {
        self.pool.server().map_or_else(String::new, |server| server.name())
    }
}
