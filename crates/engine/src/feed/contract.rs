//! The request, page and error types of the change feed.

use quokka_core::{EntityId, EntityKey, EntityType};
use quokka_storage::log::{Entry, TailOptions};
use quokka_storage::store::StoreError;
use std::sync::Arc;

/// A page ends with the event that reaches this many bytes.
pub const PAGE_BYTES: usize = 8 << 20;
/// A read returns after scanning this many events, even if the filter excluded all of them.
pub(super) const SCAN_MAX: usize = 5000;

/// Settings of the feed.
#[derive(Debug, Clone)]
pub struct Options {
    /// The maximum number of concurrent followers.
    pub followers_max: usize,
    /// Settings for tailing the log.
    pub tail: TailOptions,
}

/// Why the feed cannot be read.
#[derive(Debug, Clone, thiserror::Error)]
pub enum FeedError {
    /// The token is invalid for this feed. The message is shown to the caller.
    #[error("{0}")]
    Token(&'static str),
    /// The token is ahead of the log.
    #[error("the token is ahead of the log")]
    Ahead,
    /// The limit of followers is reached.
    #[error("too many followers")]
    TooMany,
    /// The database is unavailable, or the log is corrupt.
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
    /// The types of its events.
    pub fn types(&self) -> &[EntityType] {
        match self {
            Scope::Types(entity_types) => entity_types,
            Scope::Entity(entity) => std::slice::from_ref(&entity.entity_type),
        }
    }
}

/// Where reading starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Since {
    /// Before the first event or, when reading backwards, after the last.
    Start,
    /// After the last event.
    Now,
    /// At the position in a token.
    Token(String),
}

impl Since {
    /// Before the oldest event that retention has left. [`Since::Start`] fails if it has dropped
    /// any.
    pub fn oldest() -> Since {
        Since::Token("oldest".into())
    }
}

/// Whether the events of rejected commands are delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejected {
    /// They are delivered.
    Shown,
    /// They are skipped.
    LeftOut,
}

/// Returns whether the events of an entity are delivered.
pub type EntityFilter = dyn Fn(&EntityType, &EntityId) -> bool + Send + Sync;

/// Selects the events to deliver. The reader's position advances past the others.
#[derive(Clone)]
pub struct Selection {
    /// Whether to deliver rejected commands.
    pub rejected: Rejected,
    /// The entities whose events are delivered, or `None` for all.
    pub entities: Option<Arc<EntityFilter>>,
}

impl Selection {
    /// Returns whether the reader may know that the event's entity exists.
    pub(super) fn may_reveal_entity(&self, entry: &Entry) -> bool {
        let entity_id = &entry.event().entity_id;
        self.entities.as_ref().is_none_or(|shows| shows(&entry.partition.entity_type, entity_id))
    }
}

/// How up to date the reader's view of the end of the log is when it starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// Includes everything committed before the call. Costs one database query, which concurrent
    /// callers share.
    Now,
    /// Uses the node's cached heads. Newer events arrive within one poll interval.
    Cached,
}

/// Which events of a page get a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tokens {
    /// Every event.
    Each,
    /// No event. [`Follower::token`] returns the position after the page.
    None,
}

/// One event of a page.
#[derive(Debug, Clone)]
pub struct Delivered {
    /// The event.
    pub entry: Arc<Entry>,
    /// The position right after the event, if requested.
    pub token: Option<String>,
}

/// A page of events.
#[derive(Debug, Default)]
pub struct Page {
    /// The events in order. Empty if there are no new events or all were filtered out.
    pub events: Vec<Delivered>,
    /// Whether more events are available immediately.
    pub has_more: bool,
}

/// A page read backwards.
#[derive(Debug)]
pub struct PageBack {
    /// Newest first.
    pub events: Vec<Delivered>,
    /// The token for the next older page, or `None` at the start of the log.
    pub next: Option<String>,
    /// The token at which the page starts, from which to read forwards.
    pub start: String,
}
