//! Creates the task table and decodes its rows.

use super::hold;
use crate::store::table::{self, text};
use crate::store::{Cells, Dialect, Reader, Sql, SqlStore, StoreError, Whereabouts};
use quokka_core::tasks::{Cause, Firing, JOBS, LosesCall, NewTask, TaskKey, Wanted};
use quokka_core::{EntityKey, EntityType, Json, TaskName, Version};
use sea_query::Value;
use std::collections::HashSet;

const TABLE: &str = "quokka_tasks";
const ON_SERVERS: &str = include_str!("../../../assets/schema/mysql/quokka_tasks.sql");
const ON_SQLITE: [&str; 2] = [
    include_str!("../../../assets/schema/sqlite/quokka_tasks.sql"),
    include_str!("../../../assets/schema/sqlite/quokka_tasks_due.sql"),
];
/// The maximum number of tasks in one statement.
const NAMED_MAX: usize = 200;

/// The address of the tasks that fire a command.
pub const TIMERS: &str = "";
/// Milliseconds since 1970 by the database server's clock.
pub(in crate::store) const NOW: &str =
    "(TIMESTAMPDIFF(MICROSECOND, '1970-01-01 00:00:00', UTC_TIMESTAMP(6)) DIV 1000)";
/// As [`Row::is_timer`].
pub(in crate::store) const IS_TIMER: &str = "address = '' AND answer IS NULL";
/// Matches a call with `then`. The JSON functions would fail on a deeply nested body.
macro_rules! is_call_with_then {
    () => {
        "webhook_id IS NOT NULL AND address <> 'quokka-jobs' AND INSTR(options, '\"then\":\"') > 0"
    };
}
/// Matches a call with `then` that [has outlived its entity](Row::has_outlived_entity). Nothing but
/// this row leads to its result, so an append must not replace it.
pub(in crate::store) const IS_ORPHANED_CALL: &str = concat!(
    "((first_at > 0 AND planned_at > first_at) OR INSTR(reason, 'entity-deleted:') = 1) AND ",
    is_call_with_then!()
);
/// Matches one task, with the values of [`key_values`].
pub(super) const IS_TASK: &str = "entity_type = ? AND entity_id = ? AND name = ?";

/// Matches a stored call that would be lost. `None` if one is lost whatever is stored.
pub(in crate::store) fn lost_call(loses: LosesCall) -> Option<&'static str> {
    match loses {
        LosesCall::IfOrphaned => Some(IS_ORPHANED_CALL),
        LosesCall::IfStored => Some(is_call_with_then!()),
        LosesCall::Always => None,
    }
}

/// A pending task. Times are in milliseconds since 1970, by the database's clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The key of the task.
    pub task: TaskKey,
    /// The version of the event that set it.
    pub version: Version,
    /// The destination of a call, or [`TIMERS`].
    pub address: String,
    /// The scheduled time of the next run.
    pub planned_at: i64,
    /// The time of the next attempt, or `None` if the task is stuck.
    pub due_at: Option<i64>,
    /// The number of failed attempts.
    pub attempts: u32,
    /// The reason for the last failure.
    pub reason: Option<String>,
    /// The scheduled time of the first run.
    pub first_at: i64,
    /// As [`NewTask::origin`].
    pub origin: u64,
    /// The webhook id of a call.
    pub webhook_id: Option<String>,
    /// The options, as the handler passed them.
    pub options: Json,
    /// The result of a call, kept while the command that receives it keeps failing.
    pub answer: Option<Json>,
    /// The time at which the row was read.
    pub now: i64,
}

impl Row {
    /// The row written by an event that commits at `now`.
    pub fn new(task: TaskKey, new: NewTask, now: i64) -> Row {
        let (planned_at, due_at) = new.times(now);
        let NewTask { version, address, origin, webhook_id, options, .. } = new;
        let (due_at, attempts, reason, answer) = (Some(due_at), 0, None, None);
        Row {
            task,
            version,
            address,
            planned_at,
            due_at,
            attempts,
            reason,
            first_at: planned_at,
            origin,
            webhook_id,
            options,
            answer,
            now,
        }
    }

    /// Parses the options.
    pub fn wanted(&self) -> Result<Wanted, String> {
        Wanted::parse(&self.task.name, self.options.as_str())
    }

    /// Whether it is a timer. A call or a job has the same address once its result is stored.
    pub fn is_timer(&self) -> bool {
        self.address == TIMERS && self.answer.is_none()
    }

    /// Whether it is a call or a job whose entity was deleted by its event or a later one.
    ///
    /// The append of a deletion adds a millisecond to `planned_at`. So a firing of the row as it
    /// was read before fails in its own append.
    pub fn has_outlived_entity(&self) -> bool {
        !self.is_timer() && self.first_at > 0 && self.planned_at > self.first_at
    }

    /// Whether it is the task of a job.
    pub fn is_job(&self) -> bool {
        matches!(self.wanted(), Ok(Wanted::Call(call)) if call.to == JOBS)
    }

    /// A firing that ends the task.
    pub fn firing(&self, cause: Cause) -> Firing {
        let (task, version, planned) = (self.task.clone(), self.version, self.planned_at);
        Firing { task, version, planned, next: None, missed: 0, cause, origin: self.origin }
    }

    /// The start of a SELECT whose rows [`Row::read`] decodes.
    pub(super) fn select(dialect: Dialect) -> String {
        format!(
            "SELECT entity_type, entity_id, name, version, address, planned_at, due_at, attempts, \
             reason, first_at, origin, webhook_id, options, answer, {} FROM {TABLE}",
            now(dialect)
        )
    }

    pub(super) fn read(cells: Cells) -> Result<Row, StoreError> {
        let mut cells = Reader(cells.into_iter());
        Ok(Row {
            task: read_key(&mut cells)?,
            version: cells.number("version")?,
            address: cells.text("address")?,
            planned_at: cells.number("planned_at")?,
            due_at: cells.optional("due_at")?,
            attempts: cells.number("attempts")?,
            reason: cells.optional("reason")?,
            first_at: cells.number("first_at")?,
            origin: cells.number::<i64>("origin")?.cast_unsigned(),
            webhook_id: cells.optional("webhook_id")?,
            options: Json::trusted(cells.text("options")?),
            answer: cells.document("answer")?,
            now: cells.number("now")?,
        })
    }
}

pub(super) fn read_key(cells: &mut Reader) -> Result<TaskKey, StoreError> {
    let entity = EntityKey {
        entity_type: EntityType::trusted(&cells.text("entity_type")?),
        entity_id: cells.entity_id()?,
    };
    Ok(TaskKey { entity, name: TaskName::trusted(&cells.text("name")?) })
}

pub(super) fn key_values(TaskKey { entity, name }: &TaskKey) -> Vec<Value> {
    [entity.entity_type.as_str(), entity.entity_id.as_str(), name.as_str()].map(text).into()
}

/// A SQL expression for the database's clock. For SQLite, that is this process's clock.
pub(super) fn now(dialect: Dialect) -> String {
    match dialect {
        Dialect::Sqlite => (quokka_platform::clock::now_micros() / 1000).to_string(),
        Dialect::MySql | Dialect::MariaDb => NOW.into(),
    }
}

/// Runs a query on all database servers and concatenates the rows.
pub(super) async fn select_all(
    store: &dyn SqlStore,
    text: String,
    values: Vec<Value>,
) -> Result<Vec<Cells>, StoreError> {
    let pages = store.select_everywhere(Sql { text, values }, usize::MAX).await?;
    Ok(pages.into_iter().flatten().collect())
}

/// Reads the database's clock.
pub(super) async fn clock(store: &dyn SqlStore) -> Result<i64, StoreError> {
    let rows = store.select(Sql::plain(format!("SELECT {}", now(store.dialect()))), 1).await?;
    Reader(rows.concat().into_iter()).number("now")
}

/// Creates the task tables if they are missing.
pub async fn create(store: &dyn SqlStore) -> Result<(), StoreError> {
    hold::create(store).await?;
    table::create(store, TABLE, ON_SERVERS, &ON_SQLITE).await
}

/// Whether the task table exists.
pub async fn exists(store: &dyn SqlStore) -> Result<bool, StoreError> {
    table::exists(store, TABLE).await
}

/// At most `limit` tasks set by an entity, ordered by name and starting at `from`.
pub async fn of_entity(
    store: &dyn SqlStore,
    entity: &EntityKey,
    from: &str,
    limit: usize,
) -> Result<Vec<Row>, StoreError> {
    let select = Sql {
        text: format!(
            "{} WHERE entity_type = ? AND entity_id = ? AND name >= ? ORDER BY name LIMIT {limit}",
            Row::select(store.dialect())
        ),
        values: [entity.entity_type.as_str(), entity.entity_id.as_str(), from].map(text).into(),
    };
    let rows = store.select_at(Whereabouts::Entity(&entity.entity_id), select, usize::MAX).await?;
    rows.into_iter().map(Row::read).collect()
}

/// As [`crate::store::EventStore::are_pending`].
pub(crate) async fn are_pending(
    store: &dyn SqlStore,
    firings: &[Firing],
) -> Result<Vec<bool>, StoreError> {
    let mut found: HashSet<(TaskKey, Version, i64)> = HashSet::new();
    for firings in firings.chunks(NAMED_MAX) {
        let select = format!(
            "SELECT entity_type, entity_id, name, version, planned_at FROM {TABLE} WHERE ({})",
            vec![IS_TASK; firings.len()].join(") OR (")
        );
        let values = firings.iter().flat_map(|firing| key_values(&firing.task)).collect();
        for cells in select_all(store, select, values).await? {
            let mut cells = Reader(cells.into_iter());
            let task = read_key(&mut cells)?;
            found.insert((task, cells.number("version")?, cells.number("planned_at")?));
        }
    }
    let is_there = |one: &Firing| found.contains(&(one.task.clone(), one.version, one.planned));
    Ok(firings.iter().map(is_there).collect())
}
