//! Validates a run of a group against what has happened since it read its entities.
//!
//! For events, this only saves an append that would conflict. For results without events, it is the
//! only check. A rejection is serialized at the commit, in the order of the group. Entities that a
//! rejected bundle read and the group did not write must be unchanged before and after the commit.

use super::group::Group;
use super::group_run::{GroupRun, LeftOut, Unrecorded, Validation};
use crate::partition::bundle::indices::{BundleIndex, EntityIndex};
use crate::partition::bundle::request::Recorded;
use crate::partition::command::{BundleError, Refusal};
use crate::partition::commit::confirm_unrecorded::{Basis, ReadEntity};
use crate::partition::rare::Rare;
use crate::partition::snapshot::Accept;
use oxc_index::index_vec;
use quokka_storage::store::StoreError;

impl Group {
    /// Call it with the turns. `are_guarded` is false if completing the guards has already found a
    /// change, and `are_own` is true if no other node seems to write the partitions.
    pub(crate) async fn validate(
        &mut self,
        run: &mut GroupRun,
        are_guarded: bool,
        are_own: bool,
    ) -> Result<Validation, StoreError> {
        // The previous group held the turns of the entities that both touch, so it has finished by
        // now, unless its outcome is unknown.
        if self.ahead.take().is_some_and(|previous| !previous.is_committed()) {
            Rare::GroupBaseFailed.mark();
            return Ok(Validation::BaseFailed);
        }
        let are_guarded = are_guarded && self.complete_guards(run, |_| true).await?;
        if !(are_guarded && (are_own || self.is_unchanged(run).await?)) {
            Rare::GroupChangedElsewhere.mark();
            return Ok(Validation::ChangedElsewhere);
        }
        if self.has_moved(run) {
            Rare::GroupChangedHere.mark();
            return Ok(Validation::ChangedHere);
        }
        Ok(if run.has_events() { Validation::Valid } else { Validation::Unconfirmed })
    }

    /// Returns whether the entities are unchanged since the run read them, which proves that it saw
    /// a consistent snapshot.
    pub(crate) async fn is_unchanged(&self, run: &GroupRun) -> Result<bool, StoreError> {
        let changed = self.context.shared.evict_changed(&self.entities_read(run, |_| true)).await?;
        if !changed.is_empty() {
            self.context.doubt_cache();
        }
        Ok(changed.is_empty())
    }

    fn entities_read<'r>(
        &'r self,
        run: &'r GroupRun,
        wanted: impl Fn(EntityIndex) -> bool,
    ) -> Vec<ReadEntity<'r>> {
        let entity = |number: EntityIndex| ReadEntity {
            number: number.index(),
            partition: &self.plan.entities[number].partition,
            before: &run.entities[number].before,
        };
        run.entities.indices().filter(|number| wanted(*number)).map(entity).collect()
    }

    /// Returns whether this node has committed a newer version of an entity since the run read it.
    fn has_moved(&self, run: &GroupRun) -> bool {
        let caches = &self.context.shared.caches;
        run.entities.iter().zip(&self.plan.entities).any(|(touched, address)| {
            let cached = caches
                .state(&address.partition, &address.id)
                .filter(|cached| cached.beginning == self.snapshot.read_start.beginning);
            cached.is_some_and(|cached| cached.version > touched.before.version)
        })
    }

    /// Stops trusting the cached entities, because another node may have written them.
    pub(crate) fn forget(&self) {
        if self.has_transactions() {
            return self.context.doubt_cache();
        }
        self.plan.entities.iter().for_each(|address| {
            self.context.shared.caches.evict_state(&address.partition, &address.id)
        });
    }

    /// Responds to bundles that were rejected or only read, if their results can be confirmed (see
    /// `confirm_unrecorded`). Returns whether all were confirmed.
    pub(crate) async fn respond_unrecorded(
        &mut self,
        run: &mut GroupRun,
    ) -> Result<bool, StoreError> {
        if run.unrecorded.is_empty() {
            return Ok(true);
        }
        let is_of_code = |Unrecorded { result, .. }: &Unrecorded| match result {
            Err(BundleError::Refused { reason: Refusal::Failed(failure), .. }) => {
                failure.is_of_code()
            }
            _ => false,
        };
        let is_of_code = run.unrecorded.values().any(is_of_code);
        let recorded = self.look_up(|bundle| run.unrecorded.contains_key(&bundle)).await?;
        let entities_of = |bundle: BundleIndex| run.unrecorded[&bundle].entities.iter().copied();
        let mut is_doubtful = index_vec![false; run.entities.len()];
        for entity in run.unrecorded.keys().flat_map(|bundle| entities_of(*bundle)) {
            is_doubtful[entity] = !run.is_written(entity);
        }
        let basis = Basis {
            snapshot: &self.snapshot,
            accept: if is_of_code { Accept::SameFence } else { Accept::AnyCatalog },
            is_of_code,
            entities: self.entities_read(run, |entity| is_doubtful[entity]),
            needs_barrier: true,
        };
        let Some(changed) = self.context.shared.confirm_refusals(&basis).await? else {
            return Ok(false);
        };
        if !changed.is_empty() {
            self.context.doubt_cache();
        }
        let confirmed = recorded.into_iter().filter(|(bundle, recorded)| {
            matches!(recorded, Recorded::Nothing)
                && !entities_of(*bundle).any(|entity| changed.contains(&entity.index()))
        });
        let confirmed: Vec<BundleIndex> = confirmed.map(|(bundle, _)| bundle).collect();
        for bundle in confirmed {
            if let Some(Unrecorded { result, .. }) = run.unrecorded.remove(&bundle) {
                let result = result.map_err(|error| self.bundles[bundle].commit.refused(error));
                self.respond(bundle, result);
                run.left_out.insert(bundle, LeftOut::Responded);
            }
        }
        (!run.unrecorded.is_empty()).then(|| Rare::GroupUnconfirmed.mark());
        Ok(run.unrecorded.is_empty())
    }
}
