//! Reads the entities of a type in the order of their ids, for background work.
//!
//! While histories are short, a page is one range of the index of ids and versions. Otherwise the
//! database reduces a longer range to its ids. An id with very many rows is skipped in one step,
//! because the next page starts after it.

use super::reader::Reader;
use super::scan::COMMIT_MICROS;
use super::table::of_events;
use super::{Cells, Dialect, KeptState, Sql, SqlStore, StoreError};
use futures_util::future::try_join_all;
use quokka_core::{CommandId, EntityId, EntityType, Head, Version};
use std::iter::once;

/// The average number of rows per id up to which histories are short.
pub(crate) const SHORT_MAX: usize = 4;
/// The number of rows that are read for each requested id, if histories are short and if not.
const SHORT_ROWS_PER_ID: usize = 2;
const LONG_ROWS_PER_ID: usize = 8;
/// The rows of a page are read by concurrent statements for this many ids each. Neighboring ids are
/// far apart in the table, so a statement waits for the disk at each row that is not cached.
const IDS_PER_READ: usize = 250;
/// The size limit of the states of one page.
const BYTES_MAX: usize = 8 << 20;

/// The newest row of an entity.
pub(crate) struct NewestRow {
    pub(crate) head: Head,
    pub(crate) committed_at: i64,
    pub(crate) shape: u32,
    /// A full state and the patches after it, or nothing if one of them was not read.
    pub(crate) chain: Vec<KeptState>,
}

/// Returns some of the next entity ids, whether or not their entities exist, and at least one if
/// any remains.
pub(crate) async fn ids_after(
    store: &dyn SqlStore,
    entity_type: &EntityType,
    after: &EntityId,
    limit: usize,
) -> Result<Vec<EntityId>, StoreError> {
    if let Some(ids) = with_short_histories(store, entity_type, after, limit).await? {
        return Ok(ids);
    }
    let table = by_version(store.dialect(), entity_type);
    let rows = limit * LONG_ROWS_PER_ID;
    let text = format!(
        "SELECT DISTINCT entity_id FROM (SELECT entity_id FROM {table} WHERE entity_id > ? \
         ORDER BY entity_id LIMIT {rows}) AS part ORDER BY entity_id LIMIT {limit}"
    );
    let pages = store.select_everywhere(above(text, after), usize::MAX).await?;
    Ok(merged(pages.into_iter().map(ids_of).collect(), |id| id, limit))
}

/// Like [`ids_after`], or `None` if these ids have too many rows.
async fn with_short_histories(
    store: &dyn SqlStore,
    entity_type: &EntityType,
    after: &EntityId,
    limit: usize,
) -> Result<Option<Vec<EntityId>>, StoreError> {
    let table = by_version(store.dialect(), entity_type);
    let rows = limit * SHORT_ROWS_PER_ID;
    let text = format!(
        "SELECT entity_id FROM {table} WHERE entity_id > ? ORDER BY entity_id LIMIT {rows}"
    );
    let mut pages = Vec::new();
    for page in store.select_everywhere(above(text, after), usize::MAX).await? {
        let is_cut = page.len() == rows;
        let ids = ids_of(page);
        if is_cut && ids.len() * SHORT_MAX < rows {
            return Ok(None);
        }
        pages.push(ids);
    }
    Ok(Some(merged(pages, |id| id, limit)))
}

/// Like [`ids_after`], with those newest rows that are cheap to read along. That is several times
/// cheaper than reading them by id. Needs the current table format.
pub(crate) async fn newest_after(
    store: &dyn SqlStore,
    entity_type: &EntityType,
    after: &EntityId,
    limit: usize,
) -> Result<Vec<(EntityId, Option<NewestRow>)>, StoreError> {
    let Some(ids) = with_short_histories(store, entity_type, after, limit).await? else {
        return newest_of_long_histories(store, entity_type, after, limit).await;
    };
    let ends = Vec::from_iter(ids.chunks(IDS_PER_READ).filter_map(<[EntityId]>::last));
    let starts = once(after).chain(ends.iter().copied());
    let read = |(after, last)| newest_between(store, entity_type, after, last, limit);
    let parts = try_join_all(starts.zip(ends.iter().copied()).map(read)).await?;
    let mut found = Vec::from_iter(parts.into_iter().flatten());
    found.sort_unstable_by(|one, other| one.head.entity_id.cmp(&other.head.entity_id));
    let mut found = found.into_iter().peekable();
    let with_row = |id: EntityId| {
        // These were created between the two statements.
        while found.next_if(|row| row.head.entity_id < id).is_some() {}
        let row = found.next_if(|row| row.head.entity_id == id);
        (id, row)
    };
    Ok(ids.into_iter().map(with_row).collect())
}

/// The newest rows of the ids above `after` and up to `last`, in a page of `limit` ids.
async fn newest_between(
    store: &dyn SqlStore,
    entity_type: &EntityType,
    after: &EntityId,
    last: &EntityId,
    limit: usize,
) -> Result<Vec<NewestRow>, StoreError> {
    let table = by_version(store.dialect(), entity_type);
    let rows = limit * SHORT_ROWS_PER_ID + 1;
    let columns = columns(store.dialect(), BYTES_MAX / rows);
    let text = format!(
        "SELECT {columns} FROM {table} WHERE entity_id > ? AND entity_id <= ? \
         ORDER BY entity_id, version LIMIT {rows}"
    );
    let select = Sql { text, values: vec![after.as_str().into(), last.as_str().into()] };
    let mut found = Vec::new();
    for page in store.select_everywhere(select, usize::MAX).await? {
        let is_cut = page.len() == rows;
        let mut newest = newest_of(page)?;
        // The limit may have cut off the later versions of the last id.
        newest.pop_if(|_| is_cut);
        found.extend(newest);
    }
    Ok(found)
}

async fn newest_of_long_histories(
    store: &dyn SqlStore,
    entity_type: &EntityType,
    after: &EntityId,
    limit: usize,
) -> Result<Vec<(EntityId, Option<NewestRow>)>, StoreError> {
    let dialect = store.dialect();
    let table = by_version(dialect, entity_type);
    let rows = limit * LONG_ROWS_PER_ID;
    let join = if dialect == Dialect::Sqlite { "CROSS JOIN" } else { "STRAIGHT_JOIN" };
    let columns = columns(dialect, BYTES_MAX / 2 / limit.max(1));
    let text = format!(
        "SELECT {columns} FROM (SELECT entity_id AS id, MAX(version) AS high FROM \
         (SELECT entity_id, version FROM {table} WHERE entity_id > ? ORDER BY entity_id, version \
         LIMIT {rows}) AS part GROUP BY entity_id ORDER BY entity_id LIMIT {limit}) AS latest \
         {join} {table} ON entity_id = latest.id AND version = latest.high"
    );
    let mut pages = Vec::new();
    for mut page in store.select_everywhere(above(text, after), usize::MAX).await? {
        page.sort_unstable();
        let with_id = |row: NewestRow| (row.head.entity_id.clone(), Some(row));
        let mut page = Vec::from_iter(newest_of(page)?.into_iter().map(with_id));
        // The limit may have cut off the later versions of the last id.
        if let Some((_, row)) = page.last_mut() {
            *row = None;
        }
        pages.push(page);
    }
    Ok(merged(pages, |(id, _)| id, limit))
}

/// The columns that [`newest_of`] reads. A state of more than `state_max` bytes is NULL.
fn columns(dialect: Dialect, state_max: usize) -> String {
    let time = if dialect == Dialect::Sqlite { "committed_at" } else { COMMIT_MICROS };
    format!(
        "entity_id, version, event_id, {time}, shape, handled_at, command_id, \
         CASE WHEN OCTET_LENGTH(state) <= {state_max} THEN state END, state_base"
    )
}

/// The last row of each id, of rows in the order of their ids and versions.
fn newest_of(rows: Vec<Cells>) -> Result<Vec<NewestRow>, StoreError> {
    let mut found: Vec<NewestRow> = Vec::with_capacity(rows.len());
    for cells in rows {
        let mut cells = Reader(cells.into_iter());
        let entity_id = cells.entity_id()?;
        let position = cells.position()?;
        let shape = cells.optional("shape")?.unwrap_or(0);
        let head = Head {
            event_id: position.event_id,
            entity_id,
            version: position.version,
            handled_at: cells.number("handled_at")?,
            command_id: CommandId::trusted(&cells.text("command_id")?),
        };
        let previous = found.pop_if(|row| row.head.entity_id == head.entity_id);
        let chain = previous.map(|row| row.chain).unwrap_or_default();
        let chain = extend(chain, head.version, &mut cells)?;
        found.push(NewestRow { head, committed_at: position.committed_at, shape, chain });
    }
    Ok(found)
}

/// The chain after a further row, whose `cells` continue with its state and the base of that.
fn extend(
    mut chain: Vec<KeptState>,
    version: Version,
    cells: &mut Reader,
) -> Result<Vec<KeptState>, StoreError> {
    let Some(state) = cells.document("state")? else { return Ok(Vec::new()) };
    let row = KeptState::from_columns(version, Some(state), cells.optional("state_base")?)?;
    if row.patch.is_none() {
        chain.clear();
    } else if chain.last().is_none_or(|previous| previous.version + 1 != version) {
        return Ok(Vec::new());
    }
    chain.push(row);
    Ok(chain)
}

/// A type's table, with a hint for its index of ids and versions.
fn by_version(dialect: Dialect, entity_type: &EntityType) -> String {
    let hint = if dialect == Dialect::Sqlite { "" } else { "FORCE INDEX (unique_version)" };
    format!("`{}` {hint}", of_events(dialect, entity_type))
}

/// A statement whose only value is the id after which it starts.
fn above(text: String, after: &EntityId) -> Sql {
    Sql { text, values: vec![after.as_str().into()] }
}

/// The distinct ids of sorted rows that have no other column.
fn ids_of(rows: Vec<Cells>) -> Vec<EntityId> {
    let mut ids = Vec::from_iter(rows.iter().flatten().flatten().map(|id| EntityId::trusted(id)));
    ids.dedup();
    ids
}

/// Merges the pages of several servers, each of which is sorted by id.
fn merged<T>(pages: Vec<Vec<T>>, id_of: impl Fn(&T) -> &EntityId, limit: usize) -> Vec<T> {
    // A server may have more ids after the last one that it returned.
    let end = pages.iter().filter_map(|page| page.last().map(&id_of)).min().cloned();
    let is_covered = |item: &T| Some(id_of(item)) <= end.as_ref();
    let mut items = Vec::from_iter(pages.into_iter().flatten().filter(is_covered));
    items.sort_by(|one, other| id_of(one).cmp(id_of(other)));
    items.truncate(limit);
    items
}
