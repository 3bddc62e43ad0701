//! Builds the events of an append from the outcomes of a run, and checks them before they are sent.
//! Batches and groups of bundles both do so here.
//!
//! Every accepted or rejected command produces one event: the next version of its entity, at the
//! partition's next event id. A database crash may roll back a row that was only read, and a
//! failover may lose a committed one. Each event therefore names the rows that it builds on
//! ([`Needs`]), and its append fails if one of them is gone.

use super::written::Written;
use crate::partition::command::Command;
use crate::partition::handlers::ActiveHandlers;
use crate::partition::snapshot::Snapshot;
use crate::partition::state::state_encoder::{EntityChange, StateEncoder};
use quokka_core::{BundlePart, Event, Guards, Head, Needs, Outcome, Partition};
use quokka_platform::invariant::Invariant::{ConsecutiveVersions, DenseEventIds, MatchingLengths};
use quokka_platform::invariant::Violation;
use std::sync::Arc;

/// The events of an append, by partition. No list is empty.
pub(crate) type Appends = Vec<(Partition, Vec<Event>)>;

/// A command that becomes an event.
pub(crate) struct NewEvent<'r> {
    /// The positions of its entity and its partition in the lists that [`build`] gets.
    pub(crate) entity: usize,
    pub(crate) partition: usize,
    pub(crate) command: &'r Command,
    pub(crate) outcome: &'r Outcome,
    pub(crate) handlers: &'r ActiveHandlers,
    pub(crate) now: i64,
    pub(crate) bundle: Option<BundlePart>,
}

/// Builds the events in this order, after the heads of their partitions. The first one carries the
/// `guards`. Also returns the states that they write.
pub(crate) fn build<H>(
    new: &[NewEvent<'_>],
    entities: &mut [EntityChange],
    heads: &[(&Partition, Option<&Head>)],
    guards: Option<Arc<Guards>>,
    snapshot: &Snapshot<H>,
) -> Result<(Appends, Written), Violation> {
    let mut last = vec![0; entities.len()];
    new.iter().enumerate().for_each(|(at, one)| last[one.entity] = at);
    let mut encoders = Vec::from_iter(entities.iter().map(|it| StateEncoder::after(&it.before)));
    let mut built =
        Vec::from_iter(heads.iter().map(|_| Vec::with_capacity(new.len() / heads.len())));
    let mut written = Written::new(snapshot.read_start.beginning);
    for (at, one) in new.iter().enumerate() {
        let (entity, encoder) = (&mut entities[one.entity], &mut encoders[one.entity]);
        let ((partition, head), events) = (heads[one.partition], &mut built[one.partition]);
        let is_last = at == last[one.entity];
        let event = encoder.event(entity, is_last, one.command, one.outcome, one.handlers, one.now);
        let Some(event) = event else { continue };
        if is_last {
            entity.after.rows = encoder.kept;
            written.add(partition, entity, &event, snapshot);
        }
        let needs = Needs {
            event_before: head.filter(|_| events.is_empty()).cloned(),
            archive: snapshot.catalog.fence,
            is_lean: snapshot.catalog.is_lean(),
            ..event.needs
        };
        let event_id = Head::id_of(head) + 1 + events.len() as u64;
        events.push(Event { event_id, bundle: one.bundle.clone(), needs, ..event });
    }
    check(new, entities, heads, &built)?;
    if let Some(first) = built.iter_mut().flatten().next() {
        first.needs.guards = guards;
    }
    let filled = heads.iter().zip(built).filter(|(_, events)| !events.is_empty());
    Ok((filled.map(|((partition, _), events)| ((*partition).clone(), events)).collect(), written))
}

/// The unique keys reject a duplicate event id or version, but not a gap, and not an event that is
/// missing from the state that this node caches afterwards.
fn check(
    new: &[NewEvent<'_>],
    entities: &[EntityChange],
    heads: &[(&Partition, Option<&Head>)],
    built: &[Vec<Event>],
) -> Result<(), Violation> {
    let count: usize = built.iter().map(Vec::len).sum();
    let miscounted = || format!("{count} events for {} commands", new.len());
    MatchingLengths.check(count == new.len(), miscounted)?;
    let mut versions = Vec::from_iter(entities.iter().map(|it| it.before.version));
    let mut positions = vec![0; heads.len()];
    for one in new {
        let ((partition, head), position) = (heads[one.partition], &mut positions[one.partition]);
        let event = built[one.partition].get(*position);
        let event = event.ok_or_else(|| MatchingLengths.violated(miscounted()))?;
        (*position, versions[one.entity]) = (*position + 1, versions[one.entity] + 1);
        let (event_id, version) = (Head::id_of(head) + *position as u64, versions[one.entity]);
        DenseEventIds.check(event.event_id == event_id, || {
            format!("event {} of {partition} must be {event_id}", event.event_id)
        })?;
        let is_next = event.version == version && event.entity_id == one.command.entity_id;
        ConsecutiveVersions.check(is_next, || {
            format!("event {event_id} of {partition} must be version {version} of its entity")
        })?;
    }
    entities.iter().zip(versions).try_for_each(|(EntityChange { after, .. }, version)| {
        ConsecutiveVersions.check(after.version == version, || {
            format!("the events of a state at version {} end at {version}", after.version)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::simulation::{Counter, account, command};
    use crate::partition::snapshot::HandlersByType;
    use quokka_core::{EntityId, Json, LoadedEntity, ShardId};
    use quokka_handler::{HandlerSet, Targets};
    use quokka_storage::log::Log;
    use quokka_testing::memory::{MemoryStore, NO_FAULTS};

    #[tokio::test]
    async fn dense_log_every_wrong_event_is_found_before_it_is_sent() {
        let log = Log::new(MemoryStore::simulated(1, 2, NO_FAULTS));
        let targets = Arc::new(Targets::new(&HandlerSet::new()));
        let handlers = &ActiveHandlers::new(&Counter::set()[&account()], &targets, None);
        let commands = [(0, "a"), (1, "b"), (0, "a")].map(|(at, id)| (at, command(id, "c", "add")));
        let outcome = &Outcome::Rejected { rejection: Json::null() };
        let new = Vec::from_iter(commands.iter().map(|(at, command)| {
            let (entity, partition) = (*at, *at);
            NewEvent { entity, partition, command, outcome, handlers, now: 0, bundle: None }
        }));
        let entities = || {
            [("a", 2), ("b", 1)].map(|(id, events)| {
                let before =
                    LoadedEntity { version: 4, ..LoadedEntity::new(EntityId::trusted(id)) };
                let after = LoadedEntity { version: 4 + events, ..before.clone() };
                EntityChange { before, is_read: true, after }
            })
        };
        let [one, other] =
            [0, 1].map(|it| Partition { entity_type: account(), shard: ShardId(it) });
        let head = Head::from(&Event::empty(7, EntityId::trusted("z"), 1));
        let heads = [(&one, Some(&head)), (&other, None)];
        let snapshot = Snapshot::take(&log, HandlersByType::new());
        let (appends, _) = build(&new, &mut entities(), &heads, None, &snapshot).unwrap();
        let built = Vec::from_iter(appends.into_iter().map(|(_, events)| events));
        let positions = built.iter().flatten().map(|event| (event.event_id, event.version));
        assert_eq!(Vec::from_iter(positions), [(8, 5), (9, 6), (1, 5)]);

        type Damage = fn(&mut [Vec<Event>], &mut [EntityChange]);
        let cases: [(Damage, &str); 7] = [
            (|events, _| events[0][0].event_id = 7, "dense_event_ids"),
            (|events, _| events[0][1].event_id = 10, "dense_event_ids"),
            (|events, _| events[0][1].version = 7, "consecutive_versions"),
            (|events, _| events[1][0].entity_id = EntityId::trusted("a"), "consecutive_versions"),
            (|_, entities| entities[1].after.version = 6, "consecutive_versions"),
            (|events, _| events[1].clear(), "matching_lengths"),
            (|events, _| events.swap(0, 1), "dense_event_ids"),
        ];
        for (damage, expected) in cases {
            let (mut built, mut entities) = (built.clone(), entities());
            damage(&mut built, &mut entities);
            let found = check(&new, &entities, &heads, &built).unwrap_err().to_string();
            assert!(found.contains(expected), "{expected}: {found}");
        }
    }
}
