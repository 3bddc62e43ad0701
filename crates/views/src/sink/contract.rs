//! The `Sink` trait and its contract.

use crate::collection::dependence::Dependence;
use crate::collection::documents::ScalarField;
use crate::definition::value::Value;
use crate::definition::{ColumnSet, Definition};
use crate::rows::merge::Document;
use crate::sink::query::{Branch, Field, Group, GroupQuery, PartialGroup, Query, Test, position};
use async_trait::async_trait;
use quokka_core::{EntityType, Partition, ShardId, StoredEvent};
use quokka_storage::store::table::IfExists;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};

/// The default prefix of key and index names.
pub const PREFIX: &str = "quokka";
/// How many rows are read at once to skip them.
const SKIPPED_MAX: usize = 1000;

/// Why a sink operation failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SinkError {
    /// The sink is unreachable or returned an error. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The sink cannot execute this query.
    #[error("{0}")]
    Refused(String),
    /// A scan needs all its candidates, and they exceed its budget. That depends on the plan of the
    /// query, but not on the page.
    #[error("{0}")]
    OverBudget(String),
    /// A long scan had to make way for other queries. A retry may succeed.
    #[error("{0}")]
    Busy(String),
    /// The result exceeds the size limit for one read.
    #[error("the result is too large: request fewer rows at once")]
    TooLarge,
}

impl SinkError {
    /// Creates a [`SinkError::Unavailable`].
    pub fn new(reason: impl Into<String>) -> SinkError {
        SinkError::Unavailable(reason.into())
    }
}

/// How far a partition was applied.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Offset {
    /// The last event that was applied.
    pub event_id: u64,
    /// A hash of that event, for detecting that the log was replaced.
    pub fingerprint: String,
}

/// Identifies an event, to detect that the log was replaced. Erasing the event does not change it.
///
/// An external sink may hold rows derived from events beyond its offsets. If the log loses those
/// events, nothing in the sink reveals it. The fingerprint therefore changes with every loss
/// (`restored`), which causes a rebuild. Rows on the same database server are rolled back together
/// with the log.
pub(crate) fn fingerprint(
    StoredEvent { event, committed_at }: &StoredEvent,
    restored: u64,
) -> String {
    let mut hash = Sha256::new();
    if restored > 0 {
        hash.update(restored.to_be_bytes());
    }
    hash.update(event.entity_id.as_str());
    hash.update(event.version.to_be_bytes());
    hash.update(committed_at.to_be_bytes());
    let mut text = data_encoding::HEXLOWER.encode(&hash.finalize());
    text.truncate(16);
    text
}

/// Parses `account/7`, the name under which external sinks store the offset of a partition.
pub(super) fn parse_partition(name: &str) -> Option<Partition> {
    let (entity_type, shard) = name.split_once('/')?;
    let shard = ShardId(shard.parse().ok()?);
    Some(Partition { entity_type: EntityType::trusted(entity_type), shard })
}

/// The result of writing rows.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Written {
    /// Whether some rows were not written because another writer had changed them since the read.
    pub has_conflicts: bool,
    /// The keys of the rows that the sink rejects permanently, each with the reason.
    pub(crate) refused: BTreeMap<String, String>,
}

/// A page of rows.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Documents {
    /// In the order of the query.
    pub documents: Vec<Document>,
    /// Whether more rows follow.
    pub has_more: bool,
}

/// What a query needs of each row. A sink may return more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fetch {
    /// The values, the origin and the revision.
    All,
    /// Only the values. Null may replace those of spare columns.
    Values,
    /// Only the values of these columns, and of those that the rows are sorted by. Null may replace
    /// the others.
    Only(ColumnSet),
    /// Likewise, and those of the `spare` columns. The state is needed only of a row that has null
    /// in one of those, or has a value that does not fit its column.
    SpareOrState {
        /// The other columns.
        used: ColumnSet,
        /// At least one.
        spare: ColumnSet,
    },
}

/// Rows that were looked up by key.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Read {
    /// The rows that were ever written, including deleted ones, in any order.
    pub documents: Vec<Document>,
    /// How many of the keys, counted from the first, were looked up: at least one. The rest would
    /// have exceeded the size limit.
    pub(crate) asked: usize,
}

/// A page of groups.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Groups {
    /// In the order of the query.
    pub groups: Vec<Group>,
    /// Whether more groups follow.
    pub has_more: bool,
}

/// Checks, in the snapshot of another read, that no value that does not fit affects a query.
#[derive(Debug)]
pub struct Probe {
    pub(crate) dependence: Dependence,
    /// Set by that read. It is `false` also if the check was inconclusive.
    pub(crate) is_unaffected: OnceLock<bool>,
}

/// Creates sinks in one store, such as a server.
pub trait SinkFactory: Send + Sync + 'static {
    /// A sink for a generation of a view.
    fn sink(
        &self,
        view: &EntityType,
        generation: u32,
        definition: Arc<Definition>,
    ) -> Arc<dyn Sink>;

    /// Whether its sinks index the search columns.
    fn has_search(&self) -> bool {
        true
    }

    /// The record of which database owns a view, or `None` if no other database can use the store.
    fn claim(&self, _view: &EntityType, _definition: &Arc<Definition>) -> Option<Box<dyn Claim>> {
        None
    }
}

/// A store's record of which database owns all generations of a view: see `claim.rs`.
#[async_trait]
pub trait Claim: Send + Sync {
    /// Reads the owner id.
    async fn owner(&self) -> Result<Option<String>, SinkError>;

    /// Stores an owner id. With [`IfExists::Keep`], the first of concurrent writers wins.
    async fn set_owner(&self, id: &str, if_exists: IfExists) -> Result<(), SinkError>;

    /// The offsets of the generation that external readers see, whichever database wrote it.
    async fn published_offsets(&self) -> Result<HashMap<Partition, Offset>, SinkError>;

    /// Why [`Sink::prepare`] would refuse the settings of the store. Changes nothing.
    async fn unsuitable(&self) -> Option<String> {
        None
    }
}

/// Stores the rows of one generation of a view.
#[async_trait]
pub trait Sink: Send + Sync + 'static {
    /// Creates the tables or other storage if they are missing. Idempotent.
    async fn prepare(&self) -> Result<(), SinkError>;

    /// Reads the rows with these keys, which must be sorted.
    async fn read(&self, keys: &[&str]) -> Result<Read, SinkError>;

    /// Writes each row only if its previous revision is the stored one. The rows may become
    /// visible separately.
    async fn write(&self, documents: &[Document]) -> Result<Written, SinkError>;

    /// Writes rows of a generated view that were not read first, each unless the stored one is
    /// deleted or as new. Returns `false` if some may not have been written.
    async fn replace(&self, _documents: &[Document]) -> Result<bool, SinkError> {
        Ok(false)
    }

    /// The sink's transactions, or `None` if it cannot change any number of rows atomically.
    fn transactional(&self) -> Option<&dyn Transactional> {
        None
    }

    /// Returns a copy of the sink whose writes fail once an erasure has raised `quokka_views_fence`
    /// above `number`, or `None` if the sink cannot check that atomically.
    fn fenced(&self, _number: u64) -> Option<Arc<dyn Sink>> {
        None
    }

    /// The record of which rows each entity has contributed to. A generated view needs none,
    /// because its keys are the ids.
    fn source_index(&self) -> Option<&dyn SourceIndex>;

    /// Removes a row and its metadata if it is still at this revision. Returns whether it was.
    async fn forget(&self, document: &Document) -> Result<bool, SinkError>;

    /// Like [`Sink::forget`], for rows that readers do not see. Returns whether it removed all.
    async fn forget_deleted(&self, documents: &[Document]) -> Result<bool, SinkError> {
        let mut are_all = true;
        for document in documents {
            are_all &= self.forget(document).await?;
        }
        Ok(are_all)
    }

    /// Reads the offsets of all partitions.
    async fn offsets(&self) -> Result<HashMap<Partition, Offset>, SinkError>;

    /// Saves offsets. The rows that they cover must have been written before.
    async fn save(&self, offsets: &[(Partition, Offset)]) -> Result<(), SinkError>;

    /// Whether a crash of the sink may lose its newest writes, both rows and their offsets.
    fn can_lose_writes(&self) -> bool {
        true
    }

    /// Waits until queries see all earlier writes. Reads by key are always up to date.
    async fn refresh(&self) -> Result<(), SinkError> {
        Ok(())
    }

    /// Whether it supports queries other than reads by key.
    fn answers_queries(&self) -> bool {
        true
    }

    /// Returns a copy of the sink whose `find` and `group` see only the rows that pass all tests of
    /// at least one alternative, and any earlier restrictions. Returns `None` if that is
    /// unsupported; callers who need it get 403.
    fn restricted(&self, _alternatives: Vec<Vec<(Field, Test)>>) -> Option<Arc<dyn Sink>> {
        None
    }

    /// Returns a copy of the sink whose `find` and `group` see only the rows that have an entry in
    /// at least one branch, and ignore the index of their query. Returns `None` if that is
    /// unsupported.
    fn among(&self, _branches: Vec<Branch>) -> Option<Arc<dyn Sink>> {
        None
    }

    /// Returns the rows that match a query, in its order.
    async fn find(&self, query: &Query, fetch: Fetch) -> Result<Documents, SinkError>;

    /// The cursor after all `limit` rows of a query, or `None` if no rows follow them.
    async fn cursor_after(&self, query: &Query) -> Result<Option<Vec<Value>>, SinkError> {
        let (mut left, mut query) = (query.limit, query.clone());
        while left > 0 {
            query.limit = left.min(SKIPPED_MAX);
            let page = self.find(&query, Fetch::Values).await?;
            let Some(last) = page.documents.last().filter(|_| page.has_more) else {
                return Ok(None);
            };
            query.after = Some(position(last, &query.plan.order));
            left = left.saturating_sub(page.documents.len());
        }
        Ok(query.after)
    }

    /// Aggregates the rows that match a query.
    async fn group(&self, query: &GroupQuery) -> Result<Groups, SinkError>;

    /// Like [`Sink::group`], with aggregates to which further rows can be added. Also returns
    /// whether more groups follow.
    async fn partial_groups(
        &self,
        _query: &GroupQuery,
    ) -> Result<(Vec<PartialGroup>, bool), SinkError> {
        Err(SinkError::Refused("the sink of this view cannot merge groups".into()))
    }

    /// The distinct sets of columns in which rows of a generated view have values that do not fit.
    /// Ignores restrictions and branches.
    async fn unfit_sets(&self) -> Result<Vec<ColumnSet>, SinkError> {
        Ok(Vec::new())
    }

    /// Returns a copy of the sink whose next read also runs a probe, or `None` if that is
    /// unsupported or would probably find values that do not fit.
    fn probing(&self, _probe: Arc<Probe>) -> Option<Arc<dyn Sink>> {
        None
    }

    /// Whether [`Sink::group`] reads the result of this query from stored totals. It then needs no
    /// index.
    fn has_total_for(&self, _query: &GroupQuery) -> bool {
        false
    }

    /// Describes each stored total, and each index of elements, that differs from the rows. Reads
    /// all rows.
    async fn wrong_totals(&self) -> Result<Vec<String>, SinkError> {
        Ok(Vec::new())
    }

    /// Publishes this generation to external readers under the view's name. `fields` are those of a
    /// generated view's states, for which an SQL view gets columns.
    async fn show(&self, fields: &[ScalarField]) -> Result<(), SinkError>;

    /// Undoes [`Sink::show`] for all generations, if [`Sink::remove`] does not.
    async fn hide(&self) -> Result<(), SinkError> {
        Ok(())
    }

    /// Removes all rows of this generation.
    async fn remove(&self) -> Result<(), SinkError>;
}

/// The writes of one transaction.
#[derive(Debug, Default)]
pub struct Staged {
    /// Rows by key, as for [`Sink::write`].
    pub(crate) rows: BTreeMap<String, Document>,
    /// Other rows, as for [`Sink::replace`].
    pub(crate) unread: Vec<Document>,
    /// New entries of the source index.
    pub(crate) entries: BTreeSet<Contribution>,
}

/// A sink that can change any number of rows atomically.
#[async_trait]
pub trait Transactional: Send + Sync {
    /// Whether it can write rows that were not read first.
    fn accepts_unread_rows(&self) -> bool;

    /// The reason, if it rejects this row permanently.
    fn refusal(&self, document: &Document) -> Option<String>;

    /// Writes everything or nothing. Returns `false` if a row is rejected, has been changed by
    /// another writer, or may have been deleted although it was not read.
    async fn commit_staged(&self, staged: &Staged) -> Result<bool, SinkError>;
}

/// An entry of a [`SourceIndex`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Contribution {
    /// The row.
    pub key: String,
    /// The entity, as `type/id`.
    pub(crate) source: String,
}

/// Some consecutive rows.
pub struct Scanned {
    /// Their keys.
    pub keys: Vec<String>,
    /// The entries that they need, sorted by key.
    pub entries: Vec<Contribution>,
    /// The cursor of the next page, unless this is the last.
    pub next: Option<String>,
}

/// A sink's record of which rows each entity has contributed to: see `source_index.rs`.
#[async_trait]
pub trait SourceIndex: Send + Sync {
    /// Like [`Sink::write`], and adds entries, which must be sorted by key. They may also
    /// belong to stored rows that are not written.
    async fn write_indexed(
        &self,
        documents: &[Document],
        added: &[Contribution],
    ) -> Result<Written, SinkError>;

    /// The entries of these sources. Their rows may no longer exist.
    async fn entries(&self, sources: &[String]) -> Result<Vec<Contribution>, SinkError>;

    /// Removes entries of a source that is no longer in those rows.
    async fn remove_entries(&self, source: &str, keys: &[&str]) -> Result<(), SinkError>;

    /// Removes entries, which must be sorted by source. If the sink can check that atomically, it
    /// spares those whose rows have their sources.
    async fn remove_unused(&self, entries: &[Contribution]) -> Result<(), SinkError> {
        for own in Vec::from_iter(entries.chunk_by(|one, next| one.source == next.source)) {
            let keys = Vec::from_iter(own.iter().map(|entry| entry.key.as_str()));
            self.remove_entries(&own[0].source, &keys).await?;
        }
        Ok(())
    }

    /// Reads a page of origins, including those of deleted rows. A scan visits every row that
    /// exists from its start to its end.
    async fn scan(&self, cursor: Option<&str>) -> Result<Scanned, SinkError>;

    /// For each partition, the last event up to which the index is complete. Only migrations
    /// read and write these offsets.
    async fn indexed_offsets(&self) -> Result<HashMap<Partition, u64>, SinkError>;

    /// Saves those offsets. The entries that they cover must have been written before.
    async fn save_indexed_offsets(&self, offsets: &[(Partition, Offset)]) -> Result<(), SinkError>;
}
