//! Builds SQL statements. Values are added only as numbers or through [`Statement::text`], and
//! table names only through [`table`].
//!
//! All statements use the text protocol, which takes one round trip and needs no prepared
//! statements on each connection. The session's `sql_mode` enables backslash escapes (see
//! `dialect`).

mod heads;
mod insert;
pub(super) mod listing;
mod text;

use crate::store::{Content, Lease, reader};
pub(super) use heads::{ends, heads};
pub(super) use insert::{
    FenceCheck, NOW, Rows, SET_TIME, call_append_all, insert, insert_timed, reported_time,
    select_reported, set_time, transaction,
};
use quokka_core::{CommandId, EntityId, EntityType, Partition, ShardId, Version};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::LazyLock;
pub(super) use text::{Statement, table, with_values};

/// The columns of an event, in the order in which they are decoded. `state` and `state_base`
/// follow.
const COLUMNS: &str = "event_id, entity_id, version, command_id, command_name, outcome, handler_version, request, response, handled_at, \
    TIMESTAMPDIFF(MICROSECOND, '1970-01-01 00:00:00', committed_at), bundle_id, bundle_size, bundle_index, caller, shape, tasks";

static WITHOUT_STATE: LazyLock<String> = LazyLock::new(|| reader::without_state(COLUMNS));

/// Whether a read waits for commits in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadMode {
    AtOnce,
    /// A two-phase commit becomes visible on one server before the other, where its rows are
    /// already written and locked. A reader that has seen part of it sees all of it with a locking
    /// read.
    AfterCommits,
}

impl ReadMode {
    fn lock(self) -> &'static str {
        match self {
            ReadMode::AtOnce => "",
            ReadMode::AfterCommits => " LOCK IN SHARE MODE",
        }
    }
}

/// The largest event id of a partition.
pub(super) fn head(partition: &Partition, read_mode: ReadMode) -> Statement {
    let (table, shard, lock) = (table(&partition.entity_type), partition.shard, read_mode.lock());
    Statement::new(&format!(
        "SELECT COALESCE(MAX(event_id), 0) FROM {table} WHERE shard = {shard}{lock}"
    ))
}

/// Sets `restored` to `next` if it still equals `expected`.
pub(super) fn raise_restored(expected: u64, next: u64) -> Statement {
    Statement::new(&format!(
        "UPDATE quokka_log SET restored = {next} WHERE id = 1 AND restored = {expected}"
    ))
}

/// Events of a partition above an id, in the order of their ids.
pub(super) fn read(partition: &Partition, after: u64, limit: usize) -> Statement {
    let (table, shard) = (table(&partition.entity_type), partition.shard);
    Statement::new(&format!(
        "SELECT {COLUMNS}, state, state_base FROM {table} FORCE INDEX (PRIMARY) \
         WHERE shard = {shard} AND event_id > {after} ORDER BY event_id LIMIT {limit}"
    ))
}

/// The events in some ranges of ids, each prefixed with its shard.
pub(super) fn read_ranges(
    entity_type: &EntityType,
    ranges: &[(ShardId, RangeInclusive<u64>)],
) -> Statement {
    let range = |(shard, ids): &(ShardId, RangeInclusive<u64>)| {
        format!("(shard = {shard} AND event_id BETWEEN {} AND {})", ids.start(), ids.end())
    };
    let (table, ranges) = (table(entity_type), Vec::from_iter(ranges.iter().map(range)));
    Statement::new(&format!(
        "SELECT shard, {COLUMNS}, state, state_base FROM {table} FORCE INDEX (PRIMARY) \
         WHERE {} ORDER BY shard, event_id",
        ranges.join(" OR ")
    ))
}

/// Starts a query that finds rows by entity id and version. The caller appends the condition.
fn by_version(columns: &str, entity_type: &EntityType) -> Statement {
    let table = table(entity_type);
    Statement::new(&format!("SELECT {columns} FROM {table} FORCE INDEX (unique_version) WHERE "))
}

fn select(entity_type: &EntityType, content: Content) -> Statement {
    match content {
        Content::Whole => by_version(&format!("{COLUMNS}, state, state_base"), entity_type),
        Content::WithoutState => by_version(&WITHOUT_STATE, entity_type),
    }
}

/// Appends the condition that `(entity_id, version)` is the newest of each id. Each MAX is one
/// index dive before the rows are read as a few ranges of the same index. On both engines, this is
/// the fastest form that never scans an entity's versions.
fn are_newest(
    statement: &mut Statement,
    entity_type: &EntityType,
    ids: &[EntityId],
    read_mode: ReadMode,
) {
    let table = table(entity_type);
    statement.sql("(entity_id, version) IN (").list(ids, |statement, id| {
        statement.sql("(").text(id.as_str()).sql(",(SELECT MAX(version) FROM ").sql(&table);
        statement.sql(" WHERE entity_id = ").text(id.as_str()).sql(read_mode.lock()).sql("))");
    });
    statement.sql(")");
}

/// The newest event of each id.
pub(super) fn newest(entity_type: &EntityType, ids: &[EntityId]) -> Statement {
    let mut statement = select(entity_type, Content::Whole);
    are_newest(&mut statement, entity_type, ids, ReadMode::AtOnce);
    statement
}

/// The newest event of each id, and the events back to the base of its patch. Those come without
/// their requests and responses.
///
/// The ids are joined by a range, which makes the server plan an index range for each entity. With
/// an equality, it would read all versions of the entity.
pub(super) fn newest_with_chains(entity_type: &EntityType, ids: &[EntityId]) -> Statement {
    static SELECT: LazyLock<String> = LazyLock::new(|| {
        let of_newest =
            "IF(version = newest.high, request, NULL), IF(version = newest.high, response, '')";
        let columns = COLUMNS.replace("request, response", of_newest);
        format!("SELECT {columns}, state, state_base FROM (")
    });
    let ends =
        "entity_id AS id, version AS high, LEAST(COALESCE(state_base, version), version) AS low";
    let mut statement = Statement::new(&SELECT);
    statement.append(&by_version(ends, entity_type));
    are_newest(&mut statement, entity_type, ids, ReadMode::AtOnce);
    statement.sql(") AS newest STRAIGHT_JOIN ").sql(&table(entity_type)).sql(
        " FORCE INDEX (unique_version) ON entity_id >= newest.id AND entity_id <= newest.id \
         AND version >= newest.low AND version <= newest.high",
    );
    statement
}

/// The first `limit` events of these ids, in the order of ids and versions. A request, response or
/// state of more than `bytes_max` bytes is replaced by an empty string.
pub(super) fn histories(
    entity_type: &EntityType,
    ids: &[EntityId],
    limit: usize,
    bytes_max: usize,
) -> Statement {
    let small = |column| format!("IF(OCTET_LENGTH({column}) > {bytes_max}, '', {column})");
    let documents = format!("{}, {}", small("request"), small("response"));
    let (columns, state) = (COLUMNS.replace("request, response", &documents), small("state"));
    let mut statement = by_version(&format!("{columns}, {state}, state_base"), entity_type);
    statement.sql("entity_id IN (").list(ids, |statement, id| _ = statement.text(id.as_str()));
    statement.sql(") ORDER BY entity_id, version LIMIT ").number(limit as u64);
    statement
}

/// The columns of an event's position.
const POSITION: &str =
    "version, event_id, TIMESTAMPDIFF(MICROSECOND, '1970-01-01 00:00:00', committed_at)";

/// Each id, with the position of its newest event.
pub(super) fn newest_positions(
    entity_type: &EntityType,
    ids: &[EntityId],
    read_mode: ReadMode,
) -> Statement {
    let mut statement = by_version(&format!("entity_id, {POSITION}"), entity_type);
    are_newest(&mut statement, entity_type, ids, read_mode);
    statement.sql(read_mode.lock());
    statement
}

/// The columns that identify an event.
const TIMED_HEAD: &str = "event_id, entity_id, version, handled_at, command_id, \
    TIMESTAMPDIFF(MICROSECOND, '1970-01-01 00:00:00', committed_at)";

/// Identifies the newest event of each id.
pub(super) fn newest_heads(entity_type: &EntityType, ids: &[EntityId]) -> Statement {
    let mut statement = by_version(TIMED_HEAD, entity_type);
    are_newest(&mut statement, entity_type, ids, ReadMode::AtOnce);
    statement
}

/// Identifies at most `limit` events of entities, from the given version of each.
pub(super) fn since(
    entity_type: &EntityType,
    versions: &[(EntityId, Version)],
    limit: usize,
) -> Statement {
    let mut statement =
        rows_since(TIMED_HEAD, entity_type, versions.iter().map(|(id, it)| (id, *it)));
    statement.sql(" LIMIT ").number(limit as u64);
    statement
}

/// Selects the rows of entities from the given version of each, as one index range per entity.
pub(super) fn rows_since<'v>(
    columns: &str,
    entity_type: &EntityType,
    versions: impl Iterator<Item = (&'v EntityId, Version)>,
) -> Statement {
    let mut by_start: BTreeMap<Version, Vec<&EntityId>> = BTreeMap::new();
    versions.for_each(|(id, version)| by_start.entry(version).or_default().push(id));
    let mut statement = by_version(columns, entity_type);
    for (at, (version, ids)) in by_start.iter().enumerate() {
        statement.sql(if at == 0 { "(" } else { " OR (" }).sql("version >= ").number(*version);
        statement.sql(" AND entity_id IN (");
        statement.list(ids, |statement, id| _ = statement.text(id.as_str())).sql("))");
    }
    statement
}

/// The ids that have a first event. Neighboring uncommitted rows cost nothing here, whereas
/// [`newest`] has to skip them.
pub(super) fn have_begun(entity_type: &EntityType, ids: &[EntityId]) -> Statement {
    let mut statement = by_version("entity_id", entity_type);
    statement.sql("entity_id IN (");
    statement.list(ids, |statement, id| _ = statement.text(id.as_str())).sql(") AND version = 1");
    statement
}

/// The positions of some versions of an entity.
pub(super) fn positions(
    entity_type: &EntityType,
    id: &EntityId,
    versions: &[Version],
) -> Statement {
    let mut statement = by_version(POSITION, entity_type);
    statement.sql("entity_id = ").text(id.as_str()).sql(" AND version IN (");
    statement
        .list(versions, |statement, version| _ = statement.number(*version))
        .sql(") ORDER BY version");
    statement
}

/// The events of commands, without their states.
pub(super) fn find(
    entity_type: &EntityType,
    commands: &[(EntityId, CommandId)],
    read_mode: ReadMode,
) -> Statement {
    let mut statement = Statement::new("SELECT ");
    statement.sql(&WITHOUT_STATE).sql(" FROM ").sql(&table(entity_type));
    statement.sql(" FORCE INDEX (unique_command) WHERE (entity_id, command_id) IN (").list(
        commands,
        |statement, (id, command_id)| {
            statement.sql("(").text(id.as_str()).sql(",").text(command_id.as_str()).sql(")");
        },
    );
    statement.sql(")").sql(read_mode.lock());
    statement
}

/// The stored states of some entities, each in a range of versions.
pub(super) fn states(
    entity_type: &EntityType,
    wanted: &[(EntityId, RangeInclusive<Version>)],
) -> Statement {
    let mut statement = by_version("entity_id, version, state, state_base", entity_type);
    for (at, (id, versions)) in wanted.iter().enumerate() {
        statement.sql(if at == 0 { "(" } else { " OR (" });
        statement.sql("entity_id = ").text(id.as_str());
        statement.sql(&format!(
            " AND version BETWEEN {} AND {})",
            versions.start(),
            versions.end()
        ));
    }
    statement
}

/// An entity's events above a version, in the order of their versions.
pub(super) fn versions(
    entity_type: &EntityType,
    id: &EntityId,
    after: Version,
    limit: usize,
    content: Content,
) -> Statement {
    let mut statement = select(entity_type, content);
    statement.sql("entity_id = ").text(id.as_str());
    statement.sql(&format!(" AND version > {after} ORDER BY version LIMIT {limit}"));
    statement
}

/// A tiny write. Once it is durable, so is everything committed before it.
pub(super) fn barrier(slot: u16) -> Statement {
    Statement::new(&format!(
        "INSERT INTO quokka_barrier (slot, writes) VALUES ({slot}, 1) \
         ON DUPLICATE KEY UPDATE writes = writes + 1"
    ))
}

/// Replaces the lease if it equals `expected`, or inserts it if `expected` is `None`.
pub(super) fn swap_lease(expected: Option<&Lease>, next: &Lease, member: &str) -> Statement {
    let mut statement = Statement::new(if expected.is_some() { "UPDATE" } else { "INSERT INTO" });
    statement.sql(" quokka_lease SET id = 1, holder = ").text_or_null(next.holder.as_deref());
    statement.sql(", member = ").text(member);
    statement.sql(", term = ").number(next.term.0).sql(", beat = ").number(next.beat);
    if let Some(expected) = expected {
        statement.sql(" WHERE id = 1 AND holder <=> ").text_or_null(expected.holder.as_deref());
        statement
            .sql(" AND term = ")
            .number(expected.term.0)
            .sql(" AND beat = ")
            .number(expected.beat);
    }
    statement
}

/// Inserts the initial row of `quokka_log`. Fails with a duplicate key if it exists.
pub(super) fn insert_log() -> Statement {
    Statement::new("INSERT INTO quokka_log (id, edition, erased, restored) VALUES (1, 0, 0, 0)")
}

/// Inserts the single row of `quokka_meta`. Fails with a duplicate key if it exists.
pub(super) fn insert_meta(schema_version: u32, shards: u16, secret: &[u8; 32]) -> Statement {
    let secret = data_encoding::HEXLOWER.encode(secret);
    Statement::new(&format!(
        "INSERT INTO quokka_meta (id, schema_version, shards, log_secret) \
         VALUES (1, {schema_version}, {shards}, x'{secret}')"
    ))
}

/// Creates a table from its schema file, replacing `{table}` with its name. The file must be one
/// statement without semicolons.
pub(super) fn create(file: &str, table: &str) -> Statement {
    Statement::new(&file.replace("{table}", table))
}

/// Checks that a table exists, without reading any row.
pub(super) fn select_nothing(table: &str) -> Statement {
    Statement::new(&format!("SELECT 1 FROM {table} LIMIT 0"))
}

/// Checks that rows may be inserted and read, without inserting any.
pub(super) fn insert_nothing(table: &str) -> Statement {
    Statement::new(&format!("INSERT INTO {table} SELECT * FROM {table} WHERE FALSE"))
}

/// The tables that have all of these columns, with these privileges for the user. Excludes views.
pub(super) fn tables(columns: &[&str], privileges: &[&str]) -> Statement {
    let mut statement = Statement::new(
        "SELECT TABLE_NAME FROM information_schema.COLUMNS JOIN information_schema.TABLES USING (TABLE_SCHEMA, TABLE_NAME) WHERE TABLE_SCHEMA = DATABASE() AND TABLE_TYPE = 'BASE TABLE' AND COLUMN_NAME IN (",
    );
    for (number, column) in columns.iter().enumerate() {
        statement.sql(if number > 0 { ", " } else { "" }).text(column);
    }
    statement.sql(")");
    for privilege in privileges {
        statement.sql(" AND FIND_IN_SET(").text(privilege).sql(", `PRIVILEGES`)");
    }
    statement.sql(&format!(" GROUP BY TABLE_NAME HAVING COUNT(*) = {}", columns.len()));
    statement
}

/// The unique keys of a table, or of all tables: the table's name, and the key's columns in order.
pub(super) fn keys(entity_type: Option<&EntityType>) -> Statement {
    let mut statement = Statement::new(
        "SELECT TABLE_NAME, GROUP_CONCAT(COLUMN_NAME ORDER BY SEQ_IN_INDEX) \
         FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = DATABASE() AND NON_UNIQUE = 0",
    );
    if let Some(entity_type) = entity_type {
        statement.sql(" AND TABLE_NAME = ").text(entity_type.as_str());
    }
    statement.sql(" GROUP BY TABLE_NAME, INDEX_NAME");
    statement
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_escape_special_characters() {
        for (text, literal) in [
            ("", "''"),
            ("plain \u{1f363} \"quoted\" %_", "'plain \u{1f363} \"quoted\" %_'"),
            ("it's", r"'it\'s'"),
            (r#"{"a":"\u0000\\"}"#, r#"'{"a":"\\u0000\\\\"}'"#),
            ("\0\u{1a}\n", "'\\0\\Z\n'"),
            ("\\", r"'\\'"),
            ("');DROP TABLE x;--", r"'\');DROP TABLE x;--'"),
        ] {
            assert_eq!(Statement(Vec::new()).text(text).as_bytes(), literal.as_bytes(), "{text:?}");
        }
    }
}
