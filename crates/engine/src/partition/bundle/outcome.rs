//! The result of running the handlers for a group, and its events. It has no effect until they are
//! appended.

use super::plan::Plan;
use super::request::Bundle;
use crate::partition::command::{BundleResult, Command};
use crate::partition::snapshot::{HandlersByType, Snapshot};
use crate::partition::state_encoder::{EntityChange, StateEncoder};
use quokka_core::unique::Claims;
use quokka_core::{
    BundlePart, CollectTree, EntityKey, Event, Guards, Head, Needs, Outcome, Partition, Unchanged,
};
use std::collections::BTreeMap;

/// The result of running the handlers for a group.
pub(super) struct GroupRun {
    /// One for each of the plan's entities.
    pub entities: Vec<EntityChange>,
    /// For each of them, whether a bundle that can commit depends on it.
    pub is_read: Vec<bool>,
    /// The commands that become events, in serial order.
    pub writes: Vec<Write>,
    /// The unique values that they claim and release.
    pub claims: Vec<Claims>,
    /// The bundles that write no event: failed, rejected or read-only ones.
    pub unrecorded: BTreeMap<usize, Unrecorded>,
    /// Bundles that are excluded from this run, with the reason.
    pub left_out: BTreeMap<usize, LeftOut>,
}

/// A command that becomes an event, with the numbers of its bundle and entity.
pub(super) struct Write {
    pub bundle: usize,
    pub entity: usize,
    pub command: Command,
    pub outcome: Outcome,
}

/// A result without events, and the numbers of the entities that it depends on.
pub(super) struct Unrecorded {
    pub result: BundleResult,
    pub entities: Vec<usize>,
}

/// Why a bundle is excluded from a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LeftOut {
    /// It already has its response.
    Responded,
    /// It must run alone.
    RunsAlone,
    /// It waits for another group.
    Waits,
}

impl GroupRun {
    /// Returns whether any bundle can commit.
    pub(super) fn has_events(&self) -> bool {
        !self.writes.is_empty()
    }

    /// Returns whether a bundle that can commit changes the entity.
    pub(super) fn is_written(&self, entity: usize) -> bool {
        let EntityChange { before, after, .. } = &self.entities[entity];
        after.version > before.version
    }

    /// Builds the events in partition order, numbered from each partition's head.
    pub(super) fn events(
        &mut self,
        plan: &Plan,
        bundles: &[Bundle],
        snapshot: &Snapshot<HandlersByType>,
        heads: &[Option<Head>],
    ) -> Vec<(Partition, Vec<Event>)> {
        let mut appends: BTreeMap<&Partition, (&Option<Head>, Vec<Event>)> = plan
            .partitions
            .iter()
            .zip(heads)
            .map(|(partition, head)| (partition, (head, Vec::new())))
            .collect_tree();
        let mut last = vec![0; self.entities.len()];
        let (mut sizes, mut positions) =
            (vec![0; bundles.len()], Vec::with_capacity(self.writes.len()));
        for (number, Write { bundle, entity, .. }) in self.writes.iter().enumerate() {
            last[*entity] = number;
            positions.push(sizes[*bundle]);
            sizes[*bundle] += 1;
        }
        let mut rows: Vec<StateEncoder> =
            self.entities.iter().map(|touched| StateEncoder::after(&touched.before)).collect();
        for (number, Write { bundle, entity, command, outcome }) in self.writes.iter().enumerate() {
            let (Bundle { id, now, .. }, partition) =
                (&bundles[*bundle], &plan.entities[*entity].partition);
            let (Some((head, events)), Some(handlers)) =
                (appends.get_mut(partition), snapshot.handlers.get(&partition.entity_type))
            else {
                continue;
            };
            let (touched, is_last) = (&self.entities[*entity], number == last[*entity]);
            let Some(event) =
                rows[*entity].event(touched, is_last, command, outcome, handlers, *now)
            else {
                continue;
            };
            let needs = Needs {
                event_before: head.as_ref().filter(|_| events.is_empty()).cloned(),
                archive: snapshot.catalog.fence,
                ..event.needs
            };
            let bundle =
                Some(BundlePart { id: id.clone(), size: sizes[*bundle], index: positions[number] });
            events.push(Event {
                event_id: Head::id_of(head.as_ref()) + 1 + events.len() as u64,
                bundle,
                needs,
                ..event
            });
        }
        for (touched, rows) in self.entities.iter_mut().zip(rows) {
            touched.after.rows = rows.kept;
        }
        if let Some(first) = appends.values_mut().find_map(|(_, events)| events.first_mut()) {
            let guards = Guards { claims: self.claims.clone(), unchanged: self.unchanged(plan) };
            first.needs.guards = guards.into_needed();
        }
        appends
            .into_iter()
            .filter(|(_, (_, events))| !events.is_empty())
            .map(|(partition, (_, events))| (partition.clone(), events))
            .collect()
    }

    /// The numbers of the entities that the events depend on without changing them.
    pub(super) fn guarded(&self) -> impl Iterator<Item = usize> {
        (0..self.entities.len()).filter(|at| self.is_read[*at] && !self.is_written(*at))
    }

    fn unchanged(&self, plan: &Plan) -> Vec<Unchanged> {
        let guard = |number: usize| {
            let before = &self.entities[number].before;
            let entity_type = plan.entities[number].partition.entity_type.clone();
            let entity = EntityKey { entity_type, entity_id: before.id.clone() };
            Unchanged { entity, version: before.version, committed_at: before.seen }
        };
        self.guarded().map(guard).collect()
    }
}
