//! What a sink promises.

use crate::definition::Definition;
use crate::document::Document;
use crate::query::{Field, Group, GroupQuery, Query, Test};
use async_trait::async_trait;
use quokka_core::{EntityType, Partition, ShardId};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// What the names of keys and indices begin with, where the configuration does not say.
pub const PREFIX: &str = "quokka";

/// Why a sink did not do what it was asked.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SinkError {
    /// It is away, or refuses; trying again later may help.
    #[error("{0}")]
    Unavailable(String),
    /// It cannot answer this.
    #[error("{0}")]
    Refused(String),
    /// The answer takes more bytes than may be read at once.
    #[error("the documents take too much together: ask for fewer at once")]
    TooLarge,
}

impl SinkError {
    /// It is away, or refuses.
    pub fn new(reason: impl Into<String>) -> SinkError {
        SinkError::Unavailable(reason.into())
    }
}

/// How far a partition was applied.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Offset {
    /// The last event that was applied.
    pub event_id: u64,
    /// A hash of that event: another log has another one there.
    pub fingerprint: String,
}

/// Parses `account/7`, the name under which external sinks store the offset of a partition.
pub(super) fn parse_partition(name: &str) -> Option<Partition> {
    let (entity_type, shard) = name.split_once('/')?;
    let shard = ShardId(shard.parse().ok()?);
    Some(Partition { entity_type: EntityType::trusted(entity_type), shard })
}

/// What became of documents that were to be written.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Written {
    /// Whether some were changed by somebody else since they were read, and so not written.
    pub has_conflicts: bool,
    /// The keys of those that the sink will never take, each with the reason.
    pub refused: BTreeMap<String, String>,
}

/// A page of documents.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Documents {
    /// In the order of the query.
    pub documents: Vec<Document>,
    /// Whether there is more behind the last one.
    pub has_more: bool,
}

/// Documents that were looked up.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Read {
    /// Those that were ever written, deleted ones too, in any order.
    pub documents: Vec<Document>,
    /// How many of the keys were looked up, from the first on; at least one. The others would have
    /// taken too much.
    pub asked: usize,
}

/// A page of groups.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Groups {
    /// In the order of what they have in common.
    pub groups: Vec<Group>,
    /// Whether there are more behind the last one.
    pub has_more: bool,
}

/// Makes sinks in one place, such as a server.
pub trait SinkFactory: Send + Sync + 'static {
    /// A sink for a generation of a view.
    fn sink(
        &self,
        view: &EntityType,
        generation: u32,
        definition: Arc<Definition>,
    ) -> Arc<dyn Sink>;
}

/// Keeps the documents of one generation of a view.
#[async_trait]
pub trait Sink: Send + Sync + 'static {
    /// Makes the tables, or whatever holds the documents, where they are missing; safe to repeat.
    async fn prepare(&self) -> Result<(), SinkError>;

    /// The documents with these keys, which are sorted.
    async fn read(&self, keys: &[&str]) -> Result<Read, SinkError>;

    /// Writes documents, each only where the one before its revision is still there. Those that are
    /// written become visible together, as far as the sink can.
    async fn write(&self, documents: &[Document]) -> Result<Written, SinkError>;

    /// The same sink, whose writes fail once an erasure has raised `quokka_views_fence` above
    /// `number`. None if it cannot check that atomically.
    fn fenced(&self, _number: u64) -> Option<Arc<dyn Sink>> {
        None
    }

    /// Removes a document, with all that is known of it, where it is still at its revision; whether
    /// it was.
    async fn forget(&self, document: &Document) -> Result<bool, SinkError>;

    /// How far the partitions were applied.
    async fn offsets(&self) -> Result<HashMap<Partition, Offset>, SinkError>;

    /// Writes how far partitions were applied, after the documents that this stands for.
    async fn save(&self, offsets: &[(Partition, Offset)]) -> Result<(), SinkError>;

    /// Whether a crash of the sink may take back its newest writes, the documents and the offsets
    /// that stand for them.
    fn can_lose_writes(&self) -> bool {
        true
    }

    /// Returns once queries find all that was written before. Documents that are read by their keys
    /// are the newest in any case.
    async fn refresh(&self) -> Result<(), SinkError> {
        Ok(())
    }

    /// Whether it can look for documents by anything but their keys.
    fn answers_queries(&self) -> bool {
        true
    }

    /// The same sink, whose `find` and `group` see only documents that pass all tests of at least
    /// one of the alternatives. None if it cannot do that; callers who need it then get 403.
    fn restricted(&self, _alternatives: Vec<Vec<(Field, Test)>>) -> Option<Arc<dyn Sink>> {
        None
    }

    /// The documents that a query finds, in its order.
    async fn find(&self, query: &Query) -> Result<Documents, SinkError>;

    /// Figures of the documents that a query finds.
    async fn group(&self, query: &GroupQuery) -> Result<Groups, SinkError>;

    /// Makes this generation the one that other programs see under the view's name.
    async fn show(&self) -> Result<(), SinkError>;

    /// Removes all documents of this generation.
    async fn remove(&self) -> Result<(), SinkError>;
}
