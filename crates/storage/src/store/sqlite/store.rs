//! The store traits for SQLite.

use super::connection;
use super::event_tables::{complete_tables, tables};
use super::queries::{
    events, first_there, in_snapshot, last_id, log_now, many, one, signed, table,
};
use super::readers::{Connections, Readers};
use super::rows::{SELECT_HEAD, SELECT_POSITION, cells, select_event};
use super::snapshot::{OpenSnapshots, select_each};
use super::supervision::Supervisor;
use super::writer::{Part, Writer};
use crate::store::error::{AppendError, OpenError, StoreError};
use crate::store::events::{event_weight, without_chains};
use crate::store::lease::{self, write_member};
use crate::store::migrations;
use crate::store::{
    Cells, Content, Dialect, End, EventStore, Heads, Inspection, KeptState, Lease, LeaseStore,
    Listing, LogNow, Options, Selected, Snapshot, Sql, SqlStore, StateChain, Store, Timing,
    WithChain,
};
use async_trait::async_trait;
use quokka_core::tasks::{Effects, Firing};
use quokka_core::{
    CommandId, EntityId, EntityType, Event, EventPosition, Head, LogIdentity, Partition,
    ShardCount, ShardId, StoredEvent, Version,
};
use quokka_platform::task;
use rusqlite::{Connection, Row, params};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The approximate number of entries of nonexistent entities that one page skips.
const PASS_MAX: usize = 5000;
/// The size limit of an append, in bytes.
const APPEND_BYTES_MAX: usize = 8 << 20;
/// The free space required before a full disk is considered usable again.
const ROOM_MIN: u64 = 1 << 20;
/// The limit on concurrent reads. More would only wait for the disk.
const READERS_MAX: usize = 4;

/// A store in one file.
pub(crate) struct SqliteStore {
    path: PathBuf,
    writer: Writer,
    readers: Readers,
    snapshots: OpenSnapshots,
    supervisor: Supervisor,
    shards: ShardCount,
    identity: LogIdentity,
}

impl SqliteStore {
    /// Opens the file, creating it and its directory if they are missing, and checks that it
    /// matches this binary and its options.
    pub(crate) async fn open(options: &Options) -> Result<SqliteStore, OpenError> {
        SqliteStore::open_by(options, connection::prepare).await
    }

    /// Opens an existing quokka database without modifying it.
    pub(in crate::store) async fn open_as_it_is(
        options: &Options,
    ) -> Result<SqliteStore, OpenError> {
        SqliteStore::open_by(options, connection::identify).await
    }

    async fn open_by(
        options: &Options,
        identify: fn(&Path, ShardCount, Duration) -> Result<LogIdentity, OpenError>,
    ) -> Result<SqliteStore, OpenError> {
        let path = connection::path_of(&options.url)?;
        survive_file_limits();
        let (shards, statement_timeout, readers) =
            (options.shards, options.statement_timeout, options.pool.clamp(1, READERS_MAX));
        let snapshots = (options.pool / 2).max(1);
        let opening = task::run_blocking(move || {
            // Shorter than the callers' timeout, so that a locked file causes a definite error
            // instead of an unknown outcome.
            let busy_timeout = statement_timeout / 2;
            let identity = identify(&path, shards, busy_timeout)?;
            let writer = Writer::start(connection::OpenFile::open(&path, busy_timeout)?)?;
            let connections = Connections::new(path.clone(), statement_timeout);
            let supervisor = Supervisor::new(statement_timeout);
            let readers = Readers::new(connections.clone(), readers, supervisor.clone());
            let snapshots = OpenSnapshots::new(connections, snapshots, supervisor.clone());
            Ok(SqliteStore { path, writer, readers, snapshots, supervisor, shards, identity })
        });
        opening.await.unwrap_or_else(|error| Err(OpenError::Unavailable(error.to_string())))
    }

    /// Runs work that cannot be part of the writer's transactions, on a new connection.
    async fn on_own_connection<T: Send + 'static>(
        &self,
        run: impl FnOnce(&mut Connection) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (path, busy_timeout) = (self.path.clone(), self.supervisor.statement_timeout / 2);
        let running = task::run_blocking(move || run(&mut connection::open(&path, busy_timeout)?));
        running.await.unwrap_or_else(|error| Err(StoreError::Unavailable(error.to_string())))
    }
}

/// Makes a write beyond the file size limit fail as on a full disk. By default, `SIGXFSZ` would
/// terminate the process.
fn survive_file_limits() {
    use tokio::signal::unix::{SignalKind, signal};
    // The signal handler stays installed after the listener is dropped.
    if let Err(error) = signal(SignalKind::from_raw(libc::SIGXFSZ)) {
        tracing::warn!(%error, "cannot handle SIGXFSZ; a file size limit would kill this process");
    }
}

fn engine_name() -> String {
    format!("SQLite {}", rusqlite::version())
}

/// Checks whether a database can be used, without modifying it.
pub(in crate::store) async fn inspect(options: &Options) -> Result<Inspection, OpenError> {
    let path = connection::path_of(&options.url)?;
    let (shards, busy_timeout) = (options.shards, options.statement_timeout / 2);
    let looking = task::run_blocking(move || {
        let found = connection::open_existing(&path, shards, busy_timeout)?;
        let tables = found
            .as_ref()
            .map_or(Ok(Vec::new()), tables)
            .map_err(|error| OpenError::Unavailable(error.to_string()))?;
        Ok(Inspection {
            engine: engine_name(),
            exists: found.is_some(),
            tables,
            ..Inspection::default()
        })
    });
    looking.await.unwrap_or_else(|error| Err(OpenError::Unavailable(error.to_string())))
}

#[async_trait]
impl EventStore for SqliteStore {
    fn identity(&self) -> &LogIdentity {
        &self.identity
    }

    fn shards(&self) -> ShardCount {
        self.shards
    }

    fn append_bytes_max(&self) -> usize {
        APPEND_BYTES_MAX
    }

    async fn create_type(&self, entity_type: &EntityType) -> Result<(), StoreError> {
        let table = table(entity_type);
        self.on_own_connection(move |connection| connection::create_events(connection, &table))
            .await?;
        migrations::migrate_type(self, entity_type).await
    }

    async fn complete_tables(&self) -> Result<Vec<EntityType>, StoreError> {
        self.readers.read(complete_tables).await
    }

    async fn tables(&self) -> Result<Vec<EntityType>, StoreError> {
        self.readers.read(tables).await
    }

    async fn head(&self, partition: &Partition) -> Result<u64, StoreError> {
        let partition = partition.clone();
        let read = move |connection: &Connection| {
            last_id(connection, &table(&partition.entity_type), partition.shard)
        };
        self.readers.read(read).await
    }

    async fn append(
        &self,
        partition: &Partition,
        events: &[Event],
        timing: Timing,
    ) -> Result<Option<i64>, AppendError> {
        self.append_all(&[(partition.clone(), events.to_vec())], timing).await
    }

    async fn append_all(
        &self,
        appends: &[(Partition, Vec<Event>)],
        _: Timing,
    ) -> Result<Option<i64>, AppendError> {
        if appends.iter().flat_map(|(_, events)| events).map(Event::weight).sum::<usize>()
            > APPEND_BYTES_MAX
        {
            return Err(AppendError::TooLarge);
        }
        let part = |(partition, events): &(Partition, Vec<Event>)| Part {
            table: table(&partition.entity_type),
            shard: partition.shard,
            events: events.clone(),
        };
        let parts = appends.iter().map(part).collect();
        let effects = Effects::of_all(appends).in_database(&self.identity);
        self.writer.append(parts, effects, self.supervisor.statement_timeout).await.map(|()| None)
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
        let sql = format!(
            "{} FROM {} WHERE entity_id = ?1 ORDER BY version DESC LIMIT 1",
            select_event(Content::Whole),
            table(entity_type)
        );
        let read = move |connection: &Connection, id: &EntityId| {
            one(connection, &sql, [id.as_str()], |row| cells(row).event())
        };
        self.readers.read_each_within(ids, bytes_max, event_weight, read).await.map(without_chains)
    }

    async fn newest_places(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
    ) -> Result<Vec<Option<EventPosition>>, StoreError> {
        let sql = format!(
            "{SELECT_POSITION} FROM {} WHERE entity_id = ?1 ORDER BY version DESC LIMIT 1",
            table(entity_type)
        );
        let read = move |connection: &Connection, id: &EntityId| {
            one(connection, &sql, [id.as_str()], |row| cells(row).position())
        };
        self.readers.read_each(ids, read).await
    }

    async fn newest_since(
        &self,
        entity_type: &EntityType,
        versions: &[(EntityId, Version)],
    ) -> Result<Vec<Option<(Head, i64)>>, StoreError> {
        let sql = format!(
            "{SELECT_HEAD}, committed_at FROM {} WHERE entity_id = ?1 AND version >= ?2 \
             ORDER BY version DESC LIMIT 1",
            table(entity_type)
        );
        let timed_head = |row: &Row| {
            let mut cells = cells(row);
            Ok((cells.head()?, cells.number("committed_at")?))
        };
        let read = move |connection: &Connection, (id, version): &(EntityId, Version)| {
            one(connection, &sql, (id.as_str(), signed(*version)), timed_head)
        };
        self.readers.read_each(versions, read).await
    }

    async fn have_begun(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
    ) -> Result<Vec<bool>, StoreError> {
        let sql = format!(
            "{SELECT_POSITION} FROM {} WHERE entity_id = ?1 AND version = 1",
            table(entity_type)
        );
        let read = move |connection: &Connection, id: &EntityId| {
            Ok(one(connection, &sql, [id.as_str()], |row| cells(row).position())?.is_some())
        };
        self.readers.read_each(ids, read).await
    }

    async fn places(
        &self,
        entity_type: &EntityType,
        id: &EntityId,
        versions: &[Version],
    ) -> Result<Vec<EventPosition>, StoreError> {
        let sql = format!(
            "{SELECT_POSITION} FROM {} WHERE entity_id = ?1 AND version = ?2",
            table(entity_type)
        );
        let id = id.clone();
        let read = move |connection: &Connection, version: &Version| {
            one(connection, &sql, (id.as_str(), signed(*version)), |row| cells(row).position())
        };
        Ok(self.readers.read_each(versions, read).await?.into_iter().flatten().collect())
    }

    async fn find(
        &self,
        entity_type: &EntityType,
        commands: &[(EntityId, CommandId)],
        bytes_max: usize,
    ) -> Result<Vec<Option<StoredEvent>>, StoreError> {
        let sql = format!(
            "{} FROM {} WHERE entity_id = ?1 AND command_id = ?2",
            select_event(Content::WithoutState),
            table(entity_type)
        );
        let read = move |connection: &Connection, (id, command): &(EntityId, CommandId)| {
            one(connection, &sql, [id.as_str(), command.as_str()], |row| cells(row).event())
        };
        self.readers.read_each_within(commands, bytes_max, event_weight, read).await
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
        let sql = format!(
            "{} FROM {} WHERE entity_id = ?1 AND version > ?2 ORDER BY version LIMIT ?3",
            select_event(content),
            table(entity_type)
        );
        let (id, after, limit) = (id.clone(), signed(after), signed(limit as u64));
        let read = move |connection: &Connection| {
            events(connection, &sql, params![id.as_str(), after, limit], bytes_max)
        };
        self.readers.read(read).await
    }

    async fn states(
        &self,
        entity_type: &EntityType,
        wanted: &[(EntityId, RangeInclusive<Version>)],
        bytes_max: usize,
    ) -> Result<Vec<Vec<KeptState>>, StoreError> {
        let sql = format!(
            "SELECT version, state, state_base FROM {} \
             WHERE entity_id = ?1 AND version BETWEEN ?2 AND ?3 ORDER BY version",
            table(entity_type)
        );
        let weight = |kept: &Vec<KeptState>| kept.iter().map(KeptState::bytes).sum::<usize>();
        let read = move |connection: &Connection,
                         (id, versions): &(EntityId, RangeInclusive<Version>)| {
            let bounds = (id.as_str(), signed(*versions.start()), signed(*versions.end()));
            many(connection, &sql, bounds, usize::MAX, |row| cells(row).state(), |_| 0)
        };
        self.readers.read_each_within(wanted, bytes_max, weight, read).await
    }

    async fn list(
        &self,
        entity_type: &EntityType,
        after: Option<&EntityId>,
        limit: usize,
        _bytes_max: usize,
    ) -> Result<(Listing, Vec<StateChain>), StoreError> {
        let table = table(entity_type);
        // Only an entity with a state in some row can exist. This skips the entries of the others,
        // such as rejected creations, without a query per id. An id with many entries is skipped in
        // one step, because the next query starts after it.
        let next = format!(
            "SELECT entity_id, state IS NOT NULL FROM {table} WHERE entity_id > ?1 ORDER BY entity_id LIMIT {PASS_MAX}"
        );
        let newest = format!(
            "SELECT version, state IS NOT NULL FROM {table} WHERE entity_id = ?1 ORDER BY version DESC LIMIT 1"
        );
        let mut after = after.map_or_else(String::new, |id| id.as_str().to_owned());
        let read = move |connection: &Connection| {
            let mut next = connection.prepare_cached(&next)?;
            let mut newest = connection.prepare_cached(&newest)?;
            let (mut entities, mut passed) = (Vec::new(), 0);
            while entities.len() < limit {
                if passed >= PASS_MAX {
                    return Ok(Listing { entities, next: Some(EntityId::trusted(&after)) });
                }
                let Some((id, entries)) = first_there(&mut next, &after)? else { break };
                let read = |row: &Row| Ok((cells(row).number("version"), row.get::<_, bool>(1)?));
                let (version, exists) = newest.query_row([&id], read)?;
                if exists {
                    entities.push((EntityId::trusted(&id), version?));
                }
                passed += entries + usize::from(!exists);
                after = id;
            }
            Ok(Listing { entities, next: None })
        };
        Ok((self.readers.read(read).await?, Vec::new()))
    }

    async fn heads(&self, entity_types: &[EntityType]) -> Result<Heads, StoreError> {
        let (entity_types, shards) = (entity_types.to_vec(), self.shards.get());
        let read = move |connection: &Connection| {
            let mut partitions = Vec::new();
            for entity_type in &entity_types {
                let table = table(entity_type);
                for shard in (0..shards).map(ShardId) {
                    if let head @ 1.. = last_id(connection, &table, shard)? {
                        partitions
                            .push((Partition { entity_type: entity_type.clone(), shard }, head));
                    }
                }
            }
            Ok(Heads { partitions, log: Some(log_now(connection)?) })
        };
        self.readers.read(move |connection| in_snapshot(connection, || read(connection))).await
    }

    async fn ends(&self, wanted: &[(Partition, u64)]) -> Result<(Vec<End>, LogNow), StoreError> {
        let wanted = wanted.to_vec();
        let read = move |connection: &Connection| {
            let mut ends = Vec::with_capacity(wanted.len());
            for (partition, known) in &wanted {
                let table = table(&partition.entity_type);
                let sql = format!(
                    "{SELECT_HEAD} FROM {table} WHERE shard = ?1 AND event_id IN (?2, (SELECT MAX(event_id) FROM {table} WHERE shard = ?1)) ORDER BY event_id"
                );
                let ids = (partition.shard.0, signed(*known));
                let heads =
                    many(connection, &sql, ids, usize::MAX, |row| cells(row).head(), |_| 0)?;
                ends.push(End {
                    known: heads.iter().find(|head| head.event_id == *known).cloned(),
                    newest: heads.into_iter().next_back(),
                });
            }
            Ok((ends, log_now(connection)?))
        };
        self.readers.read(read).await
    }

    async fn raise_restored(&self, expected: u64, next: u64) -> Result<u64, StoreError> {
        let raise = format!(
            "UPDATE quokka_log SET restored = {next} WHERE id = 1 AND restored = {expected}"
        );
        self.execute(vec![Sql::plain(raise)]).await?;
        self.readers.read(|connection| Ok(log_now(connection)?.restored)).await
    }

    async fn read(
        &self,
        partition: &Partition,
        after: u64,
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<StoredEvent>, StoreError> {
        let sql = format!(
            "{} FROM {} WHERE shard = ?1 AND event_id > ?2 ORDER BY event_id LIMIT ?3",
            select_event(Content::Whole),
            table(&partition.entity_type)
        );
        let (shard, after, limit) = (partition.shard.0, signed(after), signed(limit as u64));
        let read = move |connection: &Connection| {
            events(connection, &sql, params![shard, after, limit], bytes_max)
        };
        self.readers.read(read).await
    }

    fn connections_lost(&self) -> u64 {
        // Every readable row is durable, so only a replaced file can lose commits.
        self.readers.files_changed()
    }

    async fn barrier(&self) -> Result<(), StoreError> {
        Ok(())
    }
}

#[async_trait]
impl LeaseStore for SqliteStore {
    async fn lease(&self) -> Result<Option<Lease>, StoreError> {
        let read = |row: &Row| lease::read(cells(row));
        self.readers.read(move |connection| one(connection, lease::SELECT, [], read)).await
    }

    async fn swap_lease(&self, expected: Option<&Lease>, next: &Lease) -> Result<bool, StoreError> {
        const ENTER: &str = "INSERT INTO quokka_lease (id, holder, member, term, beat) VALUES (1, ?1, ?2, ?3, ?4) ON CONFLICT DO NOTHING";
        const CHANGE: &str = "UPDATE quokka_lease SET holder = ?1, member = ?2, term = ?3, beat = ?4 WHERE id = 1 AND holder IS ?5 AND term = ?6 AND beat = ?7";
        let (expected, next, member) =
            (expected.cloned(), next.clone(), write_member(&next.member)?);
        let swapping = self.on_own_connection(move |connection| {
            let (term, beat) = (signed(next.term.0), signed(next.beat));
            let changed = match expected {
                None => connection.execute(ENTER, params![next.holder, member, term, beat]),
                Some(expected) => connection.execute(
                    CHANGE,
                    params![
                        next.holder,
                        member,
                        term,
                        beat,
                        expected.holder,
                        signed(expected.term.0),
                        signed(expected.beat)
                    ],
                ),
            };
            Ok(changed?)
        });
        Ok(swapping.await? == 1)
    }
}

#[async_trait]
impl SqlStore for SqliteStore {
    fn dialect(&self) -> Dialect {
        Dialect::Sqlite
    }

    fn write_bytes_max(&self) -> usize {
        self.append_bytes_max()
    }

    async fn execute(&self, statements: Vec<Sql>) -> Result<u64, StoreError> {
        let executed = self.writer.execute(statements, self.supervisor.statement_timeout).await;
        executed.map_err(|error| StoreError::Unavailable(error.to_string()))
    }

    async fn execute_atomically(
        &self,
        statements: Vec<Sql>,
        counted: std::ops::Range<usize>,
    ) -> Result<u64, StoreError> {
        let executed =
            self.writer.execute_counting((statements, counted), self.supervisor.statement_timeout);
        executed.await.map_err(|error| StoreError::Unavailable(error.to_string()))
    }

    async fn select(&self, sql: Sql, bytes_max: usize) -> Result<Vec<Cells>, StoreError> {
        Ok(self.select_together(vec![sql], bytes_max).await?.pop().unwrap_or_default())
    }

    async fn select_together(
        &self,
        statements: Vec<Sql>,
        bytes_max: usize,
    ) -> Result<Selected, StoreError> {
        let read = move |connection: &Connection| {
            in_snapshot(connection, || select_each(connection, &statements, bytes_max))
        };
        self.readers.read_around_erasures(read).await
    }

    async fn begin_snapshot(
        &self,
        statements: Vec<Sql>,
        bytes_max: usize,
    ) -> Result<(Box<dyn Snapshot>, Selected), StoreError> {
        loop {
            let mut snapshot = self.snapshots.begin().await?;
            let outcome = snapshot.select(statements.clone(), bytes_max).await;
            if !snapshot.can_start_over() {
                return Ok((snapshot, outcome?));
            }
            drop(snapshot);
            self.supervisor.until_no_erasure_waits().await;
        }
    }

    async fn empty_journal(&self) -> Result<(), StoreError> {
        let empty = |time_limit: Duration| {
            self.on_own_connection(move |it| connection::empty_journal(it, time_limit))
        };
        let quarter = self.supervisor.statement_timeout / 4;
        if empty(quarter * 3).await.is_ok() {
            return Ok(());
        }
        // A long read, or scans that overlap, would keep erased data in the journal.
        let _stopped = self.supervisor.stop_long_reads();
        let _paused = self.snapshots.end_all(quarter).await;
        empty(quarter).await
    }
}

#[async_trait]
impl Store for SqliteStore {
    async fn ready(&self) -> Result<(), StoreError> {
        // The probe's small write may succeed even if no command fits.
        if self.writer.was_full.load(Ordering::Relaxed) {
            let disk = rustix::fs::statvfs(&self.path);
            if disk.is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) < ROOM_MIN) {
                return Err(StoreError::Unavailable("the disk is full".into()));
            }
            self.writer.was_full.store(false, Ordering::Relaxed);
        }
        match self.writer.probe(self.supervisor.statement_timeout).await {
            Ok(()) => Ok(()),
            Err(AppendError::Unavailable(reason) | AppendError::Interrupted(reason)) => {
                Err(StoreError::Unavailable(reason))
            }
            Err(error) => Err(StoreError::Unavailable(error.to_string())),
        }
    }

    fn connections(&self) -> (usize, usize) {
        self.readers.connections()
    }

    fn engine(&self) -> String {
        engine_name()
    }
}
