//! What readers ask for, and what they get.

use quokka_core::{EntityId, EntityKey, EntityType, EventOutcome};
use quokka_storage::log::{Entry, TailOptions};
use quokka_storage::store::StoreError;
use std::sync::Arc;

/// A page ends with the event that reaches this many bytes.
pub const PAGE_BYTES: usize = 8 << 20;
/// A call that finds only events that the filter leaves out returns after this many.
pub(super) const SCAN_MAX: usize = 5000;

/// Settings of the feed.
#[derive(Debug, Clone)]
pub struct Options {
    /// The most followers at once.
    pub followers_max: usize,
    /// How the end of the log is followed for them.
    pub tail: TailOptions,
}

/// Why the feed cannot be read.
#[derive(Debug, Clone, thiserror::Error)]
pub enum FeedError {
    /// The token is of no use here; the text is for the caller.
    #[error("{0}")]
    Token(&'static str),
    /// The token is ahead of the log.
    #[error("the token is ahead of the log")]
    Ahead,
    /// The limit of followers is reached.
    #[error("too many followers")]
    TooMany,
    /// The database does not answer, or its log is corrupt.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Which events are read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scope {
    /// The events of some entity types.
    Types(Vec<EntityType>),
    /// The events of one entity.
    Entity(EntityKey),
}

impl Scope {
    pub(super) fn types(&self) -> &[EntityType] {
        match self {
            Scope::Types(entity_types) => entity_types,
            Scope::Entity(entity) => std::slice::from_ref(&entity.entity_type),
        }
    }
}

/// Where reading starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Since {
    /// Before the first event; read backwards, after the last.
    Start,
    /// After the last.
    Now,
    /// At a cut.
    Token(String),
}

/// Whether rejected commands are given out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejected {
    /// Rejected commands are given out.
    Shown,
    /// Rejected commands are left out.
    LeftOut,
}

/// Whether the events of an entity are given out.
pub type EntityFilter = dyn Fn(&EntityType, &EntityId) -> bool + Send + Sync;

/// Which events are given out, of those that are read. A reader moves past the others.
#[derive(Clone)]
pub struct Selection {
    /// Whether rejected commands are.
    pub rejected: Rejected,
    /// Whose events are; none for all.
    pub entities: Option<Arc<EntityFilter>>,
}

impl Selection {
    /// Whether an event is given out. Nothing is left to give out of erased ones.
    pub(super) fn shows(&self, entry: &Entry) -> bool {
        let event = entry.event();
        !event.is_erased()
            && (self.rejected == Rejected::Shown || event.outcome == EventOutcome::Accepted)
            && self.tells_of(entry)
    }

    /// Whether whoever reads may know of the entity.
    pub(super) fn tells_of(&self, entry: &Entry) -> bool {
        let entity_id = &entry.event().entity_id;
        self.entities.as_ref().is_none_or(|shows| shows(&entry.partition.entity_type, entity_id))
    }
}

/// How recent the reader's knowledge of the end of the log is when it begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// All that was committed before the call. Costs a query of the database, shared by all callers
    /// that ask at the same time.
    Now,
    /// What the node knows already; newer events come within one poll interval.
    Cached,
}

/// For which events of a page tokens are made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tokens {
    /// For each.
    Each,
    /// None: [`Follower::token`] stands after all of them.
    None,
}

/// One event of a page.
#[derive(Debug, Clone)]
pub struct Delivered {
    /// The event.
    pub entry: Arc<Entry>,
    /// The cut right after it, where that was asked for.
    pub token: Option<String>,
}

/// A page of events.
#[derive(Debug, Default)]
pub struct Page {
    /// In order; none where there is nothing new, or all of it is filtered.
    pub events: Vec<Delivered>,
    /// Whether there is more to be read at once.
    pub has_more: bool,
}

/// A page read backwards.
#[derive(Debug)]
pub struct PageBack {
    /// Newest first.
    pub events: Vec<Delivered>,
    /// The cut below it; none where there is nothing below.
    pub next: Option<String>,
    /// The cut above it: where to go on forwards.
    pub start: String,
}
