//! The statements that append events.

use super::text::{Statement, table};
use crate::store::events::outcome_column;
use crate::store::mysql::database_shard::DatabaseShard;
use quokka_core::{
    CommandId, EntityId, EntityType, Event, Head, Json, Partition, Version, erased_id,
};

/// The approximate size of the check for the preceding event, without caller-chosen ids.
const CHECK_LEN: usize = 400;
/// The maximum size of the check for one version.
const VERSION_LEN: usize = 180;
/// The maximum number of versions in one check. Longer lists get different query plans.
const VERSIONS_MAX: usize = 400;

/// The columns that every INSERT names. `bundle_size` and `shape` must be among them, because
/// some stored tables reject a row without them, through a default that is out of range.
const WRITTEN: &str = " (committed_at, shard, event_id, entity_id, version, command_id, \
    command_name, outcome, handler_version, request, response, state, handled_at, shape, bundle_size";
/// Further columns, which an INSERT names only up to the last one that a row has a value for. The
/// server spends as much time on a NULL as on any other short value.
const OPTIONAL: [&str; 5] =
    [", caller", ", state_base", ", tasks", ", bundle_id", ", bundle_index"];
/// The size of all optional column names, and of the keywords around the column list.
const HEAD_LEN: usize = 80;
const NULL: &str = ",NULL";

/// The commit time of events: the start of their statement, by the server's clock.
pub(in crate::store::mysql) const NOW: &str = "UTC_TIMESTAMP(6)";
/// The commit time shared by the statements of a transaction, after [`set_time`].
pub(in crate::store::mysql) const SET_TIME: &str = "@quokka_time";

/// Added to a reported commit time, to tell it from the id of an AUTO_INCREMENT column that someone
/// has added to the table.
const REPORTED: u64 = 1 << 62;

/// The commit time in the insert id with which the server has acknowledged [`insert_timed`].
pub(in crate::store::mysql) fn reported_time(insert_id: Option<u64>) -> Option<i64> {
    i64::try_from(insert_id?.checked_sub(REPORTED)?).ok()
}

/// Selects that insert id, because the acknowledgement of a compound statement has none.
pub(in crate::store::mysql) fn select_reported() -> Statement {
    Statement::new("SELECT LAST_INSERT_ID()")
}

/// Stores one time for the later statements of the session.
pub(in crate::store::mysql) fn set_time() -> Statement {
    Statement::new(&format!("SET {SET_TIME} = {NOW}"))
}

/// The fence that the writer of an INSERT knows, and the table that holds the current one. If they
/// differ, the first row's time is NULL, which fails the statement. A shared lock keeps the fence
/// unchanged until the commit, so a change of the fence waits for the append.
#[derive(Clone, Copy)]
pub(in crate::store::mysql) enum FenceCheck {
    InLog(u64),
    /// Compared with the copy in a database shard that does not hold the `quokka_log` row.
    Copied(u64),
}

impl FenceCheck {
    /// The check for an INSERT to this database shard, or to a single server.
    pub(in crate::store::mysql) fn at(shard: Option<&DatabaseShard>, known: u64) -> FenceCheck {
        if shard.is_none_or(DatabaseShard::is_first) {
            FenceCheck::InLog(known)
        } else {
            FenceCheck::Copied(known)
        }
    }

    fn write_time<'s>(
        self,
        statement: &'s mut Statement,
        rows: &Rows,
        time: &str,
    ) -> &'s mut Statement {
        statement.sql("IF((SELECT edition FROM ");
        let known = match self {
            FenceCheck::InLog(known) => {
                statement.sql("quokka_log WHERE id = 1");
                known
            }
            FenceCheck::Copied(known) => {
                statement
                    .sql("quokka_editions WHERE shard = ")
                    .number(rows.partition.shard.0.into());
                known
            }
        };
        statement.sql(" LOCK IN SHARE MODE) = ").number(known).sql(", ").sql(time).sql(", NULL)")
    }
}

/// The rows of an append, as one part of an INSERT.
pub(in crate::store::mysql) struct Rows {
    partition: Partition,
    /// The id of the first event.
    first: u64,
    event_before: Option<Head>,
    /// Versions that were only read, with their commit times.
    versions_before: Vec<(EntityId, Version, i64)>,
    /// The SQL for all rows, without the time, shard and event id of the first.
    text: Vec<u8>,
    /// The number of [`OPTIONAL`] columns in `text`.
    optional: usize,
    /// The position of each row's closing parenthesis in `text`.
    ends: Vec<usize>,
}

impl Rows {
    /// `time` is the SQL expression for the commit time.
    pub(in crate::store::mysql) fn new(
        partition: &Partition,
        events: &[Event],
        time: &str,
    ) -> Rows {
        let mut rows = Statement(Vec::with_capacity(
            events.iter().map(|event| event.weight() + event.weight() / 8).sum(),
        ));
        let optional = events.iter().map(optional_columns).max().unwrap_or(0);
        let mut ends = Vec::with_capacity(events.len());
        for (number, event) in events.iter().enumerate() {
            if number > 0 {
                rows.sql(",(")
                    .sql(time)
                    .sql(",")
                    .number(partition.shard.0.into())
                    .sql(",")
                    .number(event.event_id);
            }
            row(&mut rows, event, optional);
            ends.push(rows.0.len());
            rows.sql(")");
        }
        let version_before = |event: &Event| {
            event
                .needs
                .version_before
                .map(|time| (event.entity_id.clone(), event.version.saturating_sub(1), time))
        };
        let first = events.first();
        let event_before = first.and_then(|event| event.needs.event_before.clone());
        Rows {
            partition: partition.clone(),
            first: first.map_or(0, |event| event.event_id),
            event_before,
            versions_before: events.iter().filter_map(version_before).collect(),
            text: rows.0,
            optional,
            ends,
        }
    }

    /// Writes the text for an INSERT that names `optional` columns.
    fn write(&self, statement: &mut Statement, optional: usize) {
        let (padding, mut from) = (NULL.repeat(optional - self.optional), 0);
        for end in self.ends.iter().filter(|_| !padding.is_empty()) {
            statement.0.extend_from_slice(&self.text[from..*end]);
            statement.sql(&padding);
            from = *end;
        }
        statement.0.extend_from_slice(&self.text[from..]);
    }

    pub(in crate::store::mysql) fn partition(&self) -> &Partition {
        &self.partition
    }

    /// The approximate size of an INSERT of these rows, in bytes.
    pub(in crate::store::mysql) fn len(&self) -> usize {
        let named = self.event_before.as_ref().map_or(0, |before| {
            2 * before.entity_id.as_str().len() + before.command_id.as_str().len()
        });
        let versions = self.versions_before.len();
        let checks = versions.div_ceil(VERSIONS_MAX) * CHECK_LEN + versions * VERSION_LEN;
        let padding = self.ends.len() * (OPTIONAL.len() - self.optional) * NULL.len();
        WRITTEN.len() + HEAD_LEN + CHECK_LEN + named + checks + self.text.len() + padding
    }
}

/// Builds one INSERT for all appends. In autocommit mode, it holds no lock across a round trip.
/// `fence` is `None` if an earlier INSERT in the same transaction has checked the fence.
pub(in crate::store::mysql) fn insert(
    entity_type: &EntityType,
    appends: &[&Rows],
    time: &str,
    fence: Option<FenceCheck>,
) -> Statement {
    insert_at(entity_type, appends, (time, time), fence)
}

/// Like [`insert`], but makes the server report that time: see [`reported_time`].
pub(in crate::store::mysql) fn insert_timed(
    entity_type: &EntityType,
    appends: &[&Rows],
    time: &str,
    fence: FenceCheck,
) -> Statement {
    let micros = format!("TIMESTAMPDIFF(MICROSECOND, '1970-01-01 00:00:00', {time})");
    let first_time = format!("IF(LAST_INSERT_ID({REPORTED} + {micros}), {time}, NULL)");
    insert_at(entity_type, appends, (&first_time, time), Some(fence))
}

fn insert_at(
    entity_type: &EntityType,
    appends: &[&Rows],
    (first_time, time): (&str, &str),
    fence: Option<FenceCheck>,
) -> Statement {
    let mut statement = Statement(Vec::with_capacity(appends.iter().map(|rows| rows.len()).sum()));
    let optional = appends.iter().map(|rows| rows.optional).max().unwrap_or(0);
    statement.sql("INSERT INTO ").sql(&table(entity_type)).sql(WRITTEN);
    statement.sql(&OPTIONAL[..optional].concat()).sql(") VALUES ");
    for (number, rows) in appends.iter().enumerate() {
        statement.sql(if number > 0 { ",(" } else { "(" });
        match fence.filter(|_| number == 0) {
            Some(fence) => fence.write_time(&mut statement, rows, first_time),
            None => statement.sql(time),
        };
        statement.sql(",").number(rows.partition.shard.0.into()).sql(",");
        if number == 0 {
            if_events_before_are_there(&mut statement, rows.first, appends);
            if_versions_before_are_there(&mut statement, entity_type, appends)
        } else {
            statement.number(rows.first)
        };
        rows.write(&mut statement, optional);
    }
    statement
}

/// Writes an expression for the first event's id, which is NULL if the preceding event of any
/// append is missing or different. The column is NOT NULL, so the whole statement then fails.
///
/// One subquery checks all appends, because starting a subquery costs more than ten of its rows. An
/// entity belongs to one partition, so the values for one event cannot match another. The check is
/// not in the `shard` column, because a sharding engine needs a literal there. The derived table
/// makes the server read the target table as it was before the statement.
fn if_events_before_are_there<'s>(
    statement: &'s mut Statement,
    first: u64,
    appends: &[&Rows],
) -> &'s mut Statement {
    let before: Vec<(&Partition, &Head)> = appends
        .iter()
        .filter_map(|rows| Some((&rows.partition, rows.event_before.as_ref()?)))
        .collect();
    let Some((partition, _)) = before.first() else { return statement.number(first) };
    statement.sql("(SELECT id FROM (SELECT IF(SUM(");
    statement.sql("CONCAT_WS(' ', entity_id, version, handled_at, command_id) IN (");
    statement.list(&before, |statement, (_, head)| {
        let Head { entity_id, version, handled_at, command_id, .. } = head;
        let named =
            |command_id: &CommandId| format!("{entity_id} {version} {handled_at} {command_id}");
        statement.text(&named(command_id)).sql(",").text(&named(&erased_id(*version)));
    });
    let (count, table) = (before.len(), table(&partition.entity_type));
    statement.sql(&format!(
        ")) = {count},{first},NULL) AS id FROM {table} FORCE INDEX (PRIMARY) \
         WHERE (shard, event_id) IN ("
    ));
    statement.list(&before, |statement, (partition, head)| {
        statement.sql("(").number(partition.shard.0.into()).sql(",").number(head.event_id).sql(")");
    });
    statement.sql(")) AS events_before)")
}

/// Adds a term to that id, which is 0, or NULL if a version that an event depends on is missing or
/// different.
fn if_versions_before_are_there<'s>(
    statement: &'s mut Statement,
    entity_type: &EntityType,
    appends: &[&Rows],
) -> &'s mut Statement {
    let versions: Vec<_> = appends.iter().flat_map(|rows| &rows.versions_before).collect();
    for versions in versions.chunks(VERSIONS_MAX) {
        statement.sql(" + IF((SELECT COUNT(*) FROM (SELECT 1 FROM ").sql(&table(entity_type));
        statement.sql(" FORCE INDEX (unique_version) WHERE (entity_id, version) IN (");
        statement.list(versions, |statement, (id, version, _)| {
            statement.sql("(").text(id.as_str()).sql(",").number(*version).sql(")");
        });
        statement.sql(") AND CONCAT(entity_id, ' ', ");
        statement.sql("TIMESTAMPDIFF(MICROSECOND, '1970-01-01 00:00:00', committed_at)) IN (");
        statement.list(versions, |statement, (id, _, time)| {
            statement.text(&format!("{id} {time}"));
        });
        let count = versions.len();
        statement.sql(&format!(") LIMIT {count}) AS versions_before) = {count},0,NULL)"));
    }
    statement
}

/// Wraps statements in a MariaDB compound statement whose transaction ends with it, unless killed.
pub(in crate::store::mysql) fn transaction(statements: &[&Statement]) -> Statement {
    let mut block = Statement::new(
        "BEGIN NOT ATOMIC DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN ROLLBACK; RESIGNAL; END; START TRANSACTION; ",
    );
    for statement in statements {
        block.append(statement).sql("; ");
    }
    block.sql("COMMIT; END");
    block
}

/// Like `transaction`, for MySQL, using its procedure. `None` if a statement is not valid UTF-8.
pub(in crate::store::mysql) fn call_append_all(statements: &[&Statement]) -> Option<Statement> {
    let mut texts = Vec::with_capacity(statements.len());
    for statement in statements {
        texts.push(std::str::from_utf8(statement.as_bytes()).ok()?);
    }
    let lengths: Vec<String> = texts.iter().map(|text| text.chars().count().to_string()).collect();
    let mut call = Statement::new("CALL quokka_append_all(");
    call.text(&texts.concat()).sql(", ").text(&lengths.join(",")).sql(")");
    Some(call)
}

enum Value<'e> {
    Text(&'e str),
    Number(u64),
}

/// An event's values for the [`OPTIONAL`] columns.
fn optional_values(event: &Event) -> [Option<Value<'_>>; OPTIONAL.len()] {
    let Event { caller, patch, tasks, bundle, .. } = event;
    [
        caller.as_ref().map(|caller| Value::Text(caller.as_str())),
        patch.as_ref().map(|patch| Value::Number(patch.base)),
        tasks.as_ref().map(|tasks| Value::Text(tasks.as_str())),
        bundle.as_ref().map(|part| Value::Text(part.id.0.as_str())),
        bundle.as_ref().map(|part| Value::Number(part.index.into())),
    ]
}

/// The number of [`OPTIONAL`] columns that an event needs.
fn optional_columns(event: &Event) -> usize {
    optional_values(event).iter().rposition(Option::is_some).map_or(0, |last| last + 1)
}

/// Writes the columns of a row that follow the event id, with the first `optional` of [`OPTIONAL`].
fn row(statement: &mut Statement, event: &Event, optional: usize) {
    let request = event.request_column(event.needs.is_lean);
    statement.sql(",").text(event.entity_id.as_str()).sql(",");
    statement.number(event.version).sql(",");
    statement.text(event.command_id.as_str()).sql(",").text(event.command.as_str()).sql(",");
    statement.text(outcome_column(event.outcome)).sql(",").text(&event.handler_version.0).sql(",");
    statement.text_or_null(request).sql(",").text(event.response.as_str()).sql(",");
    statement.text_or_null(event.state_column().map(Json::as_str)).sql(",");
    statement.sql(itoa::Buffer::new().format(event.handled_at)).sql(",");
    statement.number(event.shape.into()).sql(",");
    statement.number_or_null(event.bundle.as_ref().map(|part| part.size.into()));
    for value in optional_values(event).into_iter().take(optional) {
        match value {
            Some(Value::Text(text)) => statement.sql(",").text(text),
            Some(Value::Number(number)) => statement.sql(",").number(number),
            None => statement.sql(NULL),
        };
    }
}
