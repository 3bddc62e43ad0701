//! The plan of a group: the entities and partitions that it touches, and its command order.

use super::address::{Address, Expect};
use super::request::Bundle;
use crate::partition::command::Bundled;
use crate::partition::shared::Shared;
use crate::partition::snapshot::Snapshot;
use quokka_core::{CollectTree, EntityId, EntityType, LoadedEntity, Partition};
use quokka_storage::log::{Catalog, Log};
use quokka_storage::store::StoreError;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;

/// From this many entities on, it pays to check first which of them are new.
const MANY: usize = 8;

/// What a group touches. For transactions, each run replaces the entities after those of the roots.
pub(super) struct Plan {
    /// The distinct entities.
    pub entities: Vec<Address>,
    /// The commands, one bundle after another.
    pub commands: Vec<Part>,
    /// The index of each bundle's first command in `commands`, followed by the total count.
    pub firsts: Vec<usize>,
    pub partitions: BTreeSet<Partition>,
    /// Each step is a list of commands of one entity type. Steps run in order.
    pub steps: Vec<Vec<usize>>,
}

/// A command: its bundle's number, its index in the bundle, and its entity's number.
#[derive(Clone, Copy)]
pub(super) struct Part {
    pub bundle: usize,
    pub index: usize,
    pub entity: usize,
    /// Whether the command is read-only, according to this attempt's handlers.
    pub reads: bool,
}

impl Plan {
    pub(super) fn new(
        bundles: &[Bundle],
        partition_of: impl Fn(&EntityType, &EntityId) -> Partition,
    ) -> Plan {
        let mut numbers: HashMap<(&EntityType, &EntityId), (usize, usize)> = HashMap::new();
        let (mut entities, mut commands, mut firsts): (Vec<Address>, Vec<Part>, Vec<usize>) =
            Default::default();
        // A command runs after the commands that it references, and so do later commands for its
        // entity.
        let (mut levels, mut levels_of_entities): (Vec<usize>, Vec<usize>) = Default::default();
        for (bundle, Bundle { commands: of_bundle, .. }) in bundles.iter().enumerate() {
            firsts.push(commands.len());
            for (index, Bundled { entity_type, command, from }) in of_bundle.iter().enumerate() {
                let (entity, first_user) =
                    *numbers.entry((entity_type, &command.entity_id)).or_insert_with(|| {
                        entities.push(Address {
                            partition: partition_of(entity_type, &command.entity_id),
                            id: command.entity_id.clone(),
                            is_shared: false,
                            is_condition: false,
                        });
                        levels_of_entities.push(0);
                        (entities.len() - 1, bundle)
                    });
                entities[entity].is_shared |= first_user != bundle;
                let after_others = from
                    .iter()
                    .filter_map(|reference| levels.get(firsts[bundle] + reference.command))
                    .map(|level| level + 1)
                    .max();
                levels_of_entities[entity] =
                    after_others.unwrap_or(0).max(levels_of_entities[entity]);
                levels.push(levels_of_entities[entity]);
                commands.push(Part { bundle, index, entity, reads: false });
            }
        }
        firsts.push(commands.len());
        let partitions = entities.iter().map(|address| address.partition.clone()).collect_tree();
        let steps = steps(&entities, &commands, &levels, bundles.len() == 1);
        Plan { entities, commands, firsts, partitions, steps }
    }

    /// The numbers of a bundle's commands.
    pub(super) fn of_bundle(&self, bundle: usize) -> Range<usize> {
        self.firsts[bundle]..self.firsts[bundle + 1]
    }

    /// The numbers of a bundle's commands that write events.
    pub(super) fn writing(&self, bundle: usize) -> impl Iterator<Item = usize> {
        self.of_bundle(bundle).filter(|number| !self.commands[*number].reads)
    }

    /// Marks the read-only commands.
    pub(super) fn note_reads(&mut self, bundles: &[Bundle], reads: impl Fn(&Bundled) -> bool) {
        for part in &mut self.commands {
            part.reads = reads(&bundles[part.bundle].commands[part.index]);
            self.entities[part.entity].is_condition |= part.reads;
        }
    }

    /// The number of entities that the commands name. They come first.
    pub(super) fn named(&self) -> usize {
        self.commands.iter().map(|part| part.entity + 1).max().unwrap_or(0)
    }

    /// Replaces the entities. The named ones must keep their numbers.
    pub(super) fn replace_entities(&mut self, entities: Vec<Address>) {
        self.partitions = entities.iter().map(|address| address.partition.clone()).collect_tree();
        self.entities = entities;
    }
}

/// Loads entities from `known` or else from the database. Returns `None` if those in the database
/// exceed `bytes_max`.
pub(super) async fn read(
    entities: &[Address],
    expect: Expect,
    (log, catalog): (&Log, &Catalog),
    bytes_max: usize,
    known: impl Fn(&Address) -> Option<LoadedEntity>,
) -> Result<Option<Vec<LoadedEntity>>, StoreError> {
    let mut loaded: Vec<Option<LoadedEntity>> = entities.iter().map(known).collect();
    let mut bytes = 0;
    for (entity_type, (numbers, ids)) in missing_by_type(entities, &loaded) {
        if expect == Expect::New || (expect == Expect::Either && ids.len() >= MANY) {
            let may_exist = log.may_exist(catalog, entity_type, &ids).await?;
            for ((number, id), may_exist) in numbers.into_iter().zip(ids).zip(may_exist) {
                loaded[number] = (!may_exist).then(|| LoadedEntity::read(id, None));
            }
        }
    }
    for (entity_type, (numbers, ids)) in missing_by_type(entities, &loaded) {
        let found = match log.newest_seen(entity_type, &ids, bytes_max.saturating_sub(bytes)).await
        {
            Err(StoreError::TooLarge) => return Ok(None),
            found => found?,
        };
        bytes += found.iter().flatten().map(|(stored, _)| stored.event.weight()).sum::<usize>();
        for ((number, id), newest) in numbers.into_iter().zip(ids).zip(found) {
            loaded[number] = Some(LoadedEntity::read(id, newest));
        }
    }
    Ok(Some(loaded.into_iter().flatten().collect()))
}

/// Reads entities from the database, and caches them. Returns `None` if they exceed `bytes_max`.
pub(super) async fn read_into_cache<H>(
    entities: &[Address],
    expect: Expect,
    (shared, snapshot): (&Shared, &Snapshot<H>),
    bytes_max: usize,
) -> Result<Option<Vec<LoadedEntity>>, StoreError> {
    let found =
        read(entities, expect, (&shared.log, &snapshot.catalog), bytes_max, |_| None).await?;
    for (address, entity) in entities.iter().zip(found.iter().flatten()) {
        shared.remember(&address.partition, entity, snapshot);
    }
    Ok(found)
}

/// The numbers and ids of the entities that are not loaded, grouped by type.
fn missing_by_type<'e>(
    entities: &'e [Address],
    loaded: &[Option<LoadedEntity>],
) -> BTreeMap<&'e EntityType, (Vec<usize>, Vec<EntityId>)> {
    let mut by_type: BTreeMap<&EntityType, (Vec<usize>, Vec<EntityId>)> = BTreeMap::new();
    for (number, address) in entities.iter().enumerate().filter(|(at, _)| loaded[*at].is_none()) {
        let (numbers, ids) = by_type.entry(&address.partition.entity_type).or_default();
        numbers.push(number);
        ids.push(address.id.clone());
    }
    by_type
}

/// Groups the commands into steps. The commands of a lone bundle keep their order.
fn steps(
    entities: &[Address],
    commands: &[Part],
    levels: &[usize],
    is_alone: bool,
) -> Vec<Vec<usize>> {
    let mut steps: Vec<((usize, bool), &EntityType, Vec<usize>)> = Vec::new();
    for (number, part) in commands.iter().enumerate() {
        let Address { partition, is_shared, .. } = &entities[part.entity];
        let known =
            if is_alone { steps.len().saturating_sub(1)..steps.len() } else { 0..steps.len() };
        let order = (levels[number], *is_shared);
        match steps[known]
            .iter_mut()
            .find(|step| (step.0, step.1) == (order, &partition.entity_type))
        {
            Some((_, _, numbers)) => numbers.push(number),
            None => steps.push((order, &partition.entity_type, vec![number])),
        }
    }
    if !is_alone {
        steps.sort_by_key(|(order, _, _)| *order);
    }
    steps.into_iter().map(|(_, _, numbers)| numbers).collect()
}
