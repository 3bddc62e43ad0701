//! The statements, as text: values get into them by [`Statement::text`] and by numbers only, names
//! by [`table`] only.
//!
//! All statements go through the text protocol: one round trip each, without a prepared statement
//! on every connection to keep alive. The session's `sql_mode` lets a backslash escape (see
//! `pool`).

mod insert;
mod text;

use super::server::{INCARNATION, IS_READ_ONLY};
use crate::store::{Content, Lease};
pub(super) use insert::{
    Edition, NOW, Rows, SET_TIME, call_append_all, insert, set_time, transaction,
};
use quokka_core::{CommandId, EntityId, EntityType, Partition, Version};
use std::ops::RangeInclusive;
pub(super) use text::{Statement, table, with_values};

/// Columns of a whole event in the order in which rows are read; `state` and `state_base` follow.
const COLUMNS: &str = "event_id, entity_id, version, command_id, command_name, outcome, handler_version, request, response, handled_at, \
    TIMESTAMPDIFF(MICROSECOND, '1970-01-01 00:00:00', committed_at), bundle_id, bundle_size, bundle_index, caller, shape, tasks";

/// Whether a read waits for the commits that are under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sight {
    AtOnce,
    /// A two-phase commit shows on one server before the other, where its rows are written and
    /// locked by then. So who has seen a part of it and then reads in this way sees all of it.
    AfterCommits,
}

impl Sight {
    fn lock(self) -> &'static str {
        match self {
            Sight::AtOnce => "",
            Sight::AfterCommits => " LOCK IN SHARE MODE",
        }
    }
}

/// The largest event id of a partition.
pub(super) fn head(partition: &Partition, sight: Sight) -> Statement {
    let (table, shard, lock) = (table(&partition.entity_type), partition.shard, sight.lock());
    Statement::new(&format!(
        "SELECT COALESCE(MAX(event_id), 0) FROM {table} WHERE shard = {shard}{lock}"
    ))
}

/// The heads of partitions, each with its place in `partitions`, 0 where one has no events; behind
/// them what all nodes have to know of the log, and which server answers. Each MAX is one dive into the index before anything
/// is run; a GROUP BY would be as good only where the server's statistics are, since one of the
/// servers then reads the whole table instead of jumping.
pub(super) fn heads(partitions: &[Partition]) -> Statement {
    let mut statement = Statement(Vec::new());
    for (place, partition) in partitions.iter().enumerate() {
        let (table, shard) = (table(&partition.entity_type), partition.shard);
        statement.sql(if place == 0 { "" } else { " UNION ALL " }).sql(&format!(
            "SELECT {place}, COALESCE(MAX(event_id), 0) FROM {table} WHERE shard = {shard}"
        ));
    }
    with_log(statement, partitions.len())
}

/// The same with one SELECT for each entity type, which dives once for each shard of a list. For
/// Vitess, where reading a SELECT costs more than running it.
pub(super) fn heads_by_lists(partitions: &[Partition]) -> Statement {
    let (mut statement, mut first) = (Statement(Vec::new()), 0);
    for of_type in partitions.chunk_by(|one, next| one.entity_type == next.entity_type) {
        statement.sql(if first == 0 { "SELECT " } else { " UNION ALL SELECT " }).number(first);
        statement.sql(" + wanted.place - 1, COALESCE((SELECT event_id FROM ");
        statement.sql(&table(&of_type[0].entity_type)).sql(
            " AS log FORCE INDEX (PRIMARY) WHERE log.shard = wanted.shard \
             ORDER BY log.shard DESC, log.event_id DESC LIMIT 1), 0) FROM JSON_TABLE('[",
        );
        statement.list(of_type, |statement, one| _ = statement.number(one.shard.0.into())).sql(
            "]', '$[*]' COLUMNS (place FOR ORDINALITY, shard SMALLINT UNSIGNED PATH '$')) AS wanted",
        );
        first += of_type.len() as u64;
    }
    with_log(statement, partitions.len())
}

fn with_log(mut statement: Statement, heads: usize) -> Statement {
    for (place, column) in (heads as u64..).zip(["erased", "restored", "edition"]) {
        statement.sql(" UNION ALL SELECT ").number(place).sql(", ").sql(column);
        statement.sql(" FROM quokka_log WHERE id = 1");
    }
    for (place, value) in (heads as u64 + 3..).zip([INCARNATION, IS_READ_ONLY]) {
        statement.sql(" UNION ALL SELECT ").number(place).sql(", ").sql(value);
    }
    statement
}

/// Of each partition the newest event and the one at the place that is given, each behind the
/// partition's place in `wanted`; then what all nodes have to know of the log, and at the place
/// after the last one, which server answers.
pub(super) fn ends(wanted: &[(Partition, u64)]) -> Statement {
    let mut statement = Statement(Vec::new());
    for (place, (partition, known)) in wanted.iter().enumerate() {
        let (table, shard) = (table(&partition.entity_type), partition.shard);
        statement.sql(&format!(
            "SELECT {place}, event_id, entity_id, version, handled_at, command_id FROM {table} \
             FORCE INDEX (PRIMARY) WHERE shard = {shard} AND event_id IN \
             ({known}, (SELECT MAX(event_id) FROM {table} WHERE shard = {shard})) UNION ALL "
        ));
    }
    statement.sql("SELECT NULL, erased, NULL, restored, CAST(edition AS SIGNED), NULL FROM quokka_log WHERE id = 1");
    statement.sql(" UNION ALL SELECT ").number(wanted.len() as u64);
    statement.sql(&format!(", {INCARNATION}, NULL, {IS_READ_ONLY}, NULL, NULL"));
    statement
}

/// Puts another number in the place of `restored`, where that is still as it was seen.
pub(super) fn raise_restored(seen: u64, next: u64) -> Statement {
    Statement::new(&format!(
        "UPDATE quokka_log SET restored = {next} WHERE id = 1 AND restored = {seen}"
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

/// Starts a query that finds rows by entity id and version. The caller appends the condition.
fn by_version(columns: &str, entity_type: &EntityType) -> Statement {
    let table = table(entity_type);
    Statement::new(&format!("SELECT {columns} FROM {table} FORCE INDEX (unique_version) WHERE "))
}

fn select(entity_type: &EntityType, content: Content) -> Statement {
    let state = match content {
        Content::Whole => "state, state_base",
        Content::WithoutState => "NULL, NULL",
    };
    by_version(&format!("{COLUMNS}, {state}"), entity_type)
}

/// `(entity_id, version)` is the newest one of each id. Each MAX is one dive into the index, done
/// before the rows are read, which are then a few ranges of the same index: the fastest way on both
/// servers that never walks an entity's versions.
fn are_newest(statement: &mut Statement, entity_type: &EntityType, ids: &[EntityId], sight: Sight) {
    let table = table(entity_type);
    statement.sql("(entity_id, version) IN (").list(ids, |statement, id| {
        statement.sql("(").text(id.as_str()).sql(",(SELECT MAX(version) FROM ").sql(&table);
        statement.sql(" WHERE entity_id = ").text(id.as_str()).sql(sight.lock()).sql("))");
    });
    statement.sql(")");
}

/// The newest event of each id.
pub(super) fn newest(entity_type: &EntityType, ids: &[EntityId]) -> Statement {
    let mut statement = select(entity_type, Content::Whole);
    are_newest(&mut statement, entity_type, ids, Sight::AtOnce);
    statement
}

/// Columns that say where an event stands.
const PLACE: &str =
    "entity_id, version, event_id, TIMESTAMPDIFF(MICROSECOND, '1970-01-01 00:00:00', committed_at)";

/// Where the newest event of each id stands.
pub(super) fn newest_places(entity_type: &EntityType, ids: &[EntityId], sight: Sight) -> Statement {
    let mut statement = by_version(PLACE, entity_type);
    are_newest(&mut statement, entity_type, ids, sight);
    statement.sql(sight.lock());
    statement
}

/// Those of the ids that have a first event. Rows of other transactions beside them cost nothing,
/// while [`newest`] has to pass over those that it may not see yet.
pub(super) fn have_begun(entity_type: &EntityType, ids: &[EntityId]) -> Statement {
    let mut statement = by_version("entity_id", entity_type);
    statement.sql("entity_id IN (");
    statement.list(ids, |statement, id| _ = statement.text(id.as_str())).sql(") AND version = 1");
    statement
}

/// Where some versions of an entity stand.
pub(super) fn places(entity_type: &EntityType, id: &EntityId, versions: &[Version]) -> Statement {
    let mut statement = by_version(PLACE, entity_type);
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
    sight: Sight,
) -> Statement {
    let mut statement = Statement::new("SELECT ");
    statement.sql(COLUMNS).sql(", NULL, NULL FROM ").sql(&table(entity_type));
    statement.sql(" FORCE INDEX (unique_command) WHERE (entity_id, command_id) IN (").list(
        commands,
        |statement, (id, command_id)| {
            statement.sql("(").text(id.as_str()).sql(",").text(command_id.as_str()).sql(")");
        },
    );
    statement.sql(")").sql(sight.lock());
    statement
}

/// What the rows of some entities, each between two versions, say of their states.
pub(super) fn states(
    entity_type: &EntityType,
    wanted: &[(EntityId, RangeInclusive<Version>)],
) -> Statement {
    let select = by_version("entity_id, version, state, state_base", entity_type);
    let mut statement = Statement(Vec::new());
    for (at, (id, versions)) in wanted.iter().enumerate() {
        statement.sql(if at == 0 { "(" } else { " UNION ALL (" }).append(&select);
        statement.sql("entity_id = ").text(id.as_str());
        statement.sql(&format!(
            " AND version BETWEEN {} AND {})",
            versions.start(),
            versions.end()
        ));
    }
    statement
}

/// The columns that a table of an earlier version of the schema lacks, each with the definition
/// that the file of the table gives it.
pub(super) const ADDED: [(&str, &str); 7] = [
    (
        "state_base",
        "BIGINT UNSIGNED NULL COMMENT 'NULL: state is whole; else state is a JSON Patch from the version before, and this the closest version below with a whole one'",
    ),
    (
        "bundle_id",
        "VARCHAR(20) CHARACTER SET ascii COLLATE ascii_bin NULL COMMENT 'the bundle that the event is a part of; NULL where its command came alone'",
    ),
    (
        "bundle_size",
        "INT UNSIGNED NULL COMMENT 'how many events the bundle made; NULL where bundle_id is'",
    ),
    (
        "bundle_index",
        "INT UNSIGNED NULL COMMENT 'place of the command in the bundle, from 0; NULL where bundle_id is'",
    ),
    (
        "caller",
        "TEXT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NULL COMMENT 'JSON: who sent the command; NULL where nobody was asked'",
    ),
    (
        "shape",
        "INT UNSIGNED NULL COMMENT 'how many functions of the reshape list of its type the state has seen; NULL: as 0'",
    ),
    (
        "tasks",
        "LONGTEXT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NULL COMMENT 'JSON: what the event set and cancelled; NULL where that is nothing'",
    ),
];

/// Adds some of the columns of [`ADDED`], all of them or none.
pub(super) fn add_columns(entity_type: &EntityType, columns: &[(&str, &str)]) -> Statement {
    let mut statement = Statement::new("ALTER TABLE ");
    statement.sql(&table(entity_type)).list(columns, |statement, (name, definition)| {
        statement.sql(" ADD COLUMN ").sql(name).sql(" ").sql(definition);
    });
    statement
}

/// The names of a table's columns.
pub(super) fn columns(entity_type: &EntityType) -> Statement {
    let mut statement = Statement::new(
        "SELECT COLUMN_NAME FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = ",
    );
    statement.text(entity_type.as_str());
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

/// The ids that come next after one, existing or not: at most `limit`, of the first `entries`
/// entries of the index.
///
/// The servers can jump from id to id in this index, but only one of them does so whatever its
/// statistics say; so the reading is bounded here. An id with more entries than that is passed in
/// one step, since the next statement starts after it.
pub(super) fn ids_after(
    entity_type: &EntityType,
    after: &str,
    entries: usize,
    limit: usize,
) -> Statement {
    let mut statement = Statement::new("SELECT DISTINCT entity_id FROM (");
    statement.append(&by_version("entity_id", entity_type)).sql("entity_id > ").text(after);
    statement.sql(" ORDER BY entity_id LIMIT ").number(entries as u64);
    statement.sql(") AS entries ORDER BY entity_id LIMIT ").number(limit as u64);
    statement
}

/// The first id after this one that has a state among that many entries; where none has, the id of
/// the last of them, and NULL where there is no entry.
///
/// What comes out has to be looked at once more: it may be deleted, and of the last id, only some
/// entries may have been seen. An id with a great many entries is passed in one step, since the
/// next statement starts after it.
pub(super) fn next_existing(entity_type: &EntityType, after: &str, entries: usize) -> Statement {
    let mut statement = Statement::new(
        "SELECT COALESCE(MIN(IF(is_there, entity_id, NULL)), MAX(entity_id)) AS entity_id FROM (",
    );
    statement.append(&by_version("entity_id, state IS NOT NULL AS is_there", entity_type));
    statement.sql("entity_id > ").text(after);
    statement.sql(" ORDER BY entity_id LIMIT ").number(entries as u64).sql(") AS entries");
    statement
}

/// Those of the ids that exist, with their newest versions.
pub(super) fn existing(entity_type: &EntityType, ids: &[EntityId]) -> Statement {
    let mut statement = by_version("entity_id, version", entity_type);
    are_newest(&mut statement, entity_type, ids, Sight::AtOnce);
    statement.sql(" AND state IS NOT NULL ORDER BY entity_id");
    statement
}

/// A tiny write; what was committed before it is durable once it is.
pub(super) fn barrier(slot: u16) -> Statement {
    Statement::new(&format!(
        "INSERT INTO quokka_barrier (slot, writes) VALUES ({slot}, 1) \
         ON DUPLICATE KEY UPDATE writes = writes + 1"
    ))
}

/// Puts a lease in the place of one that was seen; where none was, enters it.
pub(super) fn swap_lease(seen: Option<&Lease>, next: &Lease, member: &str) -> Statement {
    let mut statement = Statement::new(if seen.is_some() { "UPDATE" } else { "INSERT INTO" });
    statement.sql(" quokka_lease SET id = 1, holder = ").text_or_null(next.holder.as_deref());
    statement.sql(", member = ").text(member);
    statement.sql(", term = ").number(next.term.0).sql(", beat = ").number(next.beat);
    if let Some(seen) = seen {
        statement.sql(" WHERE id = 1 AND holder <=> ").text_or_null(seen.holder.as_deref());
        statement.sql(" AND term = ").number(seen.term.0).sql(" AND beat = ").number(seen.beat);
    }
    statement
}

/// Enters a log of which nothing was archived, erased or restored yet; a duplicate key where there
/// is one.
pub(super) fn insert_log() -> Statement {
    Statement::new("INSERT INTO quokka_log (id, edition, erased, restored) VALUES (1, 0, 0, 0)")
}

/// Enters the database's one row; a duplicate key where it has one.
pub(super) fn insert_meta(schema_version: u32, shards: u16, secret: &[u8; 32]) -> Statement {
    let secret = data_encoding::HEXLOWER.encode(secret);
    Statement::new(&format!(
        "INSERT INTO quokka_meta (id, schema_version, shards, log_secret) \
         VALUES (1, {schema_version}, {shards}, x'{secret}')"
    ))
}

/// Makes a table from its file; `{table}` in it is the table's name. The semicolon-free text is one
/// statement.
pub(super) fn create(file: &str, table: &str) -> Statement {
    Statement::new(&file.replace("{table}", table))
}

/// Reads no row: it shows that the table is there.
pub(super) fn select_nothing(table: &str) -> Statement {
    Statement::new(&format!("SELECT 1 FROM {table} LIMIT 0"))
}

/// Inserts no row: it shows that rows may be inserted and read.
pub(super) fn insert_nothing(table: &str) -> Statement {
    Statement::new(&format!("INSERT INTO {table} SELECT * FROM {table} WHERE FALSE"))
}

/// The tables that have all of these columns; a view is none.
pub(super) fn tables(columns: &[&str]) -> Statement {
    let mut statement = Statement::new(
        "SELECT TABLE_NAME FROM information_schema.COLUMNS JOIN information_schema.TABLES USING (TABLE_SCHEMA, TABLE_NAME) WHERE TABLE_SCHEMA = DATABASE() AND TABLE_TYPE = 'BASE TABLE' AND COLUMN_NAME IN (",
    );
    for (number, column) in columns.iter().enumerate() {
        statement.sql(if number > 0 { ", " } else { "" }).text(column);
    }
    statement.sql(&format!(") GROUP BY TABLE_NAME HAVING COUNT(*) = {}", columns.len()));
    statement
}

/// The unique keys of a table, each with its columns in order.
pub(super) fn keys(entity_type: &EntityType) -> Statement {
    let mut statement = Statement::new(
        "SELECT GROUP_CONCAT(COLUMN_NAME ORDER BY SEQ_IN_INDEX) FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = DATABASE() AND NON_UNIQUE = 0 AND TABLE_NAME = ",
    );
    statement.text(entity_type.as_str()).sql(" GROUP BY INDEX_NAME");
    statement
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_escape_what_would_end_or_change_them() {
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
