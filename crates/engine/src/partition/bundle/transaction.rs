//! What a group of transactions does before it runs: it collects the code that they can reach,
//! guesses their entities, and ends those that can never commit.

use super::group::Group;
use super::outcome::{GroupRun, Write};
use super::plan::Address;
use super::request::{Bundle, RootCommand};
use super::supply::state_len;
use crate::partition::cancelled_tasks::TASK_IS_GONE;
use crate::partition::command::{BundleError, CommandError};
use crate::partition::shared::RECORDED_BYTES_MAX;
use crate::partition::state_encoder::EntityChange;
use quokka_core::ids::ENTITY_ID_LIMIT;
use quokka_core::origin::Via;
use quokka_core::tasks::Firing;
use quokka_core::{EntityId, EntityKey, EntityType};
use quokka_storage::store::StoreError;
use std::collections::{BTreeSet, HashSet};

/// After this many key conflicts, the command ids of a transaction's callees are looked up.
const CONFLICTS_MIN: u32 = 3;
/// The limits for guessing entities from a request: its size, their number, and the size of each.
const REQUEST_BYTES_MAX: usize = 512;
const GUESSES_MAX: usize = 4;
const GUESS_BYTES_MAX: usize = 2048;
/// The maximum total size of the callees that a group starts with.
const PLANNED_BYTES_MAX: usize = 4 << 20;

impl Group {
    /// Whether the group consists of transactions.
    pub(super) fn has_transactions(&self) -> bool {
        self.bundles[0].is_transaction()
    }

    /// The types that the commands name, or can reach under the active handlers.
    pub(super) fn types(&self) -> BTreeSet<EntityType> {
        let named = &self.plan.entities[..self.plan.named()];
        let mut types: BTreeSet<_> =
            named.iter().map(|it| it.partition.entity_type.clone()).collect();
        if self.has_transactions() {
            for (entity_type, command) in self.root_commands() {
                types.extend(self.context.registry.reach(&entity_type, &command).types().cloned());
            }
        }
        types
    }

    pub(super) fn root_commands(&self) -> BTreeSet<RootCommand> {
        self.bundles.iter().map(Bundle::root_command).collect()
    }

    /// Adds the cached entities that the transactions will probably use to the plan, because a
    /// fetch costs a round trip to their process.
    pub(super) fn plan_callees(&mut self) {
        let (mut entities, reader) =
            (self.plan.entities[..self.plan.named()].to_vec(), self.reader());
        let mut known: HashSet<_> = entities.iter().map(Address::key).collect();
        let expected =
            self.root_commands().into_iter().flat_map(|it| self.context.callees.expected(&it));
        let named = self.bundles.iter().flat_map(|bundle| self.named_in_request(bundle));
        let mut bytes = 0;
        for key in expected.chain(named) {
            if self.snapshot.handlers.contains_key(&key.entity_type)
                && known.insert(key.clone())
                && let address = reader.address(&key)
                && let Some(entity) = reader.known(&address)
                && bytes + state_len(&entity) <= PLANNED_BYTES_MAX
            {
                bytes += state_len(&entity);
                entities.push(address);
            }
        }
        self.plan.replace_entities(entities);
    }

    /// The small cached entities whose ids are strings in a short request.
    fn named_in_request(&self, bundle: &Bundle) -> Vec<EntityKey> {
        let (shared, request) = (&self.context.shared, &bundle.commands[0].command.request);
        if request.len() > REQUEST_BYTES_MAX {
            return Vec::new();
        }
        let values = request.as_str().split('"').skip(1).step_by(2);
        let ids = values.filter_map(|text| EntityId::new(text, ENTITY_ID_LIMIT).ok());
        let keys = ids.flat_map(|id| {
            let key = move |name: &EntityType| EntityKey {
                entity_type: name.clone(),
                entity_id: id.clone(),
            };
            self.snapshot.handlers.keys().map(key)
        });
        let is_cached = |key: &EntityKey| {
            let found =
                shared.cached(&shared.log.partition_of(key), &key.entity_id, &self.snapshot);
            found.and_then(|it| it.state).is_some_and(|state| state.len() <= GUESS_BYTES_MAX)
        };
        keys.filter(is_cached).take(GUESSES_MAX).collect()
    }

    /// Records whether the append of a run was lost to another writer.
    pub(super) fn note_append(&self, run: &GroupRun, is_lost: bool) {
        let partition = |entity: usize| &self.plan.entities[entity].partition;
        let mut types: BTreeSet<&EntityType> = BTreeSet::new();
        types.extend(run.writes.iter().map(|write| &partition(write.entity).entity_type));
        let family_of = |name: &EntityType| self.context.registry.family_of(name);
        for family in types.into_iter().map(family_of).collect::<BTreeSet<_>>() {
            let written = (0..run.entities.len()).filter(|at| run.is_written(*at));
            let members = written.filter(|at| family_of(&partition(*at).entity_type) == family);
            // In a small group, the longer history identifies the hot entity.
            let writes = |at: &usize| {
                let EntityChange { before, after, .. } = &run.entities[*at];
                (after.version - before.version, after.version)
            };
            let busiest = || partition(members.max_by_key(writes).unwrap_or(0)).shard;
            self.context.gathering.note(family.clone(), is_lost, busiest);
        }
    }

    /// Remembers the command ids of the callees after an append has conflicted on a key.
    pub(super) fn note_callees(&mut self, run: &GroupRun) {
        for bundle in self.bundles.iter_mut().filter(|bundle| bundle.is_transaction()) {
            bundle.conflicts += 1;
            bundle.callees.clear();
        }
        for Write { bundle, entity, command, .. } in &run.writes {
            if self.bundles[*bundle].conflicts >= CONFLICTS_MIN
                && Via::of(&command.command_id).is_some()
            {
                let callee = (self.plan.entities[*entity].key(), command.command_id.clone());
                self.bundles[*bundle].callees.push(callee);
            }
        }
    }

    /// Finds the transactions whose append would conflict for ever, each with its error. The same
    /// signs appear once a transaction has committed, so its root must be looked up afterwards.
    pub(super) async fn hopeless(
        &self,
        wanted: &[bool],
    ) -> Result<Vec<(usize, BundleError)>, StoreError> {
        let (shared, mut found) = (&self.context.shared, Vec::new());
        let bundles = || {
            self.bundles.iter().enumerate().filter(|(at, it)| wanted[*at] && it.is_transaction())
        };
        let firing = |(at, it): (usize, &Bundle)| {
            Some((at, Firing::of(&it.commands[0].command.command_id)?))
        };
        let (fired, firings): (Vec<usize>, Vec<Firing>) = bundles().filter_map(firing).unzip();
        if !firings.is_empty() {
            let gone = fired.into_iter().zip(shared.store.are_pending(&firings).await?);
            found.extend(
                gone.filter(|(_, is)| !is).map(|(at, _)| (at, CommandError::Failed(TASK_IS_GONE))),
            );
        }
        for entity_type in self.snapshot.handlers.keys() {
            let callees =
                bundles().flat_map(|(at, bundle)| bundle.callees.iter().map(move |it| (at, it)));
            let (callers, keys): (Vec<usize>, Vec<_>) = callees
                .filter(|(_, (key, _))| key.entity_type == *entity_type)
                .map(|(at, (key, id))| (at, (key.entity_id.clone(), id.clone())))
                .unzip();
            if keys.is_empty() {
                continue;
            }
            let reason = "only some events of the transaction are recorded: run `quokka verify`";
            let events = shared.log.find_within(entity_type, &keys, RECORDED_BYTES_MAX).await?;
            let damaged = callers.into_iter().zip(events).filter(|(_, event)| event.is_some());
            found.extend(damaged.map(|(at, _)| (at, CommandError::Internal(reason.into()))));
        }
        Ok(found.into_iter().map(|(at, error)| (at, BundleError::Whole(error))).collect())
    }
}
