//! Runs the handlers for a group of bundles.
//!
//! A command sees one entity, so only the order per entity matters. Commands for entities that only
//! one bundle touches run first, followed by those for shared entities, bundle by bundle. The
//! changes of a rejected or failed bundle are dropped. If it changed a shared entity, later bundles
//! have seen that change, so it is left out and the others run again. A lone bundle runs in its own
//! order and stops at its first rejection or failure.

use super::group_run::{GroupRun, LeftOut, Unrecorded, Write};
use super::unique;
use crate::partition::batch::run::{task, weight};
use crate::partition::bundle::indices::{BundleIndex, CommandIndex, EntityIndex};
use crate::partition::bundle::plan::{Bundles, Part, Plan};
use crate::partition::bundle::references::{FillError, Filler};
use crate::partition::bundle::request::Bundle;
use crate::partition::cause::AttemptError;
use crate::partition::command::{BundleError, BundleResult, Bundled, Command, Refusal};
use crate::partition::handlers::ActiveHandlers;
use crate::partition::shared::Shared;
use crate::partition::snapshot::{HandlersByType, Snapshot};
use crate::partition::state::state_encoder::EntityChange;
use oxc_index::{IndexVec, index_vec};
use quokka_core::unique::{Claims, Holders};
use quokka_core::{
    AfterRefusal, CollectTree, EntityType, EventOutcome, Failure, Invocation, Json, LoadedEntity,
    Outcome, Replay, State, Work,
};
use quokka_handler::Ran;
use quokka_platform::invariant::Invariant;
use quokka_storage::store::StoreError;
use std::collections::{BTreeMap, HashMap};
use tokio::time::Instant;

/// The approximate maximum number of handler calls for a long bundle. Each call may have to wait
/// for a free process.
const CALLS_MAX: usize = 32;
/// The maximum number of runs while bundles keep being left out.
const RUNS_MAX: usize = 3;

/// A run in progress.
pub(crate) struct BundleRun {
    /// One for each of the plan's entities.
    entities: IndexVec<EntityIndex, EntityChange>,
    /// The outcomes of the bundles that can commit.
    outcomes: IndexVec<CommandIndex, Option<Outcome>>,
    /// Requests with resolved references.
    filled: HashMap<CommandIndex, Json>,
    /// The unique values that the outcomes claim and release.
    claims: Vec<Claims>,
    /// See [`GroupRun::holders`].
    holders: BTreeMap<EntityType, Holders>,
    /// The results of bundles that write no event: failed, rejected or read-only ones.
    unrecorded: BTreeMap<BundleIndex, BundleResult>,
    /// Bundles that are excluded from this run, with the reason.
    left_out: BTreeMap<BundleIndex, LeftOut>,
}

impl BundleRun {
    /// Runs the handlers on the loaded entities.
    pub(crate) async fn run(
        plan: &Plan,
        bundles: &Bundles,
        found: Vec<LoadedEntity>,
        left_out: BTreeMap<BundleIndex, LeftOut>,
        shared: &Shared,
        snapshot: &Snapshot<HandlersByType>,
    ) -> Result<GroupRun, AttemptError> {
        let entities = found
            .into_iter()
            .map(|before| EntityChange { after: before.clone(), before, is_read: true })
            .collect();
        let mut run = BundleRun {
            entities,
            outcomes: IndexVec::new(),
            filled: HashMap::new(),
            claims: Vec::new(),
            holders: BTreeMap::new(),
            unrecorded: BTreeMap::new(),
            left_out,
        };
        for _ in 0..RUNS_MAX {
            let count = run.left_out.len();
            run.run_once(plan, bundles, shared, &snapshot.handlers).await?;
            run.claim(plan, shared, snapshot).await?;
            if run.left_out.len() == count {
                run.respond_to_readers(plan, bundles);
                run.drop_refused(plan)?;
                return Ok(run.finish(plan, bundles));
            }
        }
        for bundle in bundles.indices() {
            run.left_out.entry(bundle).or_insert(LeftOut::RunsAlone);
        }
        run.begin(plan);
        Ok(run.finish(plan, bundles))
    }

    /// Resets the run to its initial state.
    fn begin(&mut self, plan: &Plan) {
        self.entities.iter_mut().for_each(|touched| touched.after = touched.before.clone());
        self.outcomes = index_vec![None; plan.commands.len()];
        self.unrecorded.clear();
        self.filled.clear();
    }

    fn is_out(&self, bundle: BundleIndex) -> bool {
        self.unrecorded.contains_key(&bundle) || self.left_out.contains_key(&bundle)
    }

    async fn run_once(
        &mut self,
        plan: &Plan,
        bundles: &Bundles,
        shared: &Shared,
        handlers: &HandlersByType,
    ) -> Result<(), AttemptError> {
        self.begin(plan);
        let mut bytes_left = shared.store.append_bytes_max();
        let mut filler = Filler::new(shared.options.row_bytes_max, bytes_left);
        let fewest = plan.commands.len() / CALLS_MAX;
        for step in &plan.steps {
            let entity_type = &plan.address(step[0]).partition.entity_type;
            let Some(handlers) = handlers.get(entity_type) else {
                step.iter().for_each(|number| {
                    self.refuse(plan, *number, Some(Refusal::UnknownEntityType))
                });
                continue;
            };
            let mut rest = step.as_slice();
            while !rest.is_empty() {
                let (call, later) =
                    rest.split_at(handlers.commands_per_call().max(fewest).min(rest.len()));
                rest = later;
                call.iter().for_each(|number| self.fill(plan, bundles, *number, &mut filler));
                let call: Vec<CommandIndex> = call
                    .iter()
                    .copied()
                    .filter(|number| !self.is_out(plan.commands[*number].bundle))
                    .collect();
                if !call.is_empty() {
                    let began = Instant::now();
                    bytes_left =
                        self.call(plan, bundles, &call, handlers, shared, bytes_left).await?;
                    handlers.note_call(call.len(), began.elapsed());
                }
            }
        }
        Ok(())
    }

    /// Rejects the bundles that claim a unique value held by another entity.
    async fn claim(
        &mut self,
        plan: &Plan,
        shared: &Shared,
        snapshot: &Snapshot<HandlersByType>,
    ) -> Result<(), StoreError> {
        let indexes = Vec::from_iter(snapshot.unique_indexes());
        if indexes.is_empty() {
            return Ok(());
        }
        let bundles = Vec::from_iter(plan.bundles.indices().filter(|it| !self.is_out(*it)));
        let (claims, rejected) =
            unique::claim(&shared.log, plan, &self.outcomes, &bundles, indexes, &mut self.holders)
                .await?;
        self.claims = claims;
        for (number, rejection) in rejected {
            self.refuse(plan, number, Some(Refusal::Rejected(rejection)));
        }
        Ok(())
    }

    /// Builds the results of the bundles that contain only read-only commands.
    fn respond_to_readers(&mut self, plan: &Plan, bundles: &Bundles) {
        for (bundle, Bundle { commands, .. }) in bundles.iter_enumerated() {
            let responses = plan.of_bundle(bundle).zip(commands).map(|(number, bundled)| {
                let Outcome::Read { outcome, response, version } =
                    self.outcomes[number].as_ref()?
                else {
                    return None;
                };
                let partition = &plan.address(number).partition;
                Some(bundled.command.unrecorded(partition, *version, *outcome, response.clone()))
            });
            if let Some(responses) = responses.collect() {
                self.unrecorded.insert(bundle, Ok((responses, Replay::First)));
            }
        }
    }

    /// Resolves a request's references to earlier commands.
    fn fill(&mut self, plan: &Plan, bundles: &Bundles, number: CommandIndex, filler: &mut Filler) {
        let Part { bundle, index, .. } = plan.commands[number];
        let Bundled { command, from, .. } = &bundles[bundle].commands[index];
        if from.is_empty() || self.is_out(bundle) {
            return;
        }
        let response_of =
            |index: usize| self.outcomes[plan.bundles[bundle].start + index].as_ref()?.response();
        match filler.fill(&command.request, from, response_of) {
            Ok(request) => drop(self.filled.insert(number, request)),
            Err(FillError::Invalid(error)) => {
                let failure = Failure::InvalidRequest(vec![error]);
                self.refuse(plan, number, Some(Refusal::Failed(failure)))
            }
            // Other bundles may have used the budget. Alone, it gets a definite result.
            Err(FillError::TooLarge) if bundles.len() > 1 => {
                self.left_out.insert(bundle, LeftOut::RunsAlone);
            }
            Err(FillError::TooLarge) => self.refuse(plan, number, None),
        }
    }

    /// Runs commands of one type. Returns the remaining byte budget for rows.
    async fn call(
        &mut self,
        plan: &Plan,
        bundles: &Bundles,
        call: &[CommandIndex],
        handlers: &ActiveHandlers,
        shared: &Shared,
        bytes_left: usize,
    ) -> Result<usize, AttemptError> {
        let mut positions: HashMap<EntityIndex, usize> = HashMap::new();
        let mut touched: Vec<EntityIndex> = Vec::new();
        let tasks = call.iter().map(|number| {
            let Part { bundle, index, entity, .. } = plan.commands[*number];
            let position = *positions.entry(entity).or_insert_with(|| {
                touched.push(entity);
                touched.len() - 1
            });
            let task =
                task(position, &bundles[bundle].commands[index].command, bundles[bundle].now);
            let unexpired = &bundles[bundle].unexpired;
            Invocation {
                bundle: bundle.index(),
                checks_expiry: unexpired.is_empty()
                    || !unexpired.contains(&plan.entities[entity].key()),
                request: self.filled.get(number).cloned().unwrap_or(task.request),
                ..task
            }
        });
        let tasks: Vec<Invocation> = tasks.collect();
        let work = Work {
            entities: touched.iter().map(|entity| self.entities[*entity].after.clone()).collect(),
            tasks,
            done: 0,
            // A bundle is one append, so the batch size limit does not apply.
            bytes_left,
            row_bytes_max: shared.options.row_bytes_max,
            after_refusal: AfterRefusal::EndBundle,
            ended: None,
            time_max: None,
            shape: handlers.shape(),
        };
        let Ran { outcomes, states } = handlers.run(work).await?;
        let mut used: usize = outcomes.iter().map(weight).sum();
        for (number, outcome) in call.iter().zip(outcomes) {
            let Part { bundle, entity, .. } = plan.commands[*number];
            match outcome {
                Outcome::Accepted { .. }
                | Outcome::Read { outcome: EventOutcome::Accepted, .. } => {
                    self.entities[entity].count(&outcome, handlers.shape());
                    self.outcomes[*number] = Some(outcome);
                }
                Outcome::Rejected { rejection } | Outcome::Read { response: rejection, .. } => {
                    self.refuse(plan, *number, Some(Refusal::Rejected(rejection)))
                }
                Outcome::Failed(failure) => {
                    self.refuse(plan, *number, Some(Refusal::Failed(failure)))
                }
                Outcome::NoRoom if self.is_out(bundle) => {}
                Outcome::NoRoom => {
                    self.refuse(plan, *number, None);
                    used = bytes_left;
                }
            }
        }
        for (entity, state) in touched.into_iter().zip(states) {
            self.entities[entity].after.state = state.map(State::Whole);
        }
        Ok(bytes_left.saturating_sub(used))
    }

    /// Fails a bundle because of one of its commands. A `reason` of `None` means it does not fit.
    fn refuse(&mut self, plan: &Plan, number: CommandIndex, reason: Option<Refusal>) {
        let Part { bundle, index, .. } = plan.commands[number];
        if self.is_out(bundle) {
            return;
        }
        let is_in_group = plan.bundles.len() > 1;
        let was_read = plan.of_bundle(bundle).any(|number| {
            matches!(self.outcomes[number], Some(Outcome::Accepted { .. }))
                && plan.address(number).is_shared
        });
        match reason {
            None if is_in_group => drop(self.left_out.insert(bundle, LeftOut::Waits)),
            None => drop(self.unrecorded.insert(bundle, Err(BundleError::TooLarge))),
            Some(_) if was_read => drop(self.left_out.insert(bundle, LeftOut::RunsAlone)),
            Some(reason) => {
                drop(self.unrecorded.insert(bundle, Err(BundleError::Refused { index, reason })))
            }
        }
    }

    /// Discards the changes of failed bundles. No other bundle has seen them.
    fn drop_refused(&mut self, plan: &Plan) -> Result<(), StoreError> {
        for (number, Part { bundle, entity, .. }) in plan.commands.iter_enumerated() {
            if !self.is_out(*bundle) {
                let detail = || "a command of a bundle has no outcome".into();
                Invariant::MatchingLengths.check(self.outcomes[number].is_some(), detail)?;
                continue;
            }
            self.outcomes[number] = None;
            if !plan.entities[*entity].is_shared {
                self.entities[*entity].after = self.entities[*entity].before.clone();
            }
        }
        Ok(())
    }

    fn finish(mut self, plan: &Plan, bundles: &Bundles) -> GroupRun {
        let (mut is_read, mut writes) = (index_vec![false; self.entities.len()], Vec::new());
        for (number, outcome) in self.outcomes.into_iter_enumerated() {
            let Some(outcome) = outcome else { continue };
            let Part { bundle, index, entity, reads } = plan.commands[number];
            is_read[entity] = true;
            if !reads {
                let command = bundles[bundle].commands[index].command.clone();
                let request = self.filled.remove(&number).unwrap_or(command.request);
                writes.push(Write {
                    bundle,
                    entity,
                    command: Command { request, ..command },
                    outcome,
                });
            }
        }
        let unrecorded = self.unrecorded.into_iter().map(|(bundle, result)| {
            let entities =
                plan.of_bundle(bundle).map(|number| plan.commands[number].entity).collect();
            (bundle, Unrecorded { result, entities })
        });
        let BundleRun { entities, claims, holders, left_out, .. } = self;
        GroupRun {
            entities,
            is_read,
            writes,
            claims,
            holders,
            unrecorded: unrecorded.collect_tree(),
            left_out,
        }
    }
}
