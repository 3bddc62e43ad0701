//! Runs a group of transactions, in rounds.
//!
//! A round runs them one after another on the loaded entities, and assumes that all others do not
//! exist and that unknown unique values are free. Those are then read together. A result is
//! accepted if its assumptions were right, and if it saw nothing of a result that is not accepted.
//! The other transactions run again in the next round. The order of acceptance is the serial order.

use super::group::Group;
use super::outcome::{GroupRun, LeftOut, Unrecorded, Write};
use super::plan::Address;
use crate::partition::command::{BundleError, BundleResult, Command, Refusal};
use crate::partition::run::task;
use crate::partition::shared::LARGE_MIN;
use crate::partition::state_encoder::EntityChange;
use quokka_core::patch::PatchError;
use quokka_core::tasks::EndedTasks;
use quokka_core::transaction::{Finished, Limits, Revisions, Root, Setup};
use quokka_core::unique::{Holders, Ledger, UniqueIndex, ValueHash};
use quokka_core::{EntityKey, EntityType, Failure, LoadedEntity, Outcome, Replay, State};
use quokka_handler::transactions::{self, Sequence, Transacted};
use quokka_handler::{HandlerSet, uses_graph};
use quokka_storage::store::StoreError;
use std::collections::{BTreeMap, HashMap, HashSet};

/// After this many rounds, the accepted transactions commit, and the others wait for another group.
const ROUNDS_MAX: usize = 4;
/// How often a run starts again because a cached state or a unique value turned out to be stale.
const STARTS_MAX: usize = 3;
/// The maximum total size of the states that a run loads.
const STATES_BYTES_MAX: usize = 10 << 20;

type Value = (EntityType, ValueHash);

/// Why a run ends without a result.
enum Abort {
    /// The states exceed the size limit.
    TooLarge,
    Store(StoreError),
}

impl From<StoreError> for Abort {
    fn from(error: StoreError) -> Abort {
        Abort::Store(error)
    }
}

impl From<PatchError> for Abort {
    fn from(error: PatchError) -> Abort {
        Abort::Store(StoreError::Corrupt(error.to_string()))
    }
}

/// A run in progress.
struct Rounds<'g> {
    group: &'g Group,
    may_use_cache: bool,
    handlers: HandlerSet,
    /// The loaded entities, with the versions that accepted transactions add.
    addresses: Vec<Address>,
    entities: Vec<Revisions>,
    numbers: HashMap<EntityKey, usize>,
    /// The unique values that were looked up, and the holders that were found.
    looked_up: HashSet<Value>,
    holders: BTreeMap<EntityType, Holders>,
    accepted: Vec<(usize, Finished)>,
    ended_tasks: EndedTasks,
    left_out: BTreeMap<usize, LeftOut>,
    /// The entities of each transaction's latest result, and the transactions that got stuck.
    discovered: BTreeMap<usize, Vec<EntityKey>>,
    stuck: Vec<usize>,
}

/// What the results of a round that are not accepted have changed, or have wrongly assumed.
#[derive(Default)]
struct Tainted {
    entities: HashSet<EntityKey>,
    values: HashSet<Value>,
}

impl Tainted {
    fn add(&mut self, Finished { writes, used, .. }: &Finished) {
        for write in writes {
            let key = &used[write.entity];
            self.entities.insert(key.clone());
            let values =
                write.outcome.unique().into_iter().flat_map(|it| it.wanted().chain(it.released()));
            self.values.extend(values.map(|value| (key.entity_type.clone(), value.hash)));
        }
    }

    fn affects(&self, finished: &Finished) -> bool {
        finished.used.iter().any(|key| self.entities.contains(key))
            || wanted(finished).any(|(value, _)| self.values.contains(&value))
    }
}

/// The unique values that a transaction tried to claim, each with whether it was taken.
fn wanted(Finished { wanted, used, .. }: &Finished) -> impl Iterator<Item = (Value, bool)> {
    wanted.iter().map(|(at, hash, is_taken)| ((used[*at].entity_type.clone(), *hash), *is_taken))
}

impl Group {
    /// Runs the transactions, starting from the plan's entities, and replaces those with the ones
    /// that the results depend on. Returns `None` if their states exceed the size limit.
    pub(super) async fn run_transactions(
        &mut self,
        found: Vec<LoadedEntity>,
        left_out: BTreeMap<usize, LeftOut>,
        may_use_cache: bool,
    ) -> Result<Option<GroupRun>, StoreError> {
        let mut rounds = Rounds::new(self, found, left_out, may_use_cache);
        let ended = rounds.run().await;
        let (discovered, stuck) =
            (std::mem::take(&mut rounds.discovered), std::mem::take(&mut rounds.stuck));
        let finished = ended.and_then(|()| rounds.finish());
        stuck.into_iter().for_each(|bundle| self.bundles[bundle].is_stuck = true);
        discovered.into_iter().for_each(|(bundle, keys)| self.bundles[bundle].discovered = keys);
        match finished {
            Ok((run, entities)) => {
                self.plan.replace_entities(entities);
                Ok(Some(run))
            }
            Err(Abort::TooLarge) => Ok(None),
            Err(Abort::Store(error)) => Err(error),
        }
    }
}

impl<'g> Rounds<'g> {
    fn new(
        group: &'g Group,
        found: Vec<LoadedEntity>,
        left_out: BTreeMap<usize, LeftOut>,
        may_use_cache: bool,
    ) -> Rounds<'g> {
        let active = group.snapshot.handlers.iter();
        let addresses = group.plan.entities.clone();
        let (looked_up, holders, accepted, ended_tasks, discovered, stuck) = Default::default();
        Rounds {
            group,
            may_use_cache,
            handlers: active.map(|(name, it)| (name.clone(), it.handlers.clone())).collect(),
            numbers: addresses.iter().map(Address::key).zip(0..).collect(),
            addresses,
            entities: found.into_iter().map(Revisions::new).collect(),
            looked_up,
            holders,
            accepted,
            ended_tasks,
            left_out,
            discovered,
            stuck,
        }
    }

    /// The transactions that have no result and are not left out.
    fn pending(&self) -> Vec<usize> {
        let accepted: HashSet<usize> = self.accepted.iter().map(|(bundle, _)| *bundle).collect();
        let is_pending = |it: &usize| !accepted.contains(it) && !self.left_out.contains_key(it);
        (0..self.group.bundles.len()).filter(is_pending).collect()
    }

    async fn run(&mut self) -> Result<(), Abort> {
        for _ in 0..STARTS_MAX {
            for round in 0.. {
                let pending = self.pending();
                if pending.is_empty() || (round >= ROUNDS_MAX && !self.accepted.is_empty()) {
                    break;
                }
                self.round(pending).await?;
            }
            if self.confirm().await? {
                break;
            }
            (self.accepted, self.ended_tasks) = Default::default();
            self.entities.iter_mut().for_each(|it| *it = Revisions::new(it.loaded().clone()));
        }
        let waiting = self.pending().into_iter().map(|bundle| (bundle, LeftOut::Waits));
        self.left_out.extend(waiting);
        Ok(())
    }

    async fn round(&mut self, pending: Vec<usize>) -> Result<(), Abort> {
        let Transacted { finished, stuck } = self.execute(&pending).await?;
        for bundle in pending[finished.len()..].iter().take(stuck) {
            self.stuck.push(*bundle);
            self.left_out.insert(*bundle, LeftOut::RunsAlone);
        }
        for (bundle, Finished { used, .. }) in pending.iter().zip(&finished) {
            self.discovered.insert(*bundle, used[1..].to_vec());
        }
        let mut tainted = self.check_assumptions(&finished).await?;
        for (bundle, finished) in pending.into_iter().zip(finished) {
            if finished.is_provisional || tainted.affects(&finished) {
                self.group.context.shared.metrics.transaction_reruns.increment(1);
                tainted.add(&finished);
            } else if let Some(reason) = self.must_leave_out(bundle, &finished) {
                self.left_out.insert(bundle, reason);
                tainted.add(&finished);
            } else if let Some(failure) = self.invalid_task(&finished) {
                tainted.add(&finished);
                let unrecorded = Some(Outcome::Failed(failure));
                self.accept(bundle, Finished { writes: Vec::new(), unrecorded, ..finished });
            } else {
                self.accept(bundle, finished);
            }
        }
        Ok(())
    }

    async fn execute(&mut self, pending: &[usize]) -> Result<Transacted, Abort> {
        let (shared, bundles) = (&self.group.context.shared, &self.group.bundles);
        let root = |bundle: &usize| {
            let entity = self.addresses[self.group.plan.commands[*bundle].entity].key();
            let mut invocation =
                task(0, &bundles[*bundle].commands[0].command, bundles[*bundle].now);
            if let Some(active) = self.group.snapshot.handlers.get(&entity.entity_type) {
                active.hide_if_internal(&mut invocation);
            }
            Root { entity, invocation }
        };
        let roots: Vec<Root> = pending.iter().map(root).collect();
        let mut entities = Vec::with_capacity(self.entities.len());
        for (address, entity) in self.addresses.iter().zip(&mut self.entities) {
            entities.push((address.partition.entity_type.clone(), entity.full()?));
        }
        let interfaces =
            self.handlers.iter().map(|(name, it)| (name.clone(), uses_graph::interface(&**it)));
        let holders = self.ledgers().map(|(index, ledger)| (index.entity_type, ledger.holders()));
        let append_bytes_max = shared.store.append_bytes_max();
        let limits = Limits {
            row_bytes_max: shared.options.row_bytes_max,
            transaction_bytes_max: append_bytes_max,
        };
        let setup = Setup {
            interfaces: interfaces.collect(),
            entities,
            holders: holders.collect(),
            limits,
        };
        let is_suspect = |Root { entity, invocation }: &Root| {
            let code = self.handlers.get(&entity.entity_type);
            code.is_some_and(|code| code.is_suspect(&entity.entity_id, &invocation.command))
        };
        let is_stepwise = self.group.is_alone() && (bundles[0].is_stuck || is_suspect(&roots[0]));
        let sequence = Sequence { setup, roots, bytes_max: append_bytes_max / ROUNDS_MAX };
        // This leaves time to report the failure before the deadline.
        let time_limit = shared.options.timeout / 2;
        let ran = match is_stepwise {
            true => transactions::stepwise(&self.handlers, sequence, time_limit).await,
            false => transactions::run(&self.handlers, sequence, time_limit).await,
        };
        Ok(ran.map_err(|error| StoreError::Unavailable(error.to_string()))?)
    }

    /// Reads what a round has assumed. Returns the entities that exist and the values that are
    /// taken.
    async fn check_assumptions(&mut self, finished: &[Finished]) -> Result<Tainted, Abort> {
        let mut tainted = Tainted::default();
        let values = finished.iter().flat_map(wanted).map(|(value, _)| value);
        let values: Vec<Value> =
            values.filter(|value| self.looked_up.insert(value.clone())).collect();
        let mut keys: Vec<EntityKey> = Vec::new();
        for (entity_type, holders) in self.look_up(&values).await? {
            for (hash, entity_id) in &holders {
                tainted.values.insert((entity_type.clone(), *hash));
                keys.push(EntityKey {
                    entity_type: entity_type.clone(),
                    entity_id: entity_id.clone(),
                });
            }
            self.holders.entry(entity_type).or_default().extend(holders);
        }
        let keys: Vec<&EntityKey> =
            keys.iter().chain(finished.iter().flat_map(|it| &it.used)).collect();
        let on_demand = self.group.loads_on_demand();
        for keys in keys.chunks(if on_demand { 1 } else { keys.len().max(1) }) {
            tainted.entities.extend(self.add_entities(keys).await?);
            // The calls after a wrong assumption may not be the real ones.
            if on_demand && !tainted.entities.is_empty() {
                break;
            }
        }
        Ok(tainted)
    }

    /// Loads the entities that are not loaded yet, and returns those of them that exist.
    async fn add_entities(&mut self, keys: &[&EntityKey]) -> Result<Vec<EntityKey>, Abort> {
        let first = self.addresses.len();
        for key in keys {
            if !self.numbers.contains_key(key) {
                self.numbers.insert((*key).clone(), self.addresses.len());
                self.addresses.push(Address::new(&self.group.context.shared.log, key, false));
            }
        }
        let found = self.load(&self.addresses[first..], self.may_use_cache).await?;
        let existing = self.addresses[first..].iter().zip(&found).filter(|(_, it)| it.version > 0);
        let existing = existing.map(|(address, _)| address.key()).collect();
        self.entities.extend(found.into_iter().map(Revisions::new));
        if self.states_bytes() > STATES_BYTES_MAX { Err(Abort::TooLarge) } else { Ok(existing) }
    }

    fn states_bytes(&self) -> usize {
        self.entities.iter().filter_map(|it| it.loaded().state.as_ref()).map(State::len).sum()
    }

    async fn load(
        &self,
        addresses: &[Address],
        may_use_cache: bool,
    ) -> Result<Vec<LoadedEntity>, Abort> {
        self.group
            .read_some(addresses, STATES_BYTES_MAX, may_use_cache)
            .await?
            .ok_or(Abort::TooLarge)
    }

    fn indexes(&self) -> impl Iterator<Item = UniqueIndex> {
        let rules = &self.group.snapshot.catalog.rules;
        self.handlers.keys().filter_map(|name| rules.get(name)?.index.clone())
    }

    /// The holders of these values in the database, by type.
    async fn look_up(&self, values: &[Value]) -> Result<Vec<(EntityType, Holders)>, StoreError> {
        let mut found = Vec::new();
        for index in self.indexes().collect::<Vec<_>>() {
            let of_type = values.iter().filter(|(name, _)| *name == index.entity_type);
            let hashes: Vec<ValueHash> = of_type.map(|(_, hash)| *hash).collect();
            if !hashes.is_empty() {
                let holders = self.group.context.shared.log.holders(&index, &hashes).await?;
                found.push((index.entity_type, holders));
            }
        }
        Ok(found)
    }

    /// The accepted transactions that have events.
    fn committing(&self) -> impl Iterator<Item = &Finished> {
        self.accepted.iter().map(|(_, finished)| finished).filter(|it| !it.writes.is_empty())
    }

    /// The unique values after the accepted transactions. Values that were claimed and rolled back
    /// are in it too, so that the append checks that they were free.
    fn ledgers(&self) -> impl Iterator<Item = (UniqueIndex, Ledger)> {
        self.indexes().map(|index| {
            let mut ledger =
                self.holders.get(&index.entity_type).map(Ledger::new).unwrap_or_default();
            for Finished { claims, used, .. } in self.committing() {
                let claims =
                    claims.iter().filter(|(at, _)| used[*at].entity_type == index.entity_type);
                claims.for_each(|(at, change)| ledger.enter(&used[*at].entity_id, change));
            }
            (index, ledger)
        })
    }

    fn must_leave_out(&self, bundle: usize, finished: &Finished) -> Option<LeftOut> {
        let blocked = &self.group.context.blocked;
        let is_blocked = |key| blocked.holds(&self.addresses[self.numbers[key]].partition);
        if self.ended_tasks.have_fired(&self.group.bundles[bundle].commands[0].command.command_id) {
            // After this group, it is known whether its task is really gone.
            Some(LeftOut::Waits)
        } else if self.group.next.is_some()
            && !blocked.is_empty()
            && finished.used.iter().any(is_blocked)
        {
            Some(LeftOut::RunsAlone)
        } else {
            None
        }
    }

    fn invalid_task(&self, Finished { writes, used, .. }: &Finished) -> Option<Failure> {
        writes.iter().filter(|write| write.outcome.tasks().is_some()).find_map(|write| {
            let active = self.group.snapshot.handlers.get(&used[write.entity].entity_type)?;
            active.invalid_task(&write.command, &write.outcome)
        })
    }

    fn accept(&mut self, bundle: usize, finished: Finished) {
        for write in &finished.writes {
            let key = &finished.used[write.entity];
            let shape = self.handlers.get(&key.entity_type).map_or(0, |it| it.description().shape);
            self.entities[self.numbers[key]].push(&write.outcome, shape);
            self.ended_tasks.add(
                (&key.entity_type, &key.entity_id),
                &write.command_id,
                write.outcome.tasks(),
            );
        }
        self.accepted.push((bundle, finished));
    }

    /// Reads again what the append could not validate otherwise, and returns whether it is
    /// unchanged.
    ///
    /// The guard of an entity that is only read names the commit time of its version, which a
    /// cached state lacks. A value is taken at the commit if its holder has it after it was loaded,
    /// because the holder is guarded too.
    async fn confirm(&mut self) -> Result<bool, Abort> {
        let mut cached: Vec<usize> =
            self.committing().flat_map(|it| &it.used).map(|key| self.numbers[key]).collect();
        cached.retain(|at| {
            let (entity, loaded) = (&self.entities[*at], self.entities[*at].loaded());
            !entity.is_written() && loaded.version > 0 && loaded.seen.is_none()
        });
        cached.sort_unstable();
        cached.dedup();
        let addresses: Vec<Address> = cached.iter().map(|at| self.addresses[*at].clone()).collect();
        let mut is_unchanged = true;
        for (at, stored) in cached.into_iter().zip(self.load(&addresses, false).await?) {
            let known = self.entities[at].loaded();
            is_unchanged &= (stored.version, &stored.state) == (known.version, &known.state);
            self.entities[at] = Revisions::new(stored);
        }
        let taken = self.accepted.iter().flat_map(|(_, finished)| wanted(finished));
        let taken: Vec<Value> =
            taken.filter(|(_, is_taken)| *is_taken).map(|(value, _)| value).collect();
        for (entity_type, found) in self.look_up(&taken).await? {
            let known = self.holders.entry(entity_type.clone()).or_default();
            for (_, hash) in taken.iter().filter(|(name, _)| *name == entity_type) {
                let holder = found.get(hash);
                is_unchanged &= known.get(hash) == holder;
                match holder {
                    Some(holder) => known.insert(*hash, holder.clone()),
                    None => known.remove(hash),
                };
            }
        }
        Ok(is_unchanged)
    }

    /// Reports the existing entities that a transaction has used, except large ones.
    fn note_callees(&self, bundle: usize, Finished { used, writes, .. }: &Finished) {
        let callees = used.iter().enumerate().skip(1).filter(|(_, key)| {
            let state = self.entities[self.numbers[*key]].loaded().state.as_ref();
            state.is_some_and(|state| state.len() <= LARGE_MIN)
        });
        let used = callees.map(|(at, key)| (key, writes.iter().any(|write| write.entity == at)));
        let command = self.group.bundles[bundle].root_command();
        self.group.context.callees.note(command, &used.collect::<Vec<_>>());
    }

    /// The result, and its entities: those of the roots, and those that accepted transactions saw.
    fn finish(mut self) -> Result<(GroupRun, Vec<Address>), Abort> {
        self.accepted.iter().for_each(|(bundle, finished)| self.note_callees(*bundle, finished));
        let claims = self.ledgers().filter_map(|(index, ledger)| ledger.claims(index)).collect();
        let mut kept: Vec<usize> = (0..self.group.plan.named()).collect();
        let mut renumbered: HashMap<usize, usize> = kept.iter().map(|at| (*at, *at)).collect();
        let (mut writes, mut unrecorded, mut guarded) = (Vec::new(), BTreeMap::new(), Vec::new());
        for (bundle, finished) in std::mem::take(&mut self.accepted) {
            let renumber = |key: &EntityKey| {
                *renumbered.entry(self.numbers[key]).or_insert_with_key(|old| {
                    kept.push(*old);
                    kept.len() - 1
                })
            };
            let entities: Vec<usize> = finished.used.iter().map(renumber).collect();
            if let Some(outcome) = finished.unrecorded {
                unrecorded.insert(
                    bundle,
                    Unrecorded { result: self.result_of(bundle, outcome), entities },
                );
                continue;
            }
            for write in finished.writes {
                let command = Command {
                    entity_id: finished.used[write.entity].entity_id.clone(),
                    command_id: write.command_id,
                    is_fresh_id: false,
                    name: write.command,
                    request: write.request,
                    precondition: None,
                    caller: self.group.bundles[bundle].commands[0].command.caller.clone(),
                };
                writes.push(Write {
                    bundle,
                    entity: entities[write.entity],
                    command,
                    outcome: write.outcome,
                });
            }
            guarded.extend(entities);
        }
        let (mut entities, mut addresses, mut is_read) =
            (Vec::new(), Vec::new(), vec![false; kept.len()]);
        guarded.into_iter().for_each(|at| is_read[at] = true);
        for old in kept {
            let entity = &mut self.entities[old];
            addresses.push(Address {
                is_condition: !entity.is_written(),
                ..self.addresses[old].clone()
            });
            entities.push(EntityChange {
                before: entity.loaded().clone(),
                is_read: true,
                after: entity.full()?,
            });
        }
        Ok((
            GroupRun { entities, is_read, writes, claims, unrecorded, left_out: self.left_out },
            addresses,
        ))
    }

    /// The result of a transaction that failed or only read.
    fn result_of(&self, bundle: usize, outcome: Outcome) -> BundleResult {
        let failure = match outcome {
            Outcome::Read { outcome, response, version } => {
                let command = &self.group.bundles[bundle].commands[0].command;
                let reply =
                    command.unrecorded(self.group.partition_of(bundle), version, outcome, response);
                return Ok((vec![reply], Replay::First));
            }
            Outcome::Failed(failure) => failure,
            Outcome::Accepted { .. } | Outcome::Rejected { .. } | Outcome::NoRoom => {
                Failure::UnknownCommand
            }
        };
        Err(BundleError::Refused { index: 0, reason: Refusal::Failed(failure) })
    }
}
