//! What happens to tasks without an event. Each change names the task as it was read, and does
//! nothing where that was cancelled, replaced or fired since.

use super::due::{Due, by};
use super::row::{IS_TASK, Row, exists, key_values, now, of_entity};
use crate::store::table::text;
use crate::store::{Dialect, Sql, SqlStore, Store, StoreError, Whereabouts};
use quokka_core::{EntityKey, Json, ShardId};
use sea_query::Value;
use std::collections::BTreeMap;

/// The most characters of a reason.
const REASON_MAX: usize = 500;

/// What is noted of a task that stays.
#[derive(Debug, Clone, Copy)]
pub struct Retry<'r> {
    /// After how many milliseconds it is tried again; none where it is stuck.
    pub after: Option<i64>,
    /// How often it was tried in vain.
    pub attempts: u32,
    /// Why, the last time.
    pub reason: Option<&'r str>,
    /// What came of a call. From then on the task only fires the command that gets this.
    pub answer: Option<&'r Json>,
}

/// Runs a statement on a row, where that is still as seen and `also` holds; whether it was.
async fn change(
    store: &dyn SqlStore,
    row: &Row,
    (statement, mut values): (String, Vec<Value>),
    also: &str,
) -> Result<bool, StoreError> {
    let Row { task, version, planned_at, .. } = row;
    values.extend(key_values(task));
    let text = format!(
        "{statement} WHERE {IS_TASK} AND version = {version} AND planned_at = {planned_at}{also}"
    );
    let at = Whereabouts::Entity(&task.entity.entity_id);
    Ok(store.execute_at(at, vec![Sql { text, values }]).await? > 0)
}

/// Ends a task; whether it was there.
pub async fn remove(store: &dyn SqlStore, row: &Row) -> Result<bool, StoreError> {
    change(store, row, ("DELETE FROM quokka_tasks".into(), Vec::new()), "").await
}

/// Has a repeated task wait for its next time; whether it was there.
pub async fn move_on(store: &dyn SqlStore, row: &Row, next: i64) -> Result<bool, StoreError> {
    let due_at = next.max(row.now);
    let update = format!(
        "UPDATE quokka_tasks SET planned_at = {next}, due_at = {due_at}, attempts = 0, reason = NULL"
    );
    change(store, row, (update, Vec::new()), "").await
}

/// Notes when a task is tried again; whether that changed its row.
pub async fn retry(store: &dyn SqlStore, row: &Row, next: Retry<'_>) -> Result<bool, StoreError> {
    let Retry { after, attempts, reason, answer } = next;
    let due_at = after.map_or("NULL".into(), |after| format!("{} + {after}", now(store.dialect())));
    let mut update =
        format!("UPDATE quokka_tasks SET due_at = {due_at}, attempts = {attempts}, reason = ?");
    let reason = reason.map(|reason| reason.chars().take(REASON_MAX).collect());
    let mut values = vec![Value::String(reason)];
    if let Some(answer) = answer {
        update.push_str(", address = '', answer = ?");
        values.push(text(answer.as_str()));
    }
    // Whoever has not got the answer of a call has nothing to say once another one has.
    let is_call = answer.is_none() && !row.address.is_empty();
    change(store, row, (update, values), if is_call { " AND answer IS NULL" } else { "" }).await
}

/// Has a task be due so many milliseconds from now, where nobody has moved it since it was read;
/// whether this caller has. Its commit also makes durable what was read.
pub async fn take(store: &dyn SqlStore, row: &Row, for_time: i64) -> Result<bool, StoreError> {
    take_with(store, row, for_time, row.attempts).await
}

/// As [`take`], and counts the attempt before it is sent, so that a crash cannot hide it.
pub async fn begin_attempt(
    store: &dyn SqlStore,
    row: &Row,
    for_time: i64,
) -> Result<bool, StoreError> {
    take_with(store, row, for_time, row.attempts.saturating_add(1)).await
}

async fn take_with(
    store: &dyn SqlStore,
    row: &Row,
    for_time: i64,
    attempts: u32,
) -> Result<bool, StoreError> {
    let now = now(store.dialect());
    let update =
        format!("UPDATE quokka_tasks SET due_at = {now} + {for_time}, attempts = {attempts}");
    let seen = row.due_at.map_or("IS NULL".into(), |due_at| format!("= {due_at}"));
    change(store, row, (update, Vec::new()), &format!(" AND due_at {seen}")).await
}

/// One shard of each server of the database.
pub(super) fn servers(store: &dyn Store) -> Vec<ShardId> {
    let shards = (0..store.shards().get()).map(ShardId);
    let servers: BTreeMap<usize, ShardId> = shards.map(|one| (store.server_of(one), one)).collect();
    servers.into_values().collect()
}

/// Has all stuck tasks of an address tried once more; how many there are.
pub async fn retry_stuck(store: &dyn Store, address: &str) -> Result<u64, StoreError> {
    retry_where(store, "WHERE address = ? AND due_at IS NULL", &[text(address)]).await
}

/// The same for those that are stuck for this reason.
pub async fn retry_stuck_for(
    store: &dyn Store,
    address: &str,
    reason: &str,
) -> Result<u64, StoreError> {
    retry_stuck_in(store, Due { address, shards: None, from: 0 }, reason).await
}

/// The same in some shards.
pub async fn retry_stuck_in(
    store: &dyn Store,
    wanted: Due<'_>,
    reason: &str,
) -> Result<u64, StoreError> {
    let are_stuck =
        format!("WHERE address = ? AND due_at IS NULL{} AND reason = ?", wanted.shards());
    retry_where(store, &are_stuck, &[text(wanted.address), text(reason)]).await
}

async fn retry_where(
    store: &dyn Store,
    are_stuck: &str,
    values: &[Value],
) -> Result<u64, StoreError> {
    let (dialect, by) = (store.dialect(), by(store.dialect()));
    let statement = |text: String| Sql { text, values: values.to_vec() };
    let any = statement(format!("SELECT 1 FROM quokka_tasks {by} {are_stuck} LIMIT 1"));
    if store.select_everywhere(any, 1).await?.concat().is_empty() {
        return Ok(0);
    }
    // Without a limit of its own, Vitess refuses to change many rows.
    let limit = if dialect == Dialect::Sqlite { "" } else { "LIMIT 1000000000000" };
    let mut count = 0;
    for shard in servers(store) {
        let now = now(dialect);
        let update = format!("UPDATE quokka_tasks {by} SET due_at = {now} {are_stuck} {limit}");
        count += store.execute_at(Whereabouts::Shard(shard), vec![statement(update)]).await?;
    }
    Ok(count)
}

/// Removes all tasks that an entity has set.
pub async fn erase(store: &dyn SqlStore, entity: &EntityKey) -> Result<(), StoreError> {
    if !exists(store).await? {
        return Ok(());
    }
    while !of_entity(store, entity, "", 1).await?.is_empty() {
        let limit = if store.dialect() == Dialect::Sqlite { "" } else { "LIMIT 5000" };
        let delete = Sql {
            text: format!(
                "DELETE FROM quokka_tasks WHERE entity_type = ? AND entity_id = ? {limit}"
            ),
            values: vec![text(entity.entity_type.as_str()), text(entity.entity_id.as_str())],
        };
        store.execute_at(Whereabouts::Entity(&entity.entity_id), vec![delete]).await?;
    }
    Ok(())
}
