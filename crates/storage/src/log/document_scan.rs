//! Visits the entities of a type in the order of their ids, in bounded memory.
//!
//! Its whole progress is one id. Each user stores that with its own results, often in the same
//! transaction, and resumes there on any node. A scan is no snapshot: it visits each entity that
//! exists throughout once, in a state from some time during the scan.

use super::durable::Log;
use super::states::fold;
use crate::store::id_ranges::{self, NewestRow, SHORT_MAX};
use crate::store::{SqlStore, StoreError};
use quokka_core::{
    CommandId, CommandName, EntityId, EntityType, Event, EventOutcome, EventPosition, Head, Json,
    StoredEvent,
};

/// The maximum total size of the documents of a page that are read by id, unless it has only one.
const BYTES_MAX: usize = 4 << 20;
/// The largest state that is read along with the ids of a full page.
const LISTED_BYTES_MAX: usize = 4000;

/// The newest row of an entity, with its full state.
#[derive(Debug, Clone)]
pub struct NewestState {
    /// Its position.
    pub position: EventPosition,
    /// The schema version of the state.
    pub shape: u32,
    /// The state.
    pub state: Json,
}

/// Finds the state after an event that was committed at this time, without a read.
pub(crate) type StateLookup<'c> = dyn Fn(&Head, i64) -> Option<Json> + Sync + 'c;

/// Ids in order, with some of their states.
type Listed = Vec<(EntityId, Option<NewestState>)>;

impl NewestState {
    /// An accepted event that has only this position and this state.
    pub fn into_event(self, entity_id: EntityId) -> StoredEvent {
        let NewestState { position, shape, state } = self;
        let event = Event {
            command_id: CommandId::trusted(""),
            command: CommandName::trusted(""),
            outcome: EventOutcome::Accepted,
            state: Some(state),
            shape,
            ..Event::empty(position.event_id, entity_id, position.version)
        };
        StoredEvent { event, committed_at: position.committed_at }
    }
}

impl Log {
    /// Some of the next ids of a type, and at least one if any remains, with the durable states
    /// that are in the cache or cheap to read along. [`Log::entities`] finds the others.
    pub async fn states_after(
        &self,
        store: &dyn SqlStore,
        entity_type: &EntityType,
        after: &EntityId,
        limit: usize,
        cache: &StateLookup<'_>,
    ) -> Result<Listed, StoreError> {
        let is_durable = |(id, newest): &(EntityId, Option<NewestState>)| {
            let partition = self.store().partition(entity_type, id);
            newest.iter().all(|it| self.published().is_durable(&partition, it.position.event_id))
        };
        let read = || states_seen_after(store, entity_type, after, limit, cache);
        self.durably(read, |found| found.iter().all(is_durable)).await
    }
}

/// Like [`Log::states_after`], but the states may not be durable yet.
async fn states_seen_after(
    store: &dyn SqlStore,
    entity_type: &EntityType,
    after: &EntityId,
    limit: usize,
    cache: &StateLookup<'_>,
) -> Result<Listed, StoreError> {
    let state_of = |NewestRow { head, committed_at, shape, chain }| {
        let state = fold(&chain).or_else(|| cache(&head, committed_at))?;
        let position =
            EventPosition { version: head.version, event_id: head.event_id, committed_at };
        Some(NewestState { position, shape, state })
    };
    let rows = id_ranges::newest_after(store, entity_type, after, limit).await?;
    Ok(rows.into_iter().map(|(id, row)| (id, row.and_then(state_of))).collect())
}

/// A position among the entities of a type. After an error, it is unchanged.
#[derive(Debug, Clone)]
pub struct DocumentScan {
    entity_type: EntityType,
    after: EntityId,
    /// The next ids, if they are known.
    ahead: Vec<EntityId>,
    /// What [`DocumentScan::suits_listing`] has said of the last page.
    lists_states: bool,
}

impl DocumentScan {
    /// The maximum number of entities of a page.
    pub const PAGE: usize = 1000;

    /// Resumes after a [position](DocumentScan::position). The empty one is the start.
    pub fn after(entity_type: &EntityType, position: &str) -> DocumentScan {
        let (entity_type, after) = (entity_type.clone(), EntityId::trusted(position));
        DocumentScan { entity_type, after, ahead: Vec::new(), lists_states: false }
    }

    /// The last id that was visited.
    pub fn position(&self) -> &EntityId {
        &self.after
    }

    /// Whether all entities were visited. Otherwise it has read up to `limit` ids ahead.
    pub async fn is_at_end(
        &mut self,
        store: &dyn SqlStore,
        limit: usize,
    ) -> Result<bool, StoreError> {
        if self.ahead.is_empty() {
            self.ahead = id_ranges::ids_after(store, &self.entity_type, &self.after, limit).await?;
        }
        Ok(self.ahead.is_empty())
    }

    /// The next ids, including those of deleted entities. It is empty only at the end.
    pub async fn ids(
        &mut self,
        store: &dyn SqlStore,
        limit: usize,
    ) -> Result<Vec<EntityId>, StoreError> {
        self.is_at_end(store, limit).await?;
        Ok(self.pass(limit))
    }

    /// The newest events of the next entities that exist, which may be none, or `None` at the end.
    /// They may not be durable: see [`Log::is_durable_since`].
    pub async fn documents_seen(
        &mut self,
        store: &dyn SqlStore,
        log: &Log,
    ) -> Result<Option<Vec<StoredEvent>>, StoreError> {
        if self.is_at_end(store, DocumentScan::PAGE).await? {
            return Ok(None);
        }
        let found = log.entities_seen(&self.entity_type, &self.ahead, BYTES_MAX).await?;
        Ok(Some(self.existing(found)))
    }

    /// Like [`DocumentScan::documents_seen`], but they are durable.
    pub async fn documents(
        &mut self,
        store: &dyn SqlStore,
        log: &Log,
    ) -> Result<Option<Vec<StoredEvent>>, StoreError> {
        if self.is_at_end(store, DocumentScan::PAGE).await? {
            return Ok(None);
        }
        let found = log.entities(&self.entity_type, &self.ahead, BYTES_MAX).await?;
        Ok(Some(self.existing(found)))
    }

    /// Like [`DocumentScan::documents_seen`], but faster, because an event may have no more than
    /// [`NewestState::into_event`] gives it.
    pub async fn states_seen(
        &mut self,
        store: &dyn SqlStore,
        log: &Log,
    ) -> Result<Option<Vec<StoredEvent>>, StoreError> {
        let page = match self.lists_states {
            true => self.list_states(store, log).await?,
            false => self.documents_seen(store, log).await?,
        };
        self.lists_states = page.as_deref().is_some_and(DocumentScan::suits_listing);
        Ok(page)
    }

    /// Whether most entities like these get their states from [`Log::states_after`]. For others,
    /// it is wasted work.
    pub fn suits_listing(page: &[StoredEvent]) -> bool {
        let is_cheap = |StoredEvent { event, .. }: &&StoredEvent| {
            let bytes = event.state.as_ref().map_or(0, Json::len);
            event.version <= SHORT_MAX as u64 && bytes <= LISTED_BYTES_MAX
        };
        page.iter().filter(is_cheap).count() * 2 > page.len()
    }

    async fn list_states(
        &mut self,
        store: &dyn SqlStore,
        log: &Log,
    ) -> Result<Option<Vec<StoredEvent>>, StoreError> {
        let DocumentScan { entity_type, after, .. } = &*self;
        let uncached = |_: &Head, _| None;
        let listed = states_seen_after(store, entity_type, after, DocumentScan::PAGE, &uncached);
        let listed = listed.await?;
        if listed.is_empty() {
            return Ok(None);
        }
        let unlisted = listed.iter().filter(|(_, state)| state.is_none());
        let unlisted = Vec::from_iter(unlisted.map(|(id, _)| id.clone()));
        let mut read = log.entities_seen(entity_type, &unlisted, BYTES_MAX).await?.into_iter();
        self.ahead = listed.iter().map(|(id, _)| id.clone()).collect();
        // The page ends before the first entity that did not fit.
        let event_of = |(id, state): (EntityId, Option<NewestState>)| match state {
            Some(state) => Some(Some(state.into_event(id))),
            None => read.next(),
        };
        Ok(Some(self.existing(listed.into_iter().map_while(event_of).collect())))
    }

    fn existing(&mut self, found: Vec<Option<StoredEvent>>) -> Vec<StoredEvent> {
        self.pass(found.len());
        found.into_iter().flatten().filter(|stored| stored.event.state.is_some()).collect()
    }

    fn pass(&mut self, count: usize) -> Vec<EntityId> {
        let ids = Vec::from_iter(self.ahead.drain(..count.min(self.ahead.len())));
        self.after = ids.last().unwrap_or(&self.after).clone();
        ids
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{Store, Timing};
    use crate::testing::fixtures::{account, event, partition, store};
    use quokka_core::StatePatch;

    #[tokio::test]
    async fn a_scan_that_restarts_after_every_page_visits_each_document_once() {
        let directory = tempfile::tempdir().unwrap();
        let store = store(&format!("sqlite:{}/test.sqlite", directory.path().display())).await;
        // A whole page of deleted entities, and then more bytes than fit in one.
        let state = |number: u64| match number {
            ..=1000 => None,
            1001..=1012 => Some(Json::trusted(format!("\"{}\"", "x".repeat(500_000)))),
            _ => Some(Json::trusted("1")),
        };
        let id = |number: u64| format!("e{number:04}");
        for first in (1..2100).step_by(4) {
            let event = |it| Event { state: state(it), ..event(it, &id(it), 1, "k") };
            let events = Vec::from_iter((first..first + 4).map(event));
            store.append(&partition(0), &events, Timing::Untimed).await.unwrap();
        }
        let log = Log::new(store.clone());
        for restarts in [false, true] {
            let (mut scan, mut pages) = (DocumentScan::after(&account(), ""), Vec::new());
            while let Some(page) = scan.documents(&*store, &log).await.unwrap() {
                pages.push(Vec::from_iter(page.iter().map(|it| it.event.entity_id.to_string())));
                if restarts {
                    scan = DocumentScan::after(&account(), scan.position().as_str());
                }
            }
            assert!(pages[0].is_empty() && pages[1].len() < 12, "{restarts}");
            assert_eq!(pages.concat(), Vec::from_iter((1001..=2100).map(id)), "{restarts}");
        }
    }

    /// Entities with histories of these lengths, in turn. Most events are patches, and some states
    /// are large or deleted.
    async fn fill(store: &dyn Store, lengths: &[u64]) {
        let mut events = Vec::new();
        for (number, length) in (0..2600).zip(lengths.iter().cycle()) {
            let text = "x".repeat(if number % 97 == 0 { 5000 } else { 5 });
            for version in 1..=*length {
                let id = format!("e{number:04}");
                let mut next = event(events.len() as u64 + 1, &id, version, &version.to_string());
                next.state = Some(Json::trusted(format!(r#"{{"n":{version},"text":"{text}"}}"#)));
                next.shape = version as u32;
                if version == *length && number % 13 == 0 {
                    next.state = None;
                } else if version % 3 != 1 {
                    let patch = format!(r#"[{{"op":"replace","path":"/n","value":{version}}}]"#);
                    let base = version - (version - 1) % 3;
                    next.patch = Some(StatePatch { base, patch: Json::trusted(patch) });
                }
                events.push(next);
            }
        }
        for events in events.chunks(500) {
            store.append(&partition(0), events, Timing::Untimed).await.unwrap();
        }
    }

    #[tokio::test]
    async fn listed_states_are_those_that_are_read_by_id() {
        let summary = |StoredEvent { event, committed_at }: StoredEvent| {
            (event.entity_id, event.version, event.event_id, event.shape, event.state, committed_at)
        };
        for lengths in [&[1][..], &[1, 2, 3, 5], &[1, 1, 1, 1, 30]] {
            let directory = tempfile::tempdir().unwrap();
            let store = store(&format!("sqlite:{}/test.sqlite", directory.path().display())).await;
            fill(&*store, lengths).await;
            let log = Log::new(store.clone());
            let mut expected = Vec::new();
            let mut scan = DocumentScan::after(&account(), "");
            while let Some(page) = scan.documents_seen(&*store, &log).await.unwrap() {
                expected.extend(page.into_iter().map(summary));
            }
            let mut found = Vec::new();
            let mut scan = DocumentScan::after(&account(), "");
            while let Some(page) = scan.states_seen(&*store, &log).await.unwrap() {
                found.extend(page);
            }
            let listed = found.iter().filter(|it| it.event.command_id.as_str().is_empty()).count();
            assert!(listed > 1000, "{lengths:?}: {listed}");
            assert_eq!(expected.len(), 2400);
            assert!(found.into_iter().map(summary).eq(expected), "{lengths:?}");
        }
    }
}
