//! What a group of transactions does before it runs: it collects the code that they can reach,
//! guesses their entities, and ends those that can never commit.

use super::group::Group;
use super::outcome::{GroupRun, Write};
use super::plan::Address;
use super::request::Bundle;
use crate::partition::cancelled_tasks::TASK_IS_GONE;
use crate::partition::command::{BundleError, Bundled, CommandError};
use crate::partition::shared::RECORDED_BYTES_MAX;
use quokka_core::ids::ENTITY_ID_LIMIT;
use quokka_core::origin::Via;
use quokka_core::tasks::Firing;
use quokka_core::{CommandName, EntityId, EntityKey, EntityType};
use quokka_storage::store::StoreError;
use std::collections::{BTreeSet, HashSet};

/// After this many key conflicts, the command ids of a transaction's callees are looked up.
const CONFLICTS_MIN: u32 = 3;
/// The limits for guessing entities from a request: its size, their number, and the size of each.
const REQUEST_BYTES_MAX: usize = 512;
const GUESSES_MAX: usize = 4;
const GUESS_BYTES_MAX: usize = 2048;

impl Bundle {
    /// The type and name of a transaction's root.
    pub(super) fn root_command(&self) -> (EntityType, CommandName) {
        let Bundled { entity_type, command, .. } = &self.commands[0];
        (entity_type.clone(), command.name.clone())
    }
}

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

    fn root_commands(&self) -> BTreeSet<(EntityType, CommandName)> {
        self.bundles.iter().map(Bundle::root_command).collect()
    }

    /// Adds the entities that the transactions will probably use to the plan.
    pub(super) fn plan_callees(&mut self) {
        let mut entities = self.plan.entities[..self.plan.named()].to_vec();
        entities.iter_mut().for_each(|address| address.is_condition = false);
        let mut known: HashSet<_> = entities.iter().map(Address::key).collect();
        let expected =
            self.root_commands().into_iter().flat_map(|it| self.context.callees.expected(&it));
        let discovered = self.bundles.iter().flat_map(|bundle| &bundle.discovered);
        let named = self.bundles.iter().flat_map(|bundle| self.named_in_request(bundle));
        let guesses = expected.chain(discovered.cloned().chain(named).map(|key| (key, true)));
        for (key, may_write) in guesses.filter(|_| !self.loads_on_demand()) {
            if self.snapshot.handlers.contains_key(&key.entity_type) && known.insert(key.clone()) {
                entities.push(Address::new(&self.context.shared.log, &key, !may_write));
            }
        }
        self.plan.replace_entities(entities);
    }

    /// The small cached entities whose ids are strings in a short request. Loading them needs no
    /// query, and usually saves a round.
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

    /// Whether it loads only entities that its transaction certainly uses, one in each round.
    pub(super) fn loads_on_demand(&self) -> bool {
        self.is_alone() && self.bundles[0].loads_on_demand
    }

    /// Called when the states have exceeded the size limit, perhaps because of entities that no
    /// transaction really uses. Returns whether that was already ruled out.
    pub(super) fn stop_guessing(&mut self) -> bool {
        self.root_commands().iter().for_each(|command| self.context.callees.forget(command));
        let [bundle] = &mut self.bundles[..] else { return false };
        bundle.goes_alone = true;
        std::mem::replace(&mut bundle.loads_on_demand, true)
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
