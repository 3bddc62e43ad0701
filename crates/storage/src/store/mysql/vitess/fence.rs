//! Propagates the fence (`quokka_log.edition`) to all database shards.
//!
//! Every INSERT of events compares its writer's fence with the current one, under a lock. It can do
//! that only on its own server, so each server has copies in `quokka_editions`. A node that changes
//! the fence, or reads a new one, first updates all copies. That waits for appends with the old
//! fence, just as updating the single row does on one server.
//!
//! A copy is read before the original and updated by compare-and-swap. It therefore never reverts
//! to an older fence, even if several nodes update it concurrently or one of them crashes.

use super::shards::Layout;
use crate::store::error::{StoreError, mysql_is_duplicate_key};
use crate::store::mysql::failures::read_error;
use crate::store::mysql::pool::Failure;
use crate::store::mysql::rows::Cells;
use futures_util::future::try_join_all;
use std::collections::{BTreeSet, HashSet};

/// The value of a new copy. No writer has this fence.
const NO_FENCE: u64 = u64::MAX;

/// The current fence in `quokka_log`.
pub(super) async fn current(layout: &Layout) -> Result<u64, StoreError> {
    let select = b"SELECT edition FROM quokka_log WHERE id = 1";
    let row = layout.first().pool.query(select).await.map_err(read_error)?.pop();
    Cells::new(row.ok_or_else(|| StoreError::unreadable("edition"))?).number("edition")
}

/// Fails if some copies cannot be updated now, because their database shard is unavailable or has
/// an unresolved transaction. After a change of the fence, that would block all other shards.
pub(super) async fn probe(layout: &Layout) -> Result<(), StoreError> {
    let lock = b"UPDATE quokka_editions SET edition = edition";
    let locked = try_join_all(layout.stores.iter().map(|store| store.pool.execute(lock))).await;
    locked.map(drop).map_err(read_error)
}

/// Returns once no database shard accepts appends with a fence from before the call.
pub(super) async fn spread(layout: &Layout) -> Result<(), StoreError> {
    try_join_all((0..layout.stores.len()).map(|index| follow(layout, index))).await.map(drop)
}

/// Like `spread`, for one database shard.
pub(super) async fn follow(layout: &Layout, index: usize) -> Result<(), StoreError> {
    let pool = &layout.stores[index].pool;
    loop {
        let (mut shards, mut copies) = (HashSet::<u16>::new(), BTreeSet::<u64>::new());
        let select = b"SELECT shard, edition FROM quokka_editions";
        for row in pool.query(select).await.map_err(read_error)? {
            let mut cells = Cells::new(row);
            shards.insert(cells.number("shard")?);
            copies.insert(cells.number("edition")?);
        }
        let missing = layout.held_by(index).filter(|shard| !shards.contains(&shard.0));
        let rows: Vec<String> = missing.map(|shard| format!("({shard},{NO_FENCE})")).collect();
        let fence = current(layout).await?;
        copies.remove(&fence);
        let change = if !rows.is_empty() {
            format!("INSERT INTO quokka_editions (shard, edition) VALUES {}", rows.join(","))
        } else if let Some(old) = copies.first() {
            format!("UPDATE quokka_editions SET edition = {fence} WHERE edition = {old}")
        } else {
            return Ok(());
        };
        match pool.execute(change.as_bytes()).await {
            // Another process inserted the rows first.
            Err(Failure::Sent(error)) if mysql_is_duplicate_key(&error) => {}
            outcome => drop(outcome.map_err(read_error)?),
        }
    }
}
