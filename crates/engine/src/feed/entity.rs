//! Reading the events of one entity.
//!
//! Events are located by entity version, so a quiet entity in a busy partition costs one small
//! read, or none while its position is within the cached end of the log.

use super::filter::Filter;
use super::{Delivered, FeedError, PAGE_BYTES, Page, SCAN_MAX, Tokens};
use quokka_core::feed_token::{Cut, EntityCut, Mark};
use quokka_core::{EntityKey, LogIdentity, Partition};
use quokka_storage::log::{Entry, Sequence, Tail, fitting};
use quokka_storage::store::{Content, StoreError};
use std::sync::Arc;

/// A reader at a position (cut) in one entity's events.
pub(super) struct EntityReader {
    entity: EntityKey,
    partition: Partition,
    cut: EntityCut,
    /// The identity of the log when reading started.
    log: LogIdentity,
}

/// The mark of an event in a partition, or `None` if the event is not known to exist.
async fn mark_at(
    tail: &Tail,
    partition: &Partition,
    event_id: u64,
) -> Result<Option<Mark>, StoreError> {
    if event_id == 0 || event_id > tail.recent().head(partition) {
        return Ok(None);
    }
    let is_kept = tail.recent().after(partition, event_id - 1, 1).is_some();
    // This reads much less than the whole event and needs no archive file.
    if !is_kept && let Some(there) = tail.log().row_seen(partition, event_id).await? {
        return Ok(Mark::of(there.handled_at));
    }
    match tail.read(partition, (event_id - 1, event_id), 1, 1).await {
        Ok(found) => Ok(found.first().and_then(|entry| Mark::of(entry.event().handled_at))),
        // The corrupt event may belong to another entity, whose readers get the error.
        Err(StoreError::Corrupt(_)) => Ok(None),
        Err(error) if error.is_dropped() => Ok(None),
        Err(error) => Err(error),
    }
}

impl EntityReader {
    pub(super) async fn new(
        tail: &Tail,
        entity: EntityKey,
        since: Option<Cut>,
        is_now: bool,
    ) -> Result<EntityReader, FeedError> {
        let (partition, log) = (tail.log().partition_of(&entity), tail.log().identity());
        let event_id = match since {
            None if is_now => tail.recent().head(&partition),
            None => 0,
            Some(Cut::Entity(cut))
                if cut.entity_type == entity.entity_type && cut.entity_id == entity.entity_id =>
            {
                return Ok(EntityReader { entity, partition, cut, log });
            }
            Some(Cut::Entity(_)) => {
                return Err(FeedError::Token("the token belongs to the feed of another entity"));
            }
            Some(Cut::Answer(position)) if position.partition == partition => position.event_id,
            Some(Cut::Answer(_)) => {
                return Err(FeedError::Token("the token is from a response of another entity"));
            }
            Some(Cut::Types(cut)) => {
                let positions = cut.positions.get(&entity.entity_type);
                positions
                    .and_then(|positions| positions.get(usize::from(partition.shard.0)).copied())
                    .unwrap_or(0)
            }
        };
        let version = match event_id {
            0 => 0,
            event_id => {
                tail.log().last_version(&entity, |position| position.event_id <= event_id).await?
            }
        };
        let cut = EntityCut {
            entity_type: entity.entity_type.clone(),
            entity_id: entity.entity_id.clone(),
            version,
            event_id,
            mark: mark_at(tail, &partition, event_id).await?,
        };
        Ok(EntityReader { entity, partition, cut, log })
    }

    pub(super) async fn skip_dropped(&mut self, tail: &Tail) -> Result<(), StoreError> {
        self.cut.version = tail.log().last_dropped(&self.entity).await?;
        Ok(())
    }

    /// Retention may have forgotten the entity, after which its versions start again. Fails if it
    /// may also have dropped an event after the cut.
    async fn follow_retention(&mut self, tail: &Tail) -> Result<(), StoreError> {
        let (log, passed) = (tail.log(), self.cut.event_id);
        if passed == 0 || log.catalog().dropped(&self.partition) == 0 {
            return Ok(());
        }
        let version = log.last_version(&self.entity, |it| it.event_id <= passed).await?;
        if passed < log.catalog().dropped(&self.partition)
            && (version != self.cut.version || version == log.last_dropped(&self.entity).await?)
        {
            return Err(StoreError::dropped(&self.entity));
        }
        self.cut.version = version;
        Ok(())
    }

    pub(super) fn token(&self) -> String {
        self.cut.token(&self.log)
    }

    pub(super) fn is_ahead(&self, tail: &Tail) -> bool {
        self.cut.event_id > tail.recent().head(&self.partition)
    }

    /// Returns whether the log still contains the last event that the reader passed.
    pub(super) async fn is_same_log(&self, tail: &Tail) -> Result<bool, StoreError> {
        let Some(passed) = self.cut.mark else { return Ok(true) };
        let there = mark_at(tail, &self.partition, self.cut.event_id).await?;
        Ok(there.is_none_or(|there| there == passed))
    }

    pub(super) fn is_at_start(&self) -> bool {
        self.cut.version == 0
    }

    pub(super) async fn next(
        &mut self,
        tail: &Tail,
        filter: &mut Filter,
        (limit, bytes_max): (usize, usize),
        tokens: Tokens,
    ) -> Result<Page, FeedError> {
        let head = tail.recent().head(&self.partition);
        let mut page = Page::default();
        let (mut scanned, mut bytes) = (0, 0);
        while self.cut.event_id < head
            && page.events.len() < limit
            && bytes < bytes_max
            && scanned < SCAN_MAX
        {
            let wanted = limit - page.events.len();
            let (entries, is_all) = self.read(tail, head, wanted, bytes_max - bytes).await?;
            // Read this before the cut advances, so that a failure cannot skip undelivered events.
            let is_short = entries.last().is_none_or(|last| last.event().event_id < head);
            let end = match is_all && is_short {
                true => Some((head, mark_at(tail, &self.partition, head).await?)),
                false => None,
            };
            scanned += entries.len();
            for entry in entries {
                let is_shown = filter.shows(tail.log(), &entry).await?;
                if entry.event().version == 1 && self.cut.version > 0 {
                    // Only retention explains that the versions start again.
                    tail.log().refresh_catalog().await?;
                    if tail.log().catalog().dropped(&self.partition) > 0 {
                        self.cut.version = 0;
                    }
                }
                self.pass(&entry)?;
                if is_shown {
                    bytes += entry.weight();
                    let token = (tokens == Tokens::Each).then(|| self.token());
                    page.events.push(Delivered { entry, token });
                }
            }
            if let Some(end) = end {
                (self.cut.event_id, self.cut.mark) = end;
            }
        }
        if let (Tokens::Each, Some(last)) = (tokens, page.events.last_mut()) {
            last.token = Some(self.token());
        }
        page.has_more = self.cut.event_id < head;
        Ok(page)
    }

    fn pass(&mut self, entry: &Entry) -> Result<(), StoreError> {
        let (event, EntityCut { entity_type, entity_id, version, event_id, mark }) =
            (entry.event(), &mut self.cut);
        if event.version != *version + 1 {
            tracing::error!(
                %entity_type,
                %entity_id,
                version,
                found = event.version,
                "entity is missing a version; later events are not delivered"
            );
            return Err(StoreError::Corrupt(format!(
                "{entity_type}/{entity_id} is missing the version after {version}"
            )));
        }
        (*version, *event_id) = (event.version, event.event_id);
        *mark = Mark::of(event.handled_at);
        Ok(())
    }

    /// Returns the entity's next entries up to the head, and whether that is all of them.
    async fn read(
        &mut self,
        tail: &Tail,
        head: u64,
        wanted: usize,
        bytes_max: usize,
    ) -> Result<(Vec<Arc<Entry>>, bool), StoreError> {
        let kept = tail.recent().after(&self.partition, self.cut.event_id, usize::MAX);
        let is_retained = self.cut.event_id >= tail.log().catalog().dropped(&self.partition);
        if let Some(kept) = kept.filter(|_| is_retained) {
            let own: Vec<_> = kept
                .into_iter()
                .filter(|entry| {
                    entry.event().entity_id == self.cut.entity_id && entry.event().event_id <= head
                })
                .collect();
            let count = own.len();
            let entries = fitting(own.into_iter().take(wanted).collect(), bytes_max);
            let is_all = entries.len() == count;
            return Ok((entries, is_all));
        }
        let last =
            tail.log().last_version(&self.entity, |position| position.event_id <= head).await?;
        self.follow_retention(tail).await?;
        let entries =
            tail.catch_up(&self.sequence(), (self.cut.version, last), wanted, bytes_max).await?;
        let is_all = entries.last().map_or(self.cut.version, |entry| entry.event().version) >= last;
        Ok((entries, is_all))
    }

    fn sequence(&self) -> Sequence<'_> {
        Sequence::Entity(&self.entity, Content::Whole)
    }

    pub(super) async fn back(
        &mut self,
        tail: &Tail,
        filter: &mut Filter,
        limit: usize,
    ) -> Result<Vec<Arc<Entry>>, StoreError> {
        let (mut found, mut bytes, mut scanned) = (Vec::new(), 0, 0);
        while self.cut.version > 0
            && found.len() < limit
            && bytes < PAGE_BYTES
            && scanned < SCAN_MAX
        {
            let entries = tail
                .log()
                .entries_down_from(
                    &self.sequence(),
                    self.cut.version,
                    limit - found.len(),
                    PAGE_BYTES - bytes,
                )
                .await;
            let entries = match entries {
                Err(error) if error.is_dropped() && scanned > 0 => break,
                entries => entries?,
            };
            scanned += entries.len();
            for entry in entries {
                (self.cut.version, self.cut.event_id) =
                    (entry.event().version - 1, entry.event().event_id - 1);
                self.cut.mark = None;
                if filter.shows(tail.log(), &entry).await? {
                    bytes += entry.weight();
                    found.push(entry);
                }
            }
        }
        Ok(found)
    }
}
