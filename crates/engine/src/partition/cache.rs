//! The caches of a node: the newest states of entities, and recent answers by command id. Both only
//! save reads: a commit on a stale state is refused by the database's unique keys (see
//! [`CachedState::archived`]), and an answer never changes.
//!
//! What is kept carries the beginning of the log ([`quokka_storage::log::Published::beginning`]) at which it
//! was noted: where the log went back since, it counts no more.

use super::snapshot::Snapshot;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use quokka_core::{
    Answer, CommandId, EntityId, EntityType, Json, LoadedEntity, Partition, State, StateRows,
    Version,
};
use std::sync::Arc;

/// About how many bytes a cache entry takes besides its documents.
const ENTRY_OVERHEAD: u64 = 160;
/// The number of entries that the caches have room for at first.
const ENTRIES_EXPECTED: usize = 10_000;

type StateKey = (EntityType, EntityId);
type AnswerKey = (EntityType, EntityId, CommandId);

/// An entity's newest state, as this node last saw it.
#[derive(Debug, Clone)]
pub(super) struct CachedState {
    pub version: Version,
    pub state: Option<Json>,
    pub shape: u32,
    /// As [`quokka_core::LoadedEntity::seen`].
    pub seen: Option<i64>,
    /// How it is kept.
    pub rows: StateRows,
    /// Up to which event the partition was archived when it was the newest. Where more is archived
    /// by now, the rows of newer versions may be gone, which would refuse whoever builds on this
    /// one.
    pub archived: u64,
    /// The beginning of the log.
    pub beginning: u64,
}

impl CachedState {
    /// An entity as the commit of a run left it.
    pub fn committed<H>(
        partition: &Partition,
        after: &LoadedEntity,
        snapshot: &Snapshot<H>,
    ) -> CachedState {
        let (archived, beginning) =
            (snapshot.catalog.end(partition), snapshot.read_start.beginning);
        let state = after.state.as_ref().and_then(State::text).cloned();
        let LoadedEntity { version, shape, rows, .. } = *after;
        CachedState { version, state, shape, seen: None, rows, archived, beginning }
    }

    /// The entity, if a run with this snapshot can build on the cached state.
    pub fn loaded<H>(
        self,
        partition: &Partition,
        id: &EntityId,
        Snapshot { read_start, catalog, .. }: &Snapshot<H>,
    ) -> Option<LoadedEntity> {
        if self.archived != catalog.end(partition) || self.beginning != read_start.beginning {
            return None;
        }
        let CachedState { version, state, shape, seen, rows, .. } = self;
        Some(LoadedEntity {
            id: id.clone(),
            version,
            state: state.map(State::Whole),
            shape,
            seen,
            is_erased: false,
            rows,
        })
    }
}

#[derive(Clone)]
struct Weigh;

impl Weighter<StateKey, CachedState> for Weigh {
    fn weight(&self, _: &StateKey, cached: &CachedState) -> u64 {
        ENTRY_OVERHEAD + cached.state.as_ref().map_or(0, Json::len) as u64
    }
}

impl Weighter<AnswerKey, (u64, Arc<Answer>)> for Weigh {
    fn weight(&self, _: &AnswerKey, (_, answer): &(u64, Arc<Answer>)) -> u64 {
        ENTRY_OVERHEAD + answer.weight() as u64
    }
}

/// Both caches, each bounded by bytes.
pub(super) struct Caches {
    states: Cache<StateKey, CachedState, Weigh>,
    answers: Cache<AnswerKey, (u64, Arc<Answer>), Weigh>,
}

impl Caches {
    pub fn new(bytes_max: u64) -> Caches {
        Caches {
            states: Cache::with_weighter(ENTRIES_EXPECTED, bytes_max, Weigh),
            answers: Cache::with_weighter(ENTRIES_EXPECTED, bytes_max, Weigh),
        }
    }

    pub fn state(&self, partition: &Partition, id: &EntityId) -> Option<CachedState> {
        self.states.get(&(partition.entity_type.clone(), id.clone()))
    }

    pub fn keep_state(&self, partition: &Partition, id: &EntityId, cached: CachedState) {
        self.states.insert((partition.entity_type.clone(), id.clone()), cached);
    }

    pub fn forget_state(&self, partition: &Partition, id: &EntityId) {
        self.states.remove(&(partition.entity_type.clone(), id.clone()));
    }

    pub fn answer(
        &self,
        beginning: u64,
        partition: &Partition,
        id: &EntityId,
        command_id: &CommandId,
    ) -> Option<Arc<Answer>> {
        let kept =
            self.answers.get(&(partition.entity_type.clone(), id.clone(), command_id.clone()))?;
        Some(kept).filter(|(noted, _)| *noted == beginning).map(|(_, answer)| answer)
    }

    /// Keeps an answer that is durable, and was committed or read after this beginning.
    pub fn keep_answer(&self, beginning: u64, answer: &Arc<Answer>) {
        let key = (
            answer.position.partition.entity_type.clone(),
            answer.entity_id.clone(),
            answer.command_id.clone(),
        );
        self.answers.insert(key, (beginning, answer.clone()));
    }

    /// Drops what is remembered of some entities.
    pub fn forget(&self, is_lost: impl Fn(&EntityId) -> bool) {
        self.states.retain(|(_, entity_id), _| !is_lost(entity_id));
        self.answers.retain(|(_, entity_id, _), _| !is_lost(entity_id));
    }
}
