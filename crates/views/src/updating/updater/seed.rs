//! Fills a new generation of a generated view from the newest states, instead of replaying the log.
//!
//! The updater notes the heads of the log, copies the newest event of every entity unless that is
//! beyond them, and then follows the log from those heads. The rows are whole once it has reached a
//! cut that was read after the copy. A slower copy on another node then changes nothing. An
//! interrupted copy resumes at its [`Checkpoint`].
//!
//! Small states with short histories are read along with their ids. Others may be stored as many
//! patches, so after a change of the definition, the rows of the previous generation serve as a
//! cache for them. A plain rebuild trusts only the log.

use super::reading::offsets_at;
use super::{BYTES_MAX, EVENTS_MAX, Parts, Stopped, Updater, types_of};
use crate::checkpoint::{Checkpoint, Copied};
use crate::collection::documents;
use crate::definition::value::Value;
use crate::rows::merge::Document;
use crate::sink::{Offset, Read};
use quokka_core::{EntityId, EntityType, EventPosition, Json, Partition, ShardId, StoredEvent};
use quokka_storage::log::{DocumentScan, Entry, NewestState};
use quokka_storage::store::StoreError;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// The progress of the copy.
pub(super) struct Seed {
    entity_type: EntityType,
    /// The end of the log before the first entity was read.
    heads: HashMap<Partition, Offset>,
    copied: Copied,
    checkpoint: Checkpoint,
    /// The next page, if it was read while the previous one was written.
    ahead: Option<Page>,
}

/// The newest events of consecutive entities.
struct Page {
    entries: Vec<Arc<Entry>>,
    /// The last id that it covers, or `None` if no entities were left.
    last: Option<EntityId>,
    /// The number of events of its entities.
    events: u64,
    /// The fence under which it was read.
    fence: u64,
    /// See [`DocumentScan::suits_listing`].
    suits_listing: bool,
}

impl Seed {
    /// Starts the copy if the view is generated and has no offsets yet. If the first updater found
    /// the log empty, readers may already see the rows, so all updaters follow the log instead.
    ///
    /// Without offsets, nothing would reveal that the log has lost copied events. So the copy first
    /// saves the offset 0 with the number of losses so far. This removes it from `offsets`.
    pub(super) async fn begin(
        parts: &Parts,
        offsets: &mut HashMap<Partition, Offset>,
        restored: u64,
    ) -> Result<Option<Seed>, Stopped> {
        let entity_type = types_of(&parts.module.definition).pop();
        let Some(entity_type) = entity_type.filter(|_| parts.module.is_generated()) else {
            return Ok(None);
        };
        let partition = |shard| Partition { entity_type: entity_type.clone(), shard };
        let (first, start) =
            (partition(ShardId(0)), Offset { event_id: 0, fingerprint: restored.to_string() });
        match offsets.get(&first) {
            Some(stored) if *stored == start => _ = offsets.remove(&first),
            Some(stored) if stored.event_id == 0 => {
                return Err(Stopped::OtherLog(first.to_string()));
            }
            Some(_) | None => {}
        }
        if !offsets.is_empty() {
            return Ok(None);
        }
        let partitions = (0..parts.store.shards().get()).map(ShardId).map(partition);
        let now = Vec::from_iter(partitions.map(|it| (it.clone(), parts.tail.recent().head(&it))));
        let checkpoint = Checkpoint::new(&parts.store, &parts.module.name, parts.generation);
        let positions = checkpoint.begin(now).await?;
        if positions.iter().all(|(_, head)| *head == 0) {
            return Ok(None);
        }
        // An updater deletes the checkpoint once it has saved offsets, so this may be a second one.
        if parts.sink.offsets().await?.values().any(|offset| offset.event_id > 0) {
            return Err(Stopped::Unavailable("another node updated the view concurrently".into()));
        }
        parts.sink.save(&[(first, start)]).await?;
        // Another node may have stored heads that this one has not polled yet.
        parts.tail.refresh_types(std::slice::from_ref(&entity_type)).await?;
        let is_lost =
            |(partition, head): &&(Partition, u64)| parts.tail.recent().head(partition) < *head;
        if let Some((partition, head)) = positions.iter().find(is_lost) {
            return Err(Stopped::OtherLog(format!("{partition}, event {head}")));
        }
        let count = positions.iter().filter(|(_, head)| *head > 0).count();
        let heads = offsets_at(&parts.tail, positions, restored).await?;
        if heads.len() < count {
            return Err(Stopped::Unavailable(format!("the log of {entity_type} is corrupt")));
        }
        let heads = heads.into_iter().map(|(partition, (offset, _))| (partition, offset)).collect();
        let copied = checkpoint.copied().await?;
        Ok(Some(Seed { entity_type, heads, copied, checkpoint, ahead: None }))
    }
}

impl Updater {
    /// Copies the next page, or ends the copy. Returns a positive number, as work remains.
    pub(super) async fn seed_next(&mut self) -> Result<usize, Stopped> {
        let Some(seed) = &mut self.seed else { return Ok(1) };
        let (entity_type, after) = (seed.entity_type.clone(), seed.copied.last.clone());
        let events = seed.copied.events;
        let page = match seed.ahead.take().filter(|page| page.fence == self.fence.number) {
            Some(page) => page,
            None => self.newest_after(&entity_type, &after, false).await?,
        };
        let Some(last) = page.last else {
            return self.end_seed().await.map(|()| 1);
        };
        let copied = Copied { last, events: events + page.events };
        let writing = async {
            let letters = self.copy(&page.entries).await?;
            if letters.is_empty() {
                self.save_copied(&copied).await?;
            }
            Ok::<_, Stopped>(letters)
        };
        let reading = self.newest_after(&entity_type, &copied.last, page.suits_listing);
        let (letters, ahead) = tokio::join!(writing, reading);
        let letters = letters?;
        // The checkpoint must not pass a dead letter that is not stored.
        if !letters.is_empty() {
            self.add_dead_letters(&letters).await?;
            self.save_copied(&copied).await?;
        }
        if let Some(seed) = &mut self.seed {
            seed.copied = copied;
            seed.ahead = Some(ahead?);
        }
        Ok(1)
    }

    async fn save_copied(&self, copied: &Copied) -> Result<(), StoreError> {
        let Some(seed) = &self.seed else { return Ok(()) };
        seed.checkpoint.save(copied).await
    }

    async fn end_seed(&mut self) -> Result<(), Stopped> {
        // The next cut must have the events that the copy has left out.
        self.parts.tail.refresh_types(&self.types).await?;
        let Some(Seed { heads, .. }) = self.seed.take() else { return Ok(()) };
        self.offsets = heads;
        self.save().await
    }

    async fn newest_after(
        &self,
        entity_type: &EntityType,
        after: &EntityId,
        lists_states: bool,
    ) -> Result<Page, Stopped> {
        let log = self.parts.tail.log();
        let listed = self.list_after(entity_type, after, lists_states).await?;
        let mut last = listed.last().map(|(id, _)| id.clone());
        let mut found = Vec::new();
        let mut unlisted = Vec::new();
        for (id, state) in listed {
            match state {
                Some(state) => found.push(state.into_event(id)),
                None => unlisted.push(id),
            }
        }
        let count = unlisted.len();
        found.extend(self.read_by_id(entity_type, &mut unlisted).await?);
        if unlisted.len() < count {
            last = unlisted.pop();
        }
        found.retain(|it| Some(&it.event.entity_id) <= last.as_ref());
        let suits_listing = DocumentScan::suits_listing(&found);
        // A deleted entity gets a deleted row, because an earlier or concurrent copy may have seen
        // it alive. An archived deletion is older than any copy.
        let catalog = log.catalog();
        let may_have_row = |StoredEvent { event, .. }: &StoredEvent| {
            let shard = log.shards().shard_of(&event.entity_id);
            let partition = Partition { entity_type: entity_type.clone(), shard };
            let head = self.seed.as_ref().and_then(|seed| seed.heads.get(&partition));
            let is_before_heads = head.is_some_and(|head| event.event_id <= head.event_id);
            let is_recent = event.version > 1 && event.event_id > catalog.end(&partition);
            is_before_heads && !event.is_erased() && (event.state.is_some() || is_recent)
        };
        let entry = |stored: StoredEvent| {
            let shard = log.shards().shard_of(&stored.event.entity_id);
            Arc::new(Entry::new(Partition { entity_type: entity_type.clone(), shard }, stored))
        };
        let events = found.iter().map(|it| it.event.version).sum();
        let entries = found.into_iter().filter(may_have_row).map(entry).collect();
        Ok(Page { entries, last, events, fence: self.fence.number, suits_listing })
    }

    async fn list_after(
        &self,
        entity_type: &EntityType,
        after: &EntityId,
        lists_states: bool,
    ) -> Result<Vec<(EntityId, Option<NewestState>)>, StoreError> {
        let (store, log) = (&*self.parts.store, self.parts.tail.log());
        if lists_states {
            return log.states_after(store, entity_type, after, EVENTS_MAX, &|_, _| None).await;
        }
        let ids = DocumentScan::after(entity_type, after.as_str()).ids(store, EVENTS_MAX).await?;
        Ok(ids.into_iter().map(|id| (id, None)).collect())
    }

    /// The newest events of these entities, and perhaps of later ones if it shortens `ids` because
    /// they are too large to read at once.
    async fn read_by_id(
        &self,
        entity_type: &EntityType,
        ids: &mut Vec<EntityId>,
    ) -> Result<Vec<StoredEvent>, Stopped> {
        let mut found = self.cached(entity_type, ids).await?;
        let known: HashSet<&EntityId> = found.iter().map(|it| &it.event.entity_id).collect();
        let missing: Vec<EntityId> = ids.iter().filter(|id| !known.contains(id)).cloned().collect();
        if !missing.is_empty() {
            let read = self.parts.tail.log().entities(entity_type, &missing, BYTES_MAX).await?;
            if let Some(unread) = missing.get(read.len()) {
                ids.retain(|id| id < unread);
            }
            found.extend(read.into_iter().flatten());
        }
        Ok(found)
    }

    /// The newest events of those entities whose rows in the previous generation are up to date.
    /// Shortens `ids` if their rows are too large to read at once.
    async fn cached(
        &self,
        entity_type: &EntityType,
        ids: &mut Vec<EntityId>,
    ) -> Result<Vec<StoredEvent>, Stopped> {
        let Some(previous) = self.parts.previous.as_ref().filter(|_| !ids.is_empty()) else {
            return Ok(Vec::new());
        };
        let keys: Vec<&str> = ids.iter().map(EntityId::as_str).collect();
        let Read { documents: rows, asked } = previous.sink.read(&keys).await?;
        ids.truncate(asked);
        let stored: Vec<EntityId> = rows.iter().map(|row| EntityId::trusted(&row.key)).collect();
        let positions = self.parts.store.newest_places(entity_type, &stored).await?;
        let metadata = documents::metadata(&previous.definition);
        let event =
            |((row, id), position): ((&Document, EntityId), Option<EventPosition>)| match metadata(
                row,
            ) {
                [
                    Value::Integer(version),
                    Value::Time(time),
                    Value::Json(state),
                    Value::Integer(shape),
                ] => {
                    let position = position
                        .filter(|it| (it.version as i64, it.committed_at) == (*version, *time))?;
                    let state = Json::trusted(state.clone());
                    Some(NewestState { position, shape: *shape as u32, state }.into_event(id))
                }
                _ => None,
            };
        Ok(rows.iter().zip(stored).zip(positions).filter_map(event).collect())
    }
}
