//! Whole states from rows that hold the changes to them.
//!
//! The rows of an entity between two whole ones hold patches, each from the version before, and say
//! where the closest whole one below is. States are put together one after another, upwards, and
//! counted as they stand: a page of small rows may be one of very large states.

use super::rows::Rows;
use crate::store::{KeptState, StoreError};
use quokka_core::patch::Draft;
use quokka_core::{EntityId, EntityType, Json, StatePatch, StateRows, StoredEvent, Version};
use std::collections::{HashMap, VecDeque};

/// The most bytes of states that are remembered to go on from; beyond it, they are read again.
const FOLLOWED_BYTES_MAX: usize = 8 << 20;
/// For how many entities the states before a page are read at once, at first; more the next time,
/// fewer where they are large.
const FIRST_READ: usize = 8;

/// Which events are kept where not all fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Keep {
    /// The first ones, up to the one that reaches the limit.
    First,
    /// The last ones, down to the one that reaches the limit.
    Last,
}

/// Puts whole states in the place of patches, and keeps what fits into `bytes_max`; at least one
/// event. The events of each entity come in the order of their versions, without holes.
pub(super) async fn put_together(
    store: &Rows,
    entity_type: &EntityType,
    mut events: Vec<StoredEvent>,
    keep: Keep,
    bytes_max: usize,
) -> Result<Vec<StoredEvent>, StoreError> {
    if keep == Keep::First && events.iter().all(|stored| stored.event.patch.is_none()) {
        // The store has counted them as they are.
        return Ok(events);
    }
    let mut states = States::new(store, entity_type);
    let (mut kept, mut bytes) = (VecDeque::new(), 0);
    for at in 0..events.len() {
        states.complete(&mut events[at..]).await?;
        bytes += events[at].event.weight();
        kept.push_back(at);
        match keep {
            Keep::First if bytes >= bytes_max => break,
            Keep::First => {}
            Keep::Last => {
                while let Some(first) = kept
                    .front()
                    .map(|first| &mut events[*first].event)
                    .filter(|first| bytes - first.weight() >= bytes_max)
                {
                    bytes -= first.weight();
                    first.state = None;
                    kept.pop_front();
                }
            }
        }
    }
    let (first, count) = (kept.front().copied().unwrap_or(0), kept.len());
    Ok(events.into_iter().skip(first).take(count).collect())
}

/// The same for the newest events of different entities, with how the state of each is kept. None
/// where they take more than `bytes_max` together.
pub(super) async fn put_newest_together(
    store: &Rows,
    entity_type: &EntityType,
    mut events: Vec<StoredEvent>,
    bytes_max: usize,
) -> Result<Option<Vec<(StoredEvent, StateRows)>>, StoreError> {
    let mut states = States::new(store, entity_type);
    let (mut rows, mut bytes) = (Vec::with_capacity(events.len()), 0);
    for at in 0..events.len() {
        rows.push(states.complete(&mut events[at..]).await?);
        bytes += events[at].event.weight();
        if bytes > bytes_max && events.len() > 1 {
            return Ok(None);
        }
    }
    Ok(Some(events.into_iter().zip(rows).collect()))
}

/// The states of entities, as far as their versions were followed.
struct States<'s> {
    store: &'s Rows,
    entity_type: &'s EntityType,
    followed: HashMap<EntityId, Followed>,
    /// About how many bytes they take.
    bytes: usize,
    wanted: usize,
}

/// The state of an entity as it is after the rows that were followed.
#[derive(Default)]
struct Followed {
    version: Version,
    rows: StateRows,
    /// None where it does not exist, or where it was not asked for since the last change.
    text: Option<Json>,
    /// The same, where changes were applied.
    draft: Option<Draft>,
}

impl<'s> States<'s> {
    fn new(store: &'s Rows, entity_type: &'s EntityType) -> States<'s> {
        States { store, entity_type, followed: HashMap::new(), bytes: 0, wanted: FIRST_READ }
    }

    /// Puts the whole state into the first of these events, and says how it is kept; the others
    /// tell what is needed soon.
    async fn complete(&mut self, events: &mut [StoredEvent]) -> Result<StateRows, StoreError> {
        self.begin(events).await?;
        let Some(StoredEvent { event, .. }) = events.first_mut() else {
            return Ok(StateRows::default());
        };
        let state = self.follow(
            &event.entity_id,
            event.version,
            event.state.as_ref(),
            event.patch.as_ref(),
        )?;
        if event.patch.take().is_some() {
            event.state = state;
        }
        Ok(self
            .followed
            .get(&event.entity_id)
            .map_or_else(StateRows::default, |followed| followed.rows))
    }

    /// Makes sure that the first of these events can be followed; the others tell what is needed
    /// soon.
    async fn begin(&mut self, events: &[StoredEvent]) -> Result<(), StoreError> {
        let Some(first) =
            events.first().map(|stored| &stored.event).filter(|event| event.patch.is_some())
        else {
            return Ok(());
        };
        if self.followed.contains_key(&first.entity_id) {
            return Ok(());
        }
        if self.bytes > FOLLOWED_BYTES_MAX {
            (self.followed, self.bytes) = Default::default();
        }
        loop {
            let mut ranges = Vec::new();
            let mut seen = std::collections::HashSet::new();
            for event in events.iter().map(|stored| &stored.event) {
                if ranges.len() == self.wanted {
                    break;
                }
                if let (true, false, Some(StatePatch { base, .. })) = (
                    seen.insert(&event.entity_id),
                    self.followed.contains_key(&event.entity_id),
                    &event.patch,
                ) {
                    ranges.push((event.entity_id.clone(), *base..=event.version.saturating_sub(1)));
                }
            }
            let kept = match self.store.states(self.entity_type, &ranges, FOLLOWED_BYTES_MAX).await
            {
                Err(StoreError::TooLarge) if self.wanted > 1 => {
                    self.wanted = self.wanted.div_ceil(FIRST_READ);
                    continue;
                }
                kept => kept?,
            };
            self.wanted *= FIRST_READ;
            for ((id, _), mut kept) in ranges.into_iter().zip(kept) {
                // A program of an earlier version takes the newest row for a whole one, and names
                // it as the one that its changes start from.
                while let Some(KeptState { version, patch: Some(StatePatch { base, .. }), .. }) =
                    kept.first()
                    && base < version
                {
                    let below = self
                        .store
                        .states(
                            self.entity_type,
                            &[(id.clone(), *base..=version - 1)],
                            FOLLOWED_BYTES_MAX,
                        )
                        .await?
                        .remove(0);
                    if below.is_empty() {
                        break;
                    }
                    kept.splice(0..0, below);
                }
                self.followed.entry(id.clone()).or_default();
                for KeptState { version, state, patch } in kept {
                    self.pass(&id, version, state.as_ref(), patch.as_ref())?;
                }
            }
            return Ok(());
        }
    }

    /// Follows a version, and gives its whole state.
    fn follow(
        &mut self,
        id: &EntityId,
        version: Version,
        state: Option<&Json>,
        patch: Option<&StatePatch>,
    ) -> Result<Option<Json>, StoreError> {
        self.pass(id, version, state, patch)?;
        let Some(followed) = self.followed.get_mut(id) else { return Ok(None) };
        if let (None, Some(draft)) = (&followed.text, &followed.draft) {
            let text = draft.text();
            self.bytes += text.len();
            followed.text = Some(text);
        }
        Ok(followed.text.clone())
    }

    /// Follows a version.
    fn pass(
        &mut self,
        id: &EntityId,
        version: Version,
        state: Option<&Json>,
        patch: Option<&StatePatch>,
    ) -> Result<(), StoreError> {
        let followed = match self.followed.get_mut(id) {
            Some(followed) => followed,
            None => self.followed.entry(id.clone()).or_default(),
        };
        self.bytes += state.map_or(0, Json::len) + patch.map_or(0, |patch| patch.patch.len());
        followed.pass(version, state, patch).map_err(|reason| {
            StoreError::Corrupt(format!("the state of {id} at version {version}: {reason}"))
        })
    }
}

impl Followed {
    fn pass(
        &mut self,
        version: Version,
        state: Option<&Json>,
        patch: Option<&StatePatch>,
    ) -> Result<(), String> {
        let follows = version == self.version + 1;
        self.version = version;
        self.rows.follow(version, patch);
        let Some(StatePatch { patch, .. }) = patch else {
            (self.text, self.draft) = (state.cloned(), None);
            return Ok(());
        };
        if !follows {
            return Err("a row before it is missing".into());
        }
        if patch.as_str() == "[]" && self.text.is_some() {
            // A refusal: the text is shared with the version before.
            return Ok(());
        }
        let draft = match (self.draft.take(), self.text.take()) {
            (Some(draft), _) => draft,
            (None, Some(text)) => Draft::new(&text).map_err(|error| error.to_string())?,
            (None, None) => return Err("no row before it holds a whole state".into()),
        };
        self.draft.insert(draft).apply(patch).map_err(|error| error.to_string())
    }
}
