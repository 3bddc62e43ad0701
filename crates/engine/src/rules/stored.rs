//! Goes through the stored documents of a type, in bounded memory. It only reads, and waits for no
//! barrier.

use quokka_core::{EntityId, EntityType, Event, Partition, SystemCommand};
use quokka_handler::Handlers;
use quokka_handler::system_commands::{self, Made};
use quokka_storage::log::Log;
use quokka_storage::store::{Store, StoreError, scan};
use std::collections::{BTreeSet, HashMap};

/// How many documents are worked on at once, and of how many bytes.
pub(super) const PAGE: usize = 1000;
const BYTES_MAX: usize = 4 << 20;
/// How many events one statement looks at.
const EVENTS_MAX: u64 = 20_000;

/// The documents of a type.
#[derive(Clone, Copy)]
pub(super) struct Stored<'s> {
    pub store: &'s dyn Store,
    pub log: &'s Log,
    pub entity_type: &'s EntityType,
}

impl Stored<'_> {
    /// Before all ids.
    pub fn beginning() -> Option<EntityId> {
        Some(EntityId::trusted(""))
    }

    /// The next ids, also of entities that do not exist, and where to go on unless there are none.
    pub async fn ids_after(
        &self,
        after: &EntityId,
    ) -> Result<(Vec<EntityId>, Option<EntityId>), StoreError> {
        let ids = scan::ids_after(self.store, self.entity_type, after, PAGE).await?;
        let next = ids.last().cloned();
        Ok((ids, next))
    }

    /// Takes ids from the front, and gives the newest events of those that exist.
    pub async fn read(&self, ids: &mut &[EntityId]) -> Result<Vec<Event>, StoreError> {
        let page = &ids[..ids.len().min(PAGE)];
        let found = self.log.entities_seen(self.entity_type, page, BYTES_MAX).await?;
        *ids = &ids[found.len()..];
        let events = found.into_iter().flatten().map(|stored| stored.event);
        Ok(events.filter(|event| event.state.is_some()).collect())
    }

    pub async fn heads(&self) -> Result<HashMap<Partition, u64>, StoreError> {
        let heads = self.store.heads(std::slice::from_ref(self.entity_type)).await?;
        Ok(heads.partitions.into_iter().collect())
    }

    /// The entities that got events behind these heads, which it moves on.
    pub async fn changed_since(
        &self,
        heads: &mut HashMap<Partition, u64>,
    ) -> Result<BTreeSet<EntityId>, StoreError> {
        let mut ids = BTreeSet::new();
        for (partition, head) in self.heads().await? {
            let after = heads.entry(partition.clone()).or_default();
            while *after < head {
                let last = head.min(*after + EVENTS_MAX);
                let changed = scan::changed(self.store, &partition, *after + 1..=last).await?;
                ids.extend(changed.into_iter().map(|(_, id)| id));
                *after = last;
            }
        }
        Ok(ids)
    }

    /// A page of the entities that were changed last, among as many events of each partition.
    pub async fn changed_last(&self) -> Result<Vec<EntityId>, StoreError> {
        let mut newest = Vec::new();
        for (partition, head) in self.heads().await? {
            let first = head.saturating_sub(PAGE as u64) + 1;
            newest.extend(scan::changed(self.store, &partition, first..=head).await?);
            newest.sort_unstable_by(|one, other| other.cmp(one));
            newest.truncate(PAGE);
        }
        Ok(newest.into_iter().map(|(_, id)| id).collect())
    }
}

/// What code makes of the states of these events.
pub(super) async fn run(
    handlers: &dyn Handlers,
    system_command: SystemCommand,
    events: &[Event],
) -> Result<Vec<Result<Made, String>>, StoreError> {
    let made = system_commands::run(
        handlers,
        system_command,
        handlers.description().shape,
        &events.iter().collect::<Vec<_>>(),
    )
    .await;
    made.map_err(|error| StoreError::Unavailable(error.to_string()))
}
