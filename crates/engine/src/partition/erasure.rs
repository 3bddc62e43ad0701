//! Closes an entity for erasure by appending a final event, after which it accepts no commands.

use super::partitions::Partitions;
use quokka_core::event::fingerprint;
use quokka_core::unique::Claims;
use quokka_core::{EntityKey, Event, EventPosition, Guards, Head, Needs, Precondition, Version};
use quokka_storage::store::{AppendError, StoreError, Timing};
use std::time::Duration;
use tokio::time::sleep;

/// The maximum number of attempts to append the event, and the delay between them.
const ATTEMPTS_MAX: usize = 200;
const PAUSE: Duration = Duration::from_millis(20);

/// The result of [`Partitions::close_if`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Closing {
    /// The entity's final event is at this position.
    Closed(EventPosition),
    /// The entity has never had an event.
    Missing,
    /// The entity is at this version, and does not meet the precondition.
    Unmet(Version),
}

/// Whether an entity with this newest event meets a precondition.
fn is_met(precondition: Precondition, newest: Option<&Event>) -> bool {
    let Some(event) = newest else { return precondition.is_met(false, 0, None) };
    let fingerprint = fingerprint(event.handled_at, &event.command_id);
    precondition.is_met(event.state_column().is_some(), event.version, Some(fingerprint))
}

impl Partitions {
    /// Appends an entity's final event unless it exists, and returns its position. Returns `None`
    /// if the entity has no events, unless retention may have forgotten it.
    pub async fn close(&self, entity: &EntityKey) -> Result<Option<EventPosition>, StoreError> {
        Ok(match self.close_if(entity, None).await? {
            Closing::Closed(position) => Some(position),
            Closing::Missing | Closing::Unmet(_) => None,
        })
    }

    /// Like [`Partitions::close`], but an open entity must meet the precondition. The final event
    /// takes the next version, so its append fails if a command has changed the entity meanwhile.
    pub async fn close_if(
        &self,
        entity: &EntityKey,
        precondition: Option<Precondition>,
    ) -> Result<Closing, StoreError> {
        let (log, store) = (self.log(), self.store());
        let partition = log.partition_of(entity);
        for _ in 0..ATTEMPTS_MAX {
            log.refresh_catalog().await?;
            let catalog = log.catalog();
            let (fence, rules) = (catalog.fence, catalog.rules.get(&entity.entity_type));
            if rules.is_some_and(|rules| rules.held_by != 0) {
                sleep(PAUSE).await;
                continue;
            }
            let index = rules.and_then(|rules| rules.index.as_ref());
            let claims =
                index.map(|index| Claims::release(index, std::slice::from_ref(&entity.entity_id)));
            let guards =
                Guards { claims: claims.into_iter().collect(), ..Guards::default() }.into_needed();
            let newest = Box::pin(log.last_stored_seen(entity)).await?;
            match &newest {
                Some((newest, true)) if newest.event.is_erased() => {
                    return Ok(Closing::Closed(newest.place()));
                }
                None if catalog.dropped(&partition) == 0 => {
                    log.refresh_catalog().await?;
                    if log.catalog().fence == fence {
                        return Ok(Closing::Missing);
                    }
                    continue;
                }
                Some(_) | None => {}
            }
            let current = newest.as_ref().map(|(stored, _)| &stored.event);
            if precondition.is_some_and(|precondition| !is_met(precondition, current)) {
                return Ok(Closing::Unmet(current.map_or(0, |event| event.version)));
            }
            let read_start = log.read_start();
            let head = log.heads_of(std::slice::from_ref(&partition)).await?.pop().flatten();
            let event_id = Head::id_of(head.as_ref()) + 1;
            let needs = Needs {
                event_before: head,
                version_before: newest
                    .as_ref()
                    .and_then(|(it, has_row)| has_row.then_some(it.committed_at)),
                archive: fence,
                guards,
                ..Needs::default()
            };
            let (version, handled_at) =
                newest.map_or((0, 0), |(it, _)| (it.event.version, it.event.handled_at));
            let empty = Event::empty(event_id, entity.entity_id.clone(), version + 1);
            let next = Event { handled_at, needs, ..empty };
            match store.append(&partition, std::slice::from_ref(&next), Timing::Untimed).await {
                Ok(_) => {
                    log.published().publish(read_start.beginning, &partition, Head::from(&next))
                }
                Err(AppendError::Unavailable(reason)) => {
                    return Err(StoreError::Unavailable(reason));
                }
                // A conflict or an unknown outcome. The next read resolves it.
                Err(_) => sleep(PAUSE).await,
            }
        }
        Err(StoreError::Unavailable("the partition is too busy to close the entity".into()))
    }
}
