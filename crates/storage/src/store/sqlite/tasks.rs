//! Writes `quokka_tasks` in the transaction of an append.

use quokka_core::tasks::{Effects, Firing, IfIdentical, TaskKey};
use rusqlite::{Connection, ToSql};

const IS_THERE: &str = "SELECT 1 FROM quokka_tasks \
    WHERE entity_type = ?1 AND entity_id = ?2 AND name = ?3 AND version = ?4 AND planned_at = ?5";
const MOVE_ON: &str = "UPDATE quokka_tasks \
    SET planned_at = ?4, due_at = ?5, attempts = 0, reason = NULL \
    WHERE entity_type = ?1 AND entity_id = ?2 AND name = ?3";
const REMOVE: &str =
    "DELETE FROM quokka_tasks WHERE entity_type = ?1 AND entity_id = ?2 AND name = ?3";
const REMOVE_ALL: &str = "DELETE FROM quokka_tasks WHERE entity_type = ?1 AND entity_id = ?2";
/// Keeps an identical timer unchanged, except that a stuck one is retried.
const KEEP: &str = "UPDATE quokka_tasks SET due_at = COALESCE(due_at, ?4) \
    WHERE entity_type = ?1 AND entity_id = ?2 AND name = ?3 AND options = ?5 AND planned_at <= ?6";
const SET: &str = "INSERT OR REPLACE INTO quokka_tasks \
    (entity_type, entity_id, name, shard, version, address, webhook_id, options, planned_at, due_at, \
    origin, first_at) \
    VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?9)";

fn key(TaskKey { entity, name }: &TaskKey) -> [&str; 3] {
    [entity.entity_type.as_str(), entity.entity_id.as_str(), name.as_str()]
}

/// Whether the tasks of all fired commands still exist.
pub(super) fn are_there(connection: &Connection, effects: &Effects) -> rusqlite::Result<bool> {
    for Firing { task, version, planned, .. } in &effects.fired {
        let [entity_type, id, name] = key(task);
        let values = (entity_type, id, name, version.cast_signed(), planned);
        if !connection.prepare_cached(IS_THERE)?.exists(values)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Applies `effects` for a commit at `now`, in milliseconds.
pub(super) fn write(connection: &Connection, effects: &Effects, now: i64) -> rusqlite::Result<()> {
    let run = |sql, task, more: &[&dyn ToSql]| {
        let key = key(task);
        let values = key.iter().map(|part| part as &dyn ToSql).chain(more.iter().copied());
        connection.prepare_cached(sql)?.execute(rusqlite::params_from_iter(values))
    };
    for Firing { task, next, .. } in &effects.fired {
        match next {
            Some(next) => run(MOVE_ON, task, &[next, next.max(&now)])?,
            None => run(REMOVE, task, &[])?,
        };
    }
    for (task, change) in &effects.changes {
        let Some(new) = change else {
            let [entity_type, id, _] = key(task);
            match task.removes() {
                Some(name) => {
                    connection.prepare_cached(REMOVE)?.execute([entity_type, id, name])?
                }
                None => connection.prepare_cached(REMOVE_ALL)?.execute([entity_type, id])?,
            };
            continue;
        };
        let kept_until = match new.if_identical() {
            IfIdentical::Replace => None,
            IfIdentical::KeepOverdue => Some(now),
            IfIdentical::Keep => Some(i64::MAX),
        };
        if let Some(until) = kept_until
            && run(KEEP, task, &[&now, &new.options.as_str(), &until])? > 0
        {
            continue;
        }
        let ((planned, due), version) = (new.times(now), new.version.cast_signed());
        let origin = new.origin.cast_signed();
        let (id, options) = (&new.webhook_id, new.options.as_str());
        run(
            SET,
            task,
            &[&new.shard.0, &version, &new.address, id, &options, &planned, &due, &origin],
        )?;
    }
    Ok(())
}
