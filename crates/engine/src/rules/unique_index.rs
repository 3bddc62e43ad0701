//! Builds the index of a type's unique values online, while commands continue under the old rules.
//!
//! It indexes all documents, and then reindexes in rounds those that changed meanwhile. Two
//! documents that seem to share a value may have been read at different times, so they are
//! rechecked in every round. The last round runs while writes are blocked, and is exact.
//!
//! Documents are read in id order, each page while the previous one is written. The order of the
//! event table reads as many pages.
//!
//! An interrupted build resumes at its [`Checkpoint`], and repeats the rounds from their start.

use super::checkpoint::Checkpoint;
use super::dry_run::assign_values;
use super::error::{RulesError, refuse_misfits};
use super::stored::{PAGE, Stored, run};
use quokka_core::unique::{Claims, UniqueIndex, UniqueValue};
use quokka_core::{CollectTree, EntityId, Event, Partition, SystemCommand};
use quokka_handler::Handlers;
use quokka_platform::pacing::Background;
use quokka_storage::log::{DocumentScan, ReadStart};
use quokka_storage::store::unique_builds::{self, Build};
use quokka_storage::store::{StoreError, unique};
use std::collections::{BTreeMap, HashMap};

/// The build fails immediately once more than this many documents appear to be incompatible.
const DOUBTFUL_MAX: usize = 10_000;
/// Catching up ends when a round has at most `FEW` documents, or after `ROUNDS_MAX` rounds.
const FEW: usize = 200;
const ROUNDS_MAX: usize = 12;

/// The unique values of some documents, or why they could not be computed.
type Values = Vec<(EntityId, Result<Vec<UniqueValue>, String>)>;

/// An index that is not active yet.
pub(super) struct Building<'b> {
    pub(crate) index: UniqueIndex,
    stored: Stored<'b>,
    handlers: &'b dyn Handlers,
    /// The revision of the rules that it will replace.
    revision: u64,
    read_start: ReadStart,
    /// All events up to these heads are indexed.
    heads: HashMap<Partition, u64>,
    /// Documents that could not be indexed, with the reasons.
    doubtful: BTreeMap<EntityId, String>,
    checkpoint: Checkpoint,
    /// The stored progress, while another process may take the index over.
    saved: Option<Build>,
}

impl<'b> Building<'b> {
    pub(super) async fn begin(
        stored: Stored<'b>,
        handlers: &'b dyn Handlers,
        revision: u64,
    ) -> Result<Building<'b>, RulesError> {
        let index = unique::begin(stored.store, stored.entity_type, revision).await?;
        let read_start = stored.log.read_start();
        let mut checkpoint = Checkpoint::new(stored, handlers.version(), revision).await?;
        let saved = checkpoint.take_over(stored, &index).await.unwrap_or_else(|error| {
            tracing::warn!(entity_type = %index.entity_type, %error, "cannot store the progress of a unique index");
            None
        });
        let reason = "it could not be indexed before the build was interrupted";
        let doubtful = checkpoint.doubtful.iter().map(|id| (EntityId::trusted(id), reason.into()));
        Ok(Building {
            index: saved.as_ref().map_or(index, |saved| saved.index.clone()),
            stored,
            handlers,
            revision,
            read_start,
            heads: checkpoint.heads(stored.entity_type),
            doubtful: doubtful.collect_tree(),
            checkpoint,
            saved,
        })
    }

    /// Indexes all documents.
    pub(super) async fn fill(&mut self) -> Result<(), RulesError> {
        tracing::info!(
            entity_type = %self.index.entity_type,
            already_indexed = self.saved.as_ref().map_or(0, |saved| saved.documents),
            "indexing the unique values of all documents"
        );
        let Building { stored, handlers, revision, .. } = *self;
        let mut scan = stored.scan(&self.checkpoint.after);
        let mut ahead = None;
        while !self.checkpoint.is_filled {
            let throttle = stored.log.throttle(Background::UniqueBuild);
            let page = match ahead.take() {
                Some(page) => page,
                None => next_values(stored, handlers, revision, &mut scan).await?,
            };
            self.checkpoint.is_filled = page.is_none();
            self.checkpoint.after = scan.position().to_string();
            let reading = next_values(stored, handlers, revision, &mut scan);
            let (saved, next) = tokio::join!(self.save_page(page.unwrap_or_default()), reading);
            saved?;
            ahead = Some(next?);
            throttle.pause().await;
        }
        Ok(())
    }

    /// Adds a page to the index, together with the checkpoint.
    async fn save_page(&mut self, values: Values) -> Result<(), RulesError> {
        let documents = values.len() as u64;
        let claims = self.claims_of(values).await?;
        if let Some(saved) = &mut self.saved {
            self.checkpoint.doubtful = self.doubtful.keys().map(EntityId::to_string).collect();
            saved.checkpoint = self.checkpoint.encode();
            saved.documents += documents;
        }
        self.change(&claims).await
    }

    /// Keeps other processes from taking the index over, unless one already has.
    pub(super) async fn keep(&mut self) -> Result<(), RulesError> {
        if let Some(saved) = &self.saved
            && !saved.end(self.stored.store).await?
        {
            return Err(RulesError::Overtaken);
        }
        self.saved = None;
        Ok(())
    }

    /// Removes the index, unless it `may_resume` or another process has taken it over.
    pub(super) async fn abandon(&mut self, may_resume: bool) -> Result<(), RulesError> {
        if !may_resume || self.saved.is_none() {
            self.keep().await?;
            remove(self.stored, &self.index).await?;
        }
        Ok(())
    }

    /// Catches up with concurrent writes as far as possible.
    pub(super) async fn catch_up(&mut self) -> Result<(), RulesError> {
        for _ in 0..ROUNDS_MAX {
            let before = self.doubtful.clone();
            let count = self.round().await?;
            let lasting =
                self.doubtful.iter().filter(|(id, reason)| before.get(*id) == Some(reason));
            refuse_misfits(&self.index.entity_type, lasting)?;
            if count <= FEW && self.doubtful.is_empty() {
                break;
            }
        }
        Ok(())
    }

    /// The last round.
    pub(super) async fn finish(&mut self) -> Result<(), RulesError> {
        self.round().await?;
        refuse_misfits(&self.index.entity_type, &self.doubtful)?;
        let is_complete = self.stored.log.is_durable_since(self.read_start).await?;
        if is_complete { Ok(()) } else { Err(RulesError::Overtaken) }
    }

    /// Reindexes the documents that changed or could not be indexed. Returns their number.
    async fn round(&mut self) -> Result<usize, RulesError> {
        let (until, mut count) = (self.stored.heads().await?, 0);
        loop {
            let mut ids = match self.stored.changed_since(&mut self.heads, &until).await {
                // The build began before the retention period, so it starts again.
                Err(error) if error.is_dropped() => {
                    self.abandon(false).await?;
                    return Err(RulesError::Overtaken);
                }
                ids => ids?,
            };
            // A value may seem taken until the last part has released it.
            let is_last = until.iter().all(|(partition, head)| self.heads[partition] >= *head);
            if is_last {
                ids.extend(self.doubtful.keys().cloned());
            }
            self.doubtful.retain(|id, _| !ids.contains(id));
            let ids: Vec<EntityId> = ids.into_iter().collect();
            for ids in ids.chunks(PAGE) {
                self.change(&Claims::release(&self.index, ids)).await?;
            }
            let mut unread = ids.as_slice();
            while !unread.is_empty() {
                let events = self.stored.read(&mut unread).await?;
                let values = values_of(self.stored, self.handlers, self.revision, &events).await?;
                let claims = self.claims_of(values).await?;
                self.change(&claims).await?;
            }
            count += ids.len();
            if is_last {
                return Ok(count);
            }
        }
    }

    /// The values that the documents of a page can take.
    async fn claims_of(&mut self, values: Values) -> Result<Claims, RulesError> {
        let Stored { store, entity_type, .. } = self.stored;
        let wanted = values.iter().flat_map(|(_, made)| made.iter().flatten()).map(|it| it.hash);
        let mut holders = unique::holders(store, &self.index, &Vec::from_iter(wanted)).await?;
        let mut claims = Claims::release(&self.index, &[]);
        for (id, made) in values {
            match made.and_then(|made| assign_values(&mut holders, &id, &made).map(|()| made)) {
                Ok(made) => claims.taken.extend(made.iter().map(|value| (value.hash, id.clone()))),
                Err(reason) => drop(self.doubtful.insert(id, reason)),
            }
        }
        if self.doubtful.len() > DOUBTFUL_MAX {
            refuse_misfits(entity_type, &self.doubtful)?;
        }
        Ok(claims)
    }

    async fn change(&self, claims: &Claims) -> Result<(), RulesError> {
        let Stored { store, entity_type, .. } = self.stored;
        let Some(saved) = &self.saved else { return Ok(unique::change(store, claims).await?) };
        let Err(error) = saved.change(store, claims).await else { return Ok(()) };
        let now = unique_builds::of(store, entity_type).await;
        let is_taken_over = now.is_ok_and(|now| now.owner != saved.owner);
        Err(if is_taken_over { RulesError::Overtaken } else { error.into() })
    }
}

/// Deletes an obsolete index, and yields to clients meanwhile. Does nothing if the index is active.
pub(super) async fn remove(stored: Stored<'_>, index: &UniqueIndex) -> Result<(), StoreError> {
    let mut from = 0;
    loop {
        let throttle = stored.log.throttle(Background::UniqueBuild);
        let Some(last) = unique::remove_some(stored.store, index, from).await? else {
            return Ok(());
        };
        from = last;
        throttle.pause().await;
    }
}

/// The values of the next page, or `None` at the end.
async fn next_values(
    stored: Stored<'_>,
    handlers: &dyn Handlers,
    revision: u64,
    scan: &mut DocumentScan,
) -> Result<Option<Values>, RulesError> {
    let Some(events) = stored.next(scan).await? else { return Ok(None) };
    values_of(stored, handlers, revision, &events).await.map(Some)
}

/// Fails if the rules are no longer at this revision.
async fn values_of(
    Stored { log, entity_type, .. }: Stored<'_>,
    handlers: &dyn Handlers,
    revision: u64,
    events: &[Event],
) -> Result<Values, RulesError> {
    log.refresh_catalog().await?;
    if log.rules(entity_type).revision != revision {
        return Err(RulesError::Overtaken);
    }
    let made = run(handlers, SystemCommand::Index, events).await?;
    let made = made.into_iter().map(|made| made.map(|made| made.values));
    Ok(events.iter().map(|event| event.entity_id.clone()).zip(made).collect())
}
