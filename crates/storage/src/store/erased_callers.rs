//! Erases callers in event tables, and records those erasures in `quokka_erased_callers`.

use super::table::{self, IfExists, name, number, of_events, text};
use super::{Reader, Sql, SqlStore, Store, StoreError, Whereabouts};
use data_encoding::HEXLOWER;
use quokka_core::json::write_string;
use quokka_core::{Json, Partition, StoredEvent, caller};
use sea_query::{Expr, ExprTrait, Query, Value};
use std::collections::{HashMap, HashSet};
use std::ops::Range;

const TABLE: &str = "quokka_erased_callers";
const ON_SERVERS: &str = include_str!("../../assets/schema/mysql/quokka_erased_callers.sql");
const ON_SQLITE: &str = include_str!("../../assets/schema/sqlite/quokka_erased_callers.sql");
/// `erased_at` of an unfinished erasure.
const UNFINISHED: i64 = i64::MAX;
/// How many callers are looked up at once.
const CALLERS_MAX: usize = 500;

fn digest(store: &dyn Store, subject: &str) -> String {
    HEXLOWER.encode(&store.identity().derive("erased caller", &[subject.as_bytes()]))
}

/// Stores an erasure as unfinished.
pub async fn begin(store: &dyn Store, subject: &str) -> Result<(), StoreError> {
    table::create(store, TABLE, ON_SERVERS, &[ON_SQLITE]).await?;
    let row = vec![text(&digest(store, subject)), text(subject), number(0), UNFINISHED.into()];
    let others = ["subject", "heartbeat", "erased_at"];
    table::insert(store, TABLE, &["digest"], &others, vec![row], IfExists::Update).await
}

/// Forgets the name, and limits the erasure to the events up to this time.
pub async fn finish(store: &dyn Store, subject: &str, erased_at: i64) -> Result<(), StoreError> {
    let values = vec![erased_at.into(), text(&digest(store, subject))];
    let text = format!("UPDATE {TABLE} SET subject = NULL, erased_at = ? WHERE digest = ?");
    store.execute(vec![Sql { text, values }]).await.map(drop)
}

/// The names whose erasure is not finished, each with its heartbeat.
pub async fn unfinished(store: &dyn SqlStore) -> Result<HashMap<String, u64>, StoreError> {
    let select = format!("SELECT subject, heartbeat FROM {TABLE} WHERE erased_at = {UNFINISHED}");
    let read = |mut cells: Reader| Ok((cells.text("subject")?, cells.number("heartbeat")?));
    Ok(table::select_if_exists(store, TABLE, Sql::plain(select), read).await?.into_iter().collect())
}

/// As [`super::erasures::beat`].
pub async fn beat(
    store: &dyn Store,
    subject: &str,
    expected: Option<u64>,
) -> Result<bool, StoreError> {
    let values = vec![text(&digest(store, subject))];
    let is_still =
        expected.map(|expected| format!(" AND heartbeat = {expected}")).unwrap_or_default();
    let text = format!("UPDATE {TABLE} SET heartbeat = heartbeat + 1 WHERE digest = ?{is_still}");
    Ok(store.execute(vec![Sql { text, values }]).await? > 0)
}

/// The callers of some events, each with the index and the time of its events.
pub struct Callers(HashMap<String, Vec<(usize, i64)>>);

impl Callers {
    /// Collects the callers that have a name.
    pub fn of(events: &[StoredEvent]) -> Callers {
        let mut by_text: HashMap<&str, Vec<(usize, i64)>> = HashMap::new();
        for (at, StoredEvent { event, committed_at }) in events.iter().enumerate() {
            if let Some(caller) = &event.caller {
                by_text.entry(caller.as_str()).or_default().push((at, *committed_at));
            }
        }
        let mut by_subject: HashMap<String, Vec<_>> = HashMap::new();
        for (text, events) in by_text {
            if let Some(subject) = caller::subject(&Json::trusted(text)) {
                by_subject.entry(subject).or_default().extend(events);
            }
        }
        Callers(by_subject)
    }

    /// The indexes of the events that still name a caller who is erased.
    pub async fn erased(&self, store: &dyn Store) -> Result<Vec<usize>, StoreError> {
        let mut found = Vec::new();
        if self.0.is_empty() || !table::exists(store, TABLE).await? {
            return Ok(found);
        }
        let by_digest: HashMap<String, _> =
            self.0.iter().map(|(subject, events)| (digest(store, subject), events)).collect();
        for digests in Vec::from_iter(by_digest.keys().map(String::as_str)).chunks(CALLERS_MAX) {
            let mut select = Query::select();
            select.from(TABLE).columns(["digest", "erased_at"]);
            select.and_where(Expr::col("digest").is_in(digests.iter().copied()));
            for cells in store.select(store.dialect().query(&select), usize::MAX).await? {
                let mut cells = Reader(cells.into_iter());
                let events = by_digest.get(&cells.text("digest")?).copied().into_iter().flatten();
                let until: i64 = cells.number("erased_at")?;
                found.extend(events.filter(|(_, time)| *time <= until).map(|(at, _)| at));
            }
        }
        Ok(found)
    }
}

/// Erases a caller in the events of a partition that have these ids. Returns whether any had it.
pub async fn erase_in_table(
    store: &dyn SqlStore,
    partition: &Partition,
    ids: Range<u64>,
    subject: &str,
) -> Result<bool, StoreError> {
    let (table, dialect) =
        (name(&of_events(store.dialect(), &partition.entity_type)), store.dialect());
    let within = (Expr::col("shard").eq(partition.shard.0))
        .and(Expr::col("event_id").gte(ids.start))
        .and(Expr::col("event_id").lt(ids.end));
    let mut field = String::from("\"subject\":");
    write_string(&mut field, subject);
    let mut select = Query::select();
    select.from(table.clone()).distinct().column("caller").and_where(within.clone());
    select.and_where(Expr::cust_with_values("INSTR(caller, ?) > 0", [Value::from(field)]));
    let at = Whereabouts::Shard(partition.shard);
    let found = store.select_at(at, dialect.query(&select), usize::MAX).await?;
    // A claim of another caller may contain the same text.
    let found = found.into_iter().flatten().flatten().map(Json::trusted);
    let found = Vec::from_iter(found.filter(|it| caller::subject(it).as_deref() == Some(subject)));
    for named in &found {
        let mut update = Query::update();
        update.table(table.clone()).value("caller", caller::anonymous(named).as_str());
        update.and_where(within.clone()).and_where(Expr::col("caller").eq(named.as_str()));
        store.execute_at(at, vec![dialect.query(&update)]).await?;
    }
    Ok(!found.is_empty())
}

/// Erases callers in the rows that were just inserted from these archived events. The file may have
/// been read before an erasure, whether by this restore or by an earlier, interrupted one.
pub async fn erase_in_restored(
    store: &dyn Store,
    partition: &Partition,
    events: &[StoredEvent],
) -> Result<(), StoreError> {
    let erased: HashSet<usize> = Callers::of(events).erased(store).await?.into_iter().collect();
    let mut ids: HashMap<String, Vec<u64>> = HashMap::new();
    for (at, StoredEvent { event, .. }) in events.iter().enumerate() {
        let is_erased = |it: &&Json| erased.contains(&at) || caller::is_anonymous(it);
        if let Some(found) = event.caller.as_ref().filter(is_erased) {
            ids.entry(caller::anonymous(found).as_str().into()).or_default().push(event.event_id);
        }
    }
    for (anonymous, ids) in ids {
        let mut update = Query::update();
        update.table(name(&of_events(store.dialect(), &partition.entity_type)));
        update.value("caller", anonymous).and_where(Expr::col("shard").eq(partition.shard.0));
        update.and_where(Expr::col("event_id").is_in(ids));
        update.and_where(Expr::col("caller").is_not_null());
        let at = Whereabouts::Shard(partition.shard);
        store.execute_at(at, vec![store.dialect().query(&update)]).await?;
    }
    Ok(())
}
