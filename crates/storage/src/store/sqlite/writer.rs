//! The single writer thread. Appends to several partitions share a transaction, and so one disk
//! sync (group commit).
//!
//! Each append has its own savepoint, so a key conflict undoes only that append. No caller gets a
//! result before COMMIT. The queue is bounded, and an append that times out before entering it has
//! definitely failed. A queued append may still be written after its caller stops waiting, so that
//! caller must treat the outcome as unknown.

use super::connection::OpenFile;
use super::queries::table;
use super::rows::{SELECT_HEAD, cells};
use super::tasks;
use crate::store::error::{
    AppendError, OpenError, StoreError, sqlite_append_error, sqlite_commit_error, sqlite_is_full,
};
use crate::store::events::outcome_column;
use crate::store::sql::{Bound, Sql, bound};
use quokka_core::tasks::Effects;
use quokka_core::unique::Claims;
use quokka_core::{Event, Guards, Head, Json, ShardId, Unchanged};
use quokka_platform::clock::now_micros;
use rusqlite::types::Value;
use rusqlite::{Connection, OptionalExtension, params};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// The capacity of the queue.
const QUEUE_MAX: usize = 1024;
/// A transaction is committed once its events reach this size.
const TRANSACTION_BYTES_MAX: usize = 16 << 20;

/// The handle to the thread. After it is dropped, the thread drains the queue and exits.
pub(super) struct Writer {
    queue: mpsc::Sender<Append>,
    /// Set when a write fails because the disk is full.
    pub(crate) was_full: AtomicBool,
}

struct Append {
    /// Empty, along with `statements`, for a probe that only checks that writes reach the disk.
    parts: Vec<Part>,
    /// The task changes of the events.
    effects: Effects,
    /// Further statements, for auxiliary tables.
    statements: Vec<Sql>,
    /// The statements whose affected rows are counted.
    counted: Range<usize>,
    reply: oneshot::Sender<Written>,
}

/// The number of rows that the counted statements affected, or the error.
type Written = Result<u64, AppendError>;

/// Events of one partition.
pub(super) struct Part {
    /// The quoted table name.
    pub(crate) table: String,
    pub(crate) shard: ShardId,
    pub(crate) events: Vec<Event>,
}

impl Writer {
    pub(super) fn start(file: OpenFile) -> Result<Writer, OpenError> {
        let (queue, appends) = mpsc::channel(QUEUE_MAX);
        let thread = std::thread::Builder::new()
            .name("sqlite-writer".into())
            .spawn(move || run(file, appends));
        thread
            .map_err(|error| OpenError::Unavailable(format!("cannot start the writer: {error}")))?;
        Ok(Writer { queue, was_full: AtomicBool::new(false) })
    }

    /// Writes the parts atomically.
    pub(super) async fn append(
        &self,
        parts: Vec<Part>,
        effects: Effects,
        time_limit: Duration,
    ) -> Result<(), AppendError> {
        self.write((parts, effects), (Vec::new(), 0..0), time_limit).await.map(|_| ())
    }

    /// Runs the statements atomically.
    pub(super) async fn execute(&self, statements: Vec<Sql>, time_limit: Duration) -> Written {
        let all = 0..statements.len();
        self.execute_counting((statements, all), time_limit).await
    }

    pub(super) async fn execute_counting(
        &self,
        statements: (Vec<Sql>, Range<usize>),
        time_limit: Duration,
    ) -> Written {
        self.write(Default::default(), statements, time_limit).await
    }

    async fn write(
        &self,
        (parts, effects): (Vec<Part>, Effects),
        (statements, counted): (Vec<Sql>, Range<usize>),
        time_limit: Duration,
    ) -> Written {
        let (reply, outcome_receiver) = oneshot::channel();
        let append = Append { parts, effects, statements, counted, reply };
        match timeout(time_limit, self.queue.send(append)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(AppendError::Unavailable("the writer has stopped".into())),
            Err(_) => return Err(AppendError::Unavailable("the writer is busy".into())),
        }
        match timeout(time_limit, outcome_receiver).await {
            Ok(Ok(Err(error))) if sqlite_is_full(&error) => {
                self.was_full.store(true, Ordering::Relaxed);
                Err(error)
            }
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(AppendError::Unknown("the writer has stopped".into())),
            Err(_) => Err(AppendError::Unknown("the statement timed out".into())),
        }
    }

    /// Checks that the thread is alive and that writes reach the disk, by rewriting one page
    /// unchanged.
    pub(super) async fn probe(&self, time_limit: Duration) -> Result<(), AppendError> {
        self.append(Vec::new(), Effects::default(), time_limit).await
    }
}

fn run(mut file: OpenFile, mut appends: mpsc::Receiver<Append>) {
    while let Some(first) = appends.blocking_recv() {
        let mut batch = vec![first];
        let mut bytes = weight(&batch[0]);
        while bytes < TRANSACTION_BYTES_MAX
            && let Ok(next) = appends.try_recv()
        {
            bytes += weight(&next);
            batch.push(next);
        }
        let outcomes = match if file.is_current() { Ok(()) } else { file.open_again() } {
            Ok(()) => commit(&mut file.connection, &batch),
            Err(error) => vec![Err(sqlite_append_error(&error)); batch.len()],
        };
        for (append, outcome) in batch.into_iter().zip(outcomes) {
            // The caller may have stopped waiting.
            let _ = append.reply.send(outcome);
        }
    }
}

fn weight(append: &Append) -> usize {
    append.parts.iter().flat_map(|part| &part.events).map(Event::weight).sum()
}

/// Writes all appends in one transaction, and returns the outcome of each.
fn commit(connection: &mut Connection, batch: &[Append]) -> Vec<Written> {
    if let Err(error) = connection.execute_batch("BEGIN IMMEDIATE") {
        return vec![Err(sqlite_append_error(&error)); batch.len()];
    }
    let mut outcomes: Vec<_> = batch.iter().map(|append| append_one(connection, append)).collect();
    // A severe failure, such as a full disk, rolls the whole transaction back automatically.
    let outcome = if connection.is_autocommit() {
        Err(AppendError::Interrupted("the transaction of another append failed".into()))
    } else {
        connection.execute_batch("COMMIT").map_err(|error| sqlite_commit_error(&error))
    };
    if let Err(error) = outcome {
        let is_gone = connection.is_autocommit() || connection.execute_batch("ROLLBACK").is_ok();
        let error = if is_gone {
            error
        } else {
            AppendError::Unknown("the transaction could not be rolled back".into())
        };
        outcomes
            .iter_mut()
            .filter(|outcome| outcome.is_ok())
            .for_each(|outcome| *outcome = Err(error.clone()));
    }
    outcomes
}

/// Writes one append inside a savepoint, and rolls it back on failure.
fn append_one(connection: &Connection, append: &Append) -> Written {
    if connection.is_autocommit() {
        return Err(AppendError::Interrupted("the transaction of another append failed".into()));
    }
    let failed = |error: rusqlite::Error| sqlite_append_error(&error);
    if let Some(first) = append.parts.first().and_then(|part| part.events.first())
        && archive(connection).map_err(failed)? != first.needs.archive
    {
        return Err(AppendError::Outdated);
    }
    for part in &append.parts {
        for event in &part.events {
            if !has_needs(connection, part, event).map_err(failed)? {
                return Err(AppendError::KeyTaken);
            }
        }
    }
    if !tasks::are_there(connection, &append.effects).map_err(failed)? {
        return Err(AppendError::KeyTaken);
    }
    connection.execute_batch("SAVEPOINT append").map_err(failed)?;
    // All events of an append share one time.
    let committed_at = now_micros();
    let written = match append {
        Append { parts, statements, .. } if parts.is_empty() && statements.is_empty() => {
            touch(connection).map(|()| 0)
        }
        Append { parts, effects, statements, counted, .. } => parts
            .iter()
            .try_for_each(|part| insert(connection, part, committed_at))
            .and_then(|()| tasks::write(connection, effects, committed_at / 1000))
            .and_then(|()| execute(connection, statements, counted)),
    };
    let inserted = written.map_err(failed);
    if !connection.is_autocommit() {
        let end =
            if inserted.is_ok() { "RELEASE append" } else { "ROLLBACK TO append; RELEASE append" };
        connection.execute_batch(end).map_err(failed)?;
    }
    inserted
}

/// Whether the rows that an event depends on are unchanged.
fn has_needs(connection: &Connection, part: &Part, event: &Event) -> Result<bool, rusqlite::Error> {
    for unchanged in event.needs.guards.iter().flat_map(|guards| &guards.unchanged) {
        if !is_unchanged(connection, unchanged)? {
            return Ok(false);
        }
    }
    if let Some(before) = &event.needs.event_before {
        let mut statement = connection.prepare_cached(&format!(
            "{SELECT_HEAD} FROM {} WHERE shard = ?1 AND event_id = ?2",
            part.table
        ))?;
        let found: Option<Head> = statement
            .query_row(params![part.shard.0, integer(before.event_id)?], |row| {
                Ok(cells(row).head().ok())
            })
            .optional()?
            .flatten();
        if found.is_none_or(|found| !before.is_still(&found)) {
            return Ok(false);
        }
    }
    let Some(committed_at) = event.needs.version_before else { return Ok(true) };
    let mut statement = connection.prepare_cached(&format!(
        "SELECT committed_at FROM {} WHERE entity_id = ?1 AND version = ?2",
        part.table
    ))?;
    let found: Option<i64> = statement
        .query_row(params![event.entity_id.as_str(), integer(event.version - 1)?], |row| row.get(0))
        .optional()?;
    Ok(found == Some(committed_at))
}

fn is_unchanged(connection: &Connection, unchanged: &Unchanged) -> Result<bool, rusqlite::Error> {
    let Unchanged { entity, version, committed_at } = unchanged;
    let mut statement = connection.prepare_cached(&format!(
        "SELECT version, committed_at FROM {} WHERE entity_id = ?1 ORDER BY version DESC LIMIT 1",
        table(&entity.entity_type)
    ))?;
    let newest =
        statement.query_row([entity.entity_id.as_str()], |row| Ok((row.get(0)?, row.get(1)?)));
    Ok(newest.optional()? == Some(integer(*version)?).zip(*committed_at))
}

/// The current fence.
fn archive(connection: &Connection) -> Result<u64, rusqlite::Error> {
    let fence: i64 = connection
        .prepare_cached("SELECT edition FROM quokka_log WHERE id = 1")?
        .query_row([], |row| row.get(0))?;
    Ok(fence.unsigned_abs())
}

/// Rewrites the first page of the file unchanged. `user_version` is reserved for applications, and
/// quokka does not use it.
fn touch(connection: &Connection) -> Result<(), rusqlite::Error> {
    let version: i64 = connection.pragma_query_value(None, "user_version", |row| row.get(0))?;
    connection.pragma_update(None, "user_version", version)
}

/// Runs statements, and returns the number of rows that the counted ones affected.
fn execute(
    connection: &Connection,
    statements: &[Sql],
    counted: &Range<usize>,
) -> Result<u64, rusqlite::Error> {
    let (mut touched, mut index) = (0, 0);
    for same in statements.chunk_by(|one, next| one.text == next.text) {
        let mut statement = connection.prepare(&same[0].text)?;
        for sql in same {
            let values = parameters(sql)
                .map_err(|error| rusqlite::Error::ToSqlConversionFailure(error.into()))?;
            let count = statement.execute(rusqlite::params_from_iter(values))? as u64;
            touched += if counted.contains(&index) { count } else { 0 };
            index += 1;
        }
    }
    Ok(touched)
}

/// The values of a statement.
pub(super) fn parameters(sql: &Sql) -> Result<Vec<Value>, StoreError> {
    let parameter = |value| {
        Ok(match bound(value)? {
            Bound::Null => Value::Null,
            Bound::Integer(number) => Value::Integer(
                i64::try_from(number)
                    .map_err(|_| StoreError::Corrupt("a number is out of range".into()))?,
            ),
            Bound::Real(number) => Value::Real(number),
            Bound::Text(text) => Value::Text(text.to_owned()),
        })
    };
    sql.values.iter().map(parameter).collect()
}

fn insert(connection: &Connection, part: &Part, committed_at: i64) -> Result<(), rusqlite::Error> {
    let sql = format!(
        "INSERT OR FAIL INTO {} (shard, event_id, entity_id, version, command_id, command_name, outcome, handler_version, request, response, state, handled_at, \
         committed_at, state_base, bundle_id, bundle_size, bundle_index, caller, shape, tasks) \
         VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14, ?15, ?16, ?17, ?18, ?19, ?20)",
        part.table
    );
    let mut statement = connection.prepare_cached(&sql)?;
    for event in &part.events {
        statement.execute(params![
            part.shard.0,
            integer(event.event_id)?,
            event.entity_id.as_str(),
            integer(event.version)?,
            event.command_id.as_str(),
            event.command.as_str(),
            outcome_column(event.outcome),
            event.handler_version.0.as_str(),
            event.request_column(event.needs.is_lean),
            event.response.as_str(),
            event.state_column().map(Json::as_str),
            event.handled_at,
            committed_at,
            event.patch.as_ref().map(|patch| integer(patch.base)).transpose()?,
            event.bundle.as_ref().map(|part| part.id.0.as_str()),
            event.bundle.as_ref().map(|part| part.size),
            event.bundle.as_ref().map(|part| part.index),
            event.caller.as_ref().map(Json::as_str),
            event.shape,
            event.tasks.as_ref().map(Json::as_str),
        ])?;
    }
    let mut claims = Guards::of(&part.events).into_iter().flat_map(|guards| &guards.claims);
    claims.try_for_each(|claims| claim(connection, claims))
}

/// Like [`crate::store::unique`], but with cached prepared statements.
fn claim(connection: &Connection, claims: &Claims) -> Result<(), rusqlite::Error> {
    const HAND_ON: &str = "DELETE FROM quokka_unique \
        WHERE entity_type = ?1 AND generation = ?2 AND value = ?3 AND entity_id = ?4";
    const TAKE: &str = "INSERT INTO quokka_unique (entity_type, generation, value, entity_id) \
        VALUES (?1, ?2, ?3, ?4)";
    const KEEP: &str = "DELETE FROM quokka_unique INDEXED BY quokka_unique_holder \
        WHERE entity_type = ?1 AND generation = ?2 AND NOT instr(?3, value) AND entity_id = ?4";
    let (entity_type, generation) =
        (claims.index.entity_type.as_str(), integer(claims.index.generation)?);
    let run = |sql, values: String, id: &str| {
        connection.prepare_cached(sql)?.execute(params![entity_type, generation, values, id])
    };
    for (sql, values) in [(HAND_ON, &claims.handed_on), (TAKE, &claims.taken)] {
        for (hash, id) in values {
            run(sql, format!("{hash:032x}"), id.as_str())?;
        }
    }
    for (id, kept) in &claims.kept {
        run(KEEP, kept.iter().map(|hash| format!("{hash:032x} ")).collect(), id.as_str())?;
    }
    Ok(())
}

/// SQLite integers are signed.
fn integer(number: u64) -> Result<i64, rusqlite::Error> {
    i64::try_from(number).map_err(|error| rusqlite::Error::ToSqlConversionFailure(error.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quokka_core::EventOutcome;
    use quokka_core::{CommandId, CommandName, EntityId, HandlerVersion};

    fn connection() -> Connection {
        let connection = Connection::open_in_memory().unwrap();
        super::super::connection::create_log(&connection).unwrap();
        super::super::connection::create_events(&connection, "\"account\"").unwrap();
        connection
    }

    fn append(shard: u16, event_id: u64, response_bytes: usize) -> Append {
        let id = format!("e{shard}-{event_id}");
        let event = Event {
            event_id,
            entity_id: EntityId::trusted(&id),
            version: 1,
            command_id: CommandId::trusted("k"),
            command: CommandName::trusted("open"),
            outcome: EventOutcome::Accepted,
            handler_version: HandlerVersion("v".into()),
            request: Json::null(),
            response: Json::trusted(format!("\"{}\"", "x".repeat(response_bytes))),
            state: None,
            patch: None,
            handled_at: 0,
            bundle: None,
            caller: None,
            shape: 0,
            tasks: None,
            needs: Default::default(),
        };
        let part = Part { table: "\"account\"".into(), shard: ShardId(shard), events: vec![event] };
        Append {
            counted: 0..0,
            parts: vec![part],
            effects: Effects::default(),
            statements: Vec::new(),
            reply: oneshot::channel().0,
        }
    }

    fn rows(connection: &Connection) -> i64 {
        connection.query_row("SELECT COUNT(*) FROM account", [], |row| row.get(0)).unwrap()
    }

    #[test]
    fn a_conflicting_append_does_not_affect_the_others() {
        let mut connection = connection();
        let outcomes =
            commit(&mut connection, &[append(1, 1, 1), append(1, 1, 1), append(2, 1, 1)]);
        assert!(
            matches!(outcomes[..], [Ok(_), Err(AppendError::PositionTaken), Ok(_)]),
            "{outcomes:?}"
        );
        assert_eq!(rows(&connection), 2);
    }

    #[test]
    fn a_full_disk_definitely_fails_every_append_of_its_transaction() {
        let mut connection = connection();
        connection.pragma_update(None, "max_page_count", 20).unwrap();
        let outcomes =
            commit(&mut connection, &[append(1, 1, 1), append(1, 2, 1 << 20), append(2, 1, 1)]);
        assert!(
            matches!(
                outcomes[..],
                [
                    Err(AppendError::Interrupted(_)),
                    Err(AppendError::Unavailable(_)),
                    Err(AppendError::Interrupted(_))
                ]
            ),
            "{outcomes:?}"
        );
        assert_eq!(rows(&connection), 0);
        assert!(matches!(commit(&mut connection, &[append(1, 1, 1)])[..], [Ok(_)]));
    }

    #[test]
    fn a_lock_held_by_another_process_is_a_retryable_error() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("q.db");
        let mut connection = Connection::open(&path).unwrap();
        super::super::connection::create_log(&connection).unwrap();
        super::super::connection::create_events(&connection, "\"account\"").unwrap();
        connection.busy_timeout(Duration::ZERO).unwrap();
        let stranger = Connection::open(&path).unwrap();
        stranger.execute_batch("BEGIN IMMEDIATE").unwrap();
        assert!(matches!(
            commit(&mut connection, &[append(1, 1, 1)])[..],
            [Err(AppendError::Interrupted(_))]
        ));
        stranger.execute_batch("ROLLBACK").unwrap();
        assert!(matches!(commit(&mut connection, &[append(1, 1, 1)])[..], [Ok(_)]));
    }
}
