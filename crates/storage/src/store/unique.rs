//! The table `quokka_unique`: which entity holds each unique value.
//!
//! Its statements inline their values, because there may be more than an engine's parameter limit.
//! The values are only numbers and validated identifiers.

use super::table;
use super::{Dialect, Reader, Sql, SqlStore, StoreError};
use quokka_core::unique::{Claims, Holders, UniqueIndex, ValueHash};
use quokka_core::{EntityId, EntityType};

const TABLE: &str = "quokka_unique";
const ON_SERVERS: &str = include_str!("../../assets/schema/mysql/quokka_unique.sql");
const ON_SQLITE: [&str; 2] = [
    include_str!("../../assets/schema/sqlite/quokka_unique.sql"),
    include_str!("../../assets/schema/sqlite/quokka_unique_holder.sql"),
];
/// The number of values looked up or deleted in one statement.
const ROWS_MAX: usize = 900;

/// Creates the table if it is missing.
pub async fn create(store: &dyn SqlStore) -> Result<(), StoreError> {
    table::create(store, TABLE, ON_SERVERS, &ON_SQLITE).await
}

/// Whether the table exists.
pub async fn exists(store: &dyn SqlStore) -> Result<bool, StoreError> {
    table::exists(store, TABLE).await
}

/// Starts an empty index. Its generation encodes the revision of the rules after which it can be
/// activated, so that an abandoned, half-built index can be recognized later.
pub async fn begin(
    store: &dyn SqlStore,
    entity_type: &EntityType,
    revision: u64,
) -> Result<UniqueIndex, StoreError> {
    create(store).await?;
    let generation = first_generation(revision) + rand::random_range(1..first_generation(1));
    Ok(UniqueIndex { entity_type: entity_type.clone(), generation })
}

/// The lowest generation of a revision. Lower generations were started before it.
pub fn first_generation(revision: u64) -> u64 {
    revision << 40
}

/// The statements for claims in one index. One fails with a duplicate key if a value is held.
pub(super) fn statements(dialect: Dialect, claims: &[&Claims]) -> Vec<String> {
    let Some(Claims { index, .. }) = claims.first() else { return Vec::new() };
    let (delete, pair) = match dialect {
        Dialect::Sqlite => {
            ("DELETE FROM quokka_unique INDEXED BY quokka_unique_holder", "value || entity_id")
        }
        // With any other index, it would wait for other transactions' rows. Without the JOIN,
        // Vitess adds a LIMIT, which this form of DELETE does not allow.
        Dialect::MySql | Dialect::MariaDb => (
            "DELETE quokka_unique FROM quokka_unique FORCE INDEX (quokka_unique_holder) \
             JOIN (SELECT 1) AS one_row",
            "CONCAT(value, entity_id)",
        ),
    };
    let of_entities =
        |ids: String| format!("{delete} WHERE {} AND entity_id IN ({ids})", is_of(index));
    let quoted = |id: &EntityId| format!("'{}'", checked(id));
    let paired = |hash: &ValueHash, id: &EntityId| format!("'{hash:032x}{}'", checked(id));
    let mut statements = Vec::new();
    let handed_on = || claims.iter().flat_map(|claims| &claims.handed_on);
    if handed_on().next().is_some() {
        let delete = of_entities(list(handed_on().map(|(_, id)| quoted(id))));
        let pairs = list(handed_on().map(|(hash, id)| paired(hash, id)));
        statements.push(format!("{delete} AND {pair} IN ({pairs})"));
    }
    statements.extend(insert(index, claims.iter().flat_map(|claims| &claims.taken).collect()));
    let kept = || claims.iter().flat_map(|claims| &claims.kept);
    if kept().next().is_some() {
        let delete = of_entities(list(kept().map(|(id, _)| quoted(id))));
        let pairs = kept().flat_map(|(id, hashes)| hashes.iter().map(|hash| paired(hash, id)));
        statements
            .push(format!("{delete} AND {pair} NOT IN ({})", list(pairs.chain(["''".into()]))));
    }
    statements
}

fn insert(index: &UniqueIndex, mut taken: Vec<&(ValueHash, EntityId)>) -> Option<String> {
    // Use the same order everywhere, so that writers of the same values do not deadlock.
    taken.sort_unstable();
    let UniqueIndex { entity_type, generation } = index;
    let rows = list(taken.iter().map(|(hash, id)| {
        format!("('{entity_type}',{generation},'{hash:032x}','{}')", checked(id))
    }));
    (!taken.is_empty()).then(|| {
        format!("INSERT INTO {TABLE} (entity_type, generation, value, entity_id) VALUES {rows}")
    })
}

fn is_of(UniqueIndex { entity_type, generation }: &UniqueIndex) -> String {
    format!("entity_type = '{entity_type}' AND generation = {generation}")
}

/// Guards against SQL injection. Ids read from tables may have been written by any client.
fn checked(id: &EntityId) -> &str {
    if id.as_str().contains(['\'', '\\', '?']) { "" } else { id.as_str() }
}

fn list(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(",")
}

/// The entities that hold these values. The result may not be durable yet.
pub async fn holders(
    store: &dyn SqlStore,
    index: &UniqueIndex,
    values: &[ValueHash],
) -> Result<Holders, StoreError> {
    let mut holders = Holders::new();
    let by = if store.dialect() == Dialect::Sqlite { "" } else { "FORCE INDEX (PRIMARY)" };
    for values in values.chunks(ROWS_MAX) {
        let (is_of, values) =
            (is_of(index), list(values.iter().map(|hash| format!("'{hash:032x}'"))));
        let select = format!(
            "SELECT value, entity_id FROM {TABLE} {by} WHERE {is_of} AND value IN ({values})"
        );
        holders.extend(read_holders(store, Sql::plain(select)).await?);
    }
    Ok(holders)
}

/// Which entities [`held_by`] reads the values of.
pub enum Entities<'e> {
    /// At least one.
    Listed(&'e [EntityId]),
    /// The ids above the first, up to and including the second if there is one.
    Range(&'e EntityId, Option<&'e EntityId>),
}

/// The values that some entities hold.
pub async fn held_by(
    store: &dyn SqlStore,
    index: &UniqueIndex,
    entities: Entities<'_>,
) -> Result<Holders, StoreError> {
    let (condition, ids) = match entities {
        Entities::Listed(ids) => {
            (format!("IN ({})", list(ids.iter().map(|_| "?".into()))), ids.iter().collect())
        }
        Entities::Range(after, Some(last)) => ("> ? AND entity_id <= ?".into(), vec![after, last]),
        Entities::Range(after, None) => ("> ?".into(), vec![after]),
    };
    let by = match store.dialect() {
        Dialect::Sqlite => "INDEXED BY quokka_unique_holder",
        Dialect::MySql | Dialect::MariaDb => "FORCE INDEX (quokka_unique_holder)",
    };
    let is_of = is_of(index);
    let text = format!(
        "SELECT value, entity_id FROM {TABLE} {by} WHERE {is_of} AND entity_id {condition}"
    );
    let values = ids.into_iter().map(|id| table::text(id.as_str())).collect();
    read_holders(store, Sql { text, values }).await
}

async fn read_holders(store: &dyn SqlStore, select: Sql) -> Result<Holders, StoreError> {
    let mut holders = Holders::new();
    for cells in store.select(select, usize::MAX).await? {
        let mut cells = Reader(cells.into_iter());
        let hash = ValueHash::from_str_radix(&cells.text("value")?, 16);
        let hash = hash.map_err(|_| StoreError::unreadable("value"))?;
        holders.insert(hash, cells.entity_id()?);
    }
    Ok(holders)
}

/// Changes an index that has no other writers, because it is inactive or its type is held.
pub async fn change(store: &dyn SqlStore, claims: &Claims) -> Result<(), StoreError> {
    for statement in statements(store.dialect(), &[claims]) {
        store.execute(vec![Sql::plain(statement)]).await?;
    }
    Ok(())
}

/// Removes an entity from all indexes of its type.
pub async fn erase(
    store: &dyn SqlStore,
    entity_type: &EntityType,
    id: &EntityId,
) -> Result<(), StoreError> {
    for index in indexes(store, entity_type).await? {
        change(store, &Claims::release(&index, std::slice::from_ref(id))).await?;
    }
    Ok(())
}

/// The indexes of a type that have rows.
pub async fn indexes(
    store: &dyn SqlStore,
    entity_type: &EntityType,
) -> Result<Vec<UniqueIndex>, StoreError> {
    let mut indexes: Vec<UniqueIndex> = Vec::new();
    if !table::exists(store, TABLE).await? {
        return Ok(indexes);
    }
    loop {
        let last = indexes.last().map_or(0, |index| index.generation);
        let select = format!(
            "SELECT generation FROM {TABLE} WHERE entity_type = '{entity_type}' \
             AND generation > {last} ORDER BY generation LIMIT 1"
        );
        let Some(cells) = store.select(Sql::plain(select), 1).await?.pop() else {
            return Ok(indexes);
        };
        let generation = Reader(cells.into_iter()).number("generation")?;
        indexes.push(UniqueIndex { entity_type: entity_type.clone(), generation });
    }
}

/// Deletes the next values of an obsolete index, starting at `from`. Returns where to continue, or
/// `None` at the end. Does nothing if the index is active.
pub async fn remove_some(
    store: &dyn SqlStore,
    index: &UniqueIndex,
    from: ValueHash,
) -> Result<Option<ValueHash>, StoreError> {
    let is_of = is_of(index);
    let is_next = format!("{is_of} AND value >= '{from:032x}'");
    let select =
        format!("SELECT value FROM {TABLE} WHERE {is_next} ORDER BY value LIMIT {ROWS_MAX}");
    let Some(last) = store.select(Sql::plain(select), usize::MAX).await?.pop() else {
        return Ok(None);
    };
    let last = ValueHash::from_str_radix(&Reader(last.into_iter()).text("value")?, 16);
    let last = last.map_err(|_| StoreError::unreadable("value"))?;
    let delete = format!(
        "DELETE FROM {TABLE} WHERE {is_next} AND value <= '{last:032x}' \
         AND NOT EXISTS (SELECT 1 FROM quokka_rules WHERE {is_of})"
    );
    let deleted = store.execute(vec![Sql::plain(delete)]).await?;
    Ok((deleted > 0).then_some(last))
}
