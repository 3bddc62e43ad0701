//! Brings the edition of `quokka_log` to all database shards.
//!
//! Every INSERT of events compares the edition that its writer knows with the one in force, under a
//! lock. It can do that only on its own server, so each has copies: `quokka_editions`. Whoever
//! changes the edition, or learns of a new one, first has all copies follow. That waits for the
//! appends under the old one, as changing the one row of a single server does.
//!
//! A copy is read before the original, and changed only where it still is as it was read. So it
//! never goes back, however many do this at once, and wherever one of them dies.

use super::shards::Layout;
use crate::store::error::{StoreError, mysql_is_duplicate_key};
use crate::store::mysql::failures::read_error;
use crate::store::mysql::pool::Failure;
use crate::store::mysql::rows::Cells;
use futures_util::future::try_join_all;
use std::collections::{BTreeSet, HashSet};

/// That of a new copy, which no writer knows.
const NO_EDITION: u64 = u64::MAX;

/// The edition in `quokka_log`.
pub(super) async fn in_force(layout: &Layout) -> Result<u64, StoreError> {
    let select = b"SELECT edition FROM quokka_log WHERE id = 1";
    let row = layout.first().pool.query(select).await.map_err(read_error)?.pop();
    Cells::new(row.ok_or_else(|| StoreError::unreadable("edition"))?).number("edition")
}

/// Fails where copies could not follow now, since their database shard is away or a transaction
/// waits there to be resolved. After a change of the edition, that would stop all the others.
pub(super) async fn probe(layout: &Layout) -> Result<(), StoreError> {
    let lock = b"UPDATE quokka_editions SET edition = edition";
    let locked = try_join_all(layout.stores.iter().map(|store| store.pool.execute(lock))).await;
    locked.map(drop).map_err(read_error)
}

/// Returns once no database shard takes appends under an edition from before the call.
pub(super) async fn spread(layout: &Layout) -> Result<(), StoreError> {
    try_join_all((0..layout.stores.len()).map(|place| follow(layout, place))).await.map(drop)
}

/// The same for one of them.
pub(super) async fn follow(layout: &Layout, place: usize) -> Result<(), StoreError> {
    let pool = &layout.stores[place].pool;
    loop {
        let (mut shards, mut copies) = (HashSet::<u16>::new(), BTreeSet::<u64>::new());
        let select = b"SELECT shard, edition FROM quokka_editions";
        for row in pool.query(select).await.map_err(read_error)? {
            let mut cells = Cells::new(row);
            shards.insert(cells.number("shard")?);
            copies.insert(cells.number("edition")?);
        }
        let missing = layout.held_by(place).filter(|shard| !shards.contains(&shard.0));
        let rows: Vec<String> = missing.map(|shard| format!("({shard},{NO_EDITION})")).collect();
        let edition = in_force(layout).await?;
        copies.remove(&edition);
        let change = if !rows.is_empty() {
            format!("INSERT INTO quokka_editions (shard, edition) VALUES {}", rows.join(","))
        } else if let Some(old) = copies.first() {
            format!("UPDATE quokka_editions SET edition = {edition} WHERE edition = {old}")
        } else {
            return Ok(());
        };
        match pool.execute(change.as_bytes()).await {
            // Another process was faster.
            Err(Failure::Sent(error)) if mysql_is_duplicate_key(&error) => {}
            outcome => drop(outcome.map_err(read_error)?),
        }
    }
}
