//! Values that only one entity of a type may hold.
//!
//! A key of the database decides who gets one. [`Ledger`] follows the commands of an append in
//! their order, and makes the [`Claims`] that go through that key. What it knows of holders may be
//! little, or old: then the append fails, and they are looked up.

use super::ids::{EntityId, EntityType};
use super::json::{Json, write_string};
use compact_str::CompactString;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashMap};

/// The first half of the SHA-256 of a value and its name.
pub type ValueHash = u128;

/// Who held values when they were looked up.
pub type Holders = HashMap<ValueHash, EntityId>;

/// What a function of `unique` made of a state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UniqueValue {
    /// The function's name.
    pub name: CompactString,
    /// What stands for the value.
    pub hash: ValueHash,
}

impl UniqueValue {
    /// From canonical JSON; none for `null`. Written into databases: the rule must never change.
    pub fn new(name: &str, value: &str) -> Option<UniqueValue> {
        let hash =
            Sha256::new().chain_update(name).chain_update([0]).chain_update(value).finalize();
        let hash = u128::from_be_bytes(*hash.first_chunk()?);
        (value != "null").then(|| UniqueValue { name: name.into(), hash })
    }

    /// What is answered to the second who wants it. It tells nothing of the first.
    pub fn rejection(&self) -> Json {
        let mut text = String::from(r#"{"code":"not-unique","details":{"name":"#);
        write_string(&mut text, &self.name);
        text.push_str(r#"},"message":"#);
        write_string(&mut text, &format!("another entity has this {}", self.name));
        Json::trusted(text + "}")
    }
}

/// How a command changes the unique values of its entity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UniqueChange {
    /// None where the entity did not exist.
    pub before: Option<Vec<UniqueValue>>,
    /// All that it holds afterwards.
    pub after: Vec<UniqueValue>,
}

impl UniqueChange {
    /// The values that the entity did not hold before.
    pub fn wanted(&self) -> impl Iterator<Item = &UniqueValue> {
        self.after.iter().filter(|value| !self.before.iter().flatten().any(|held| held == *value))
    }

    fn released(&self) -> impl Iterator<Item = &UniqueValue> {
        self.before.iter().flatten().filter(|value| !self.after.contains(value))
    }
}

/// The unique values of a type, as one version of its functions makes them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UniqueIndex {
    /// The type.
    pub entity_type: EntityType,
    /// Tells it from earlier ones, and from those that are being built.
    pub generation: u64,
}

/// What an append changes in an index, in this order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claims {
    /// Where.
    pub index: UniqueIndex,
    /// Values that these entities give up, and that are taken again.
    pub handed_on: Vec<(ValueHash, EntityId)>,
    /// Values that have to be free, also those that are held only for a moment.
    pub taken: Vec<(ValueHash, EntityId)>,
    /// Entities that give up all values but these.
    pub kept: Vec<(EntityId, Vec<ValueHash>)>,
}

impl Claims {
    /// Those of entities that give up all that they hold.
    pub fn release(index: &UniqueIndex, ids: &[EntityId]) -> Claims {
        let kept = ids.iter().map(|id| (id.clone(), Vec::new())).collect();
        Claims { index: index.clone(), handed_on: Vec::new(), taken: Vec::new(), kept }
    }
}

/// Who holds what after the commands of one type that were entered.
#[derive(Debug, Default)]
pub struct Ledger {
    values: BTreeMap<ValueHash, Entry>,
    kept: BTreeMap<EntityId, Vec<ValueHash>>,
}

#[derive(Debug, Default)]
struct Entry {
    /// Who holds it in the database, as far as that is known.
    first: Option<EntityId>,
    holder: Option<EntityId>,
    last_taker: Option<EntityId>,
}

impl Entry {
    fn held_by(holder: &EntityId) -> Entry {
        Entry { first: Some(holder.clone()), holder: Some(holder.clone()), last_taker: None }
    }
}

impl Ledger {
    /// Before the first command.
    pub fn new(holders: &Holders) -> Ledger {
        let values = holders.iter().map(|(hash, holder)| (*hash, Entry::held_by(holder)));
        Ledger { values: values.collect(), kept: BTreeMap::new() }
    }

    fn holder(&self, hash: ValueHash) -> Option<&EntityId> {
        self.values.get(&hash)?.holder.as_ref()
    }

    /// Whether another entity than this one holds the value.
    pub fn is_taken(&self, hash: ValueHash, entity: &EntityId) -> bool {
        self.holder(hash).is_some_and(|holder| holder != entity)
    }

    /// Which of these changes, made one after another, is the first to want what another entity
    /// holds.
    pub fn first_conflict<'c>(
        &self,
        changes: impl Iterator<Item = (&'c EntityId, &'c UniqueChange)>,
    ) -> Option<(usize, &'c UniqueValue)> {
        let mut since: HashMap<ValueHash, Option<&EntityId>> = HashMap::new();
        for (at, (entity, change)) in changes.enumerate() {
            for value in change.wanted() {
                let holder = since.insert(value.hash, Some(entity));
                if holder.unwrap_or(self.holder(value.hash)).is_some_and(|other| other != entity) {
                    return Some((at, value));
                }
            }
            for UniqueValue { hash, .. } in change.released() {
                since
                    .entry(*hash)
                    .or_insert(self.holder(*hash))
                    .take_if(|holder| *holder == entity);
            }
        }
        None
    }

    /// Enters a change that wants nothing which is taken.
    pub fn enter(&mut self, entity: &EntityId, change: &UniqueChange) {
        for value in change.released() {
            let entry = self.values.entry(value.hash).or_insert_with(|| Entry::held_by(entity));
            entry.holder.take_if(|holder| holder == entity);
        }
        for value in change.wanted() {
            let entry = self.values.entry(value.hash).or_default();
            (entry.holder, entry.last_taker) = (Some(entity.clone()), Some(entity.clone()));
        }
        if change.before.is_some() || self.kept.contains_key(entity) {
            self.kept.insert(entity.clone(), change.after.iter().map(|value| value.hash).collect());
        }
    }

    /// What all changes come to; none where there was none.
    pub fn claims(self, index: UniqueIndex) -> Option<Claims> {
        let (mut handed_on, mut taken) = (Vec::new(), Vec::new());
        for (hash, Entry { first, last_taker, .. }) in self.values {
            let Some(taker) = last_taker else { continue };
            handed_on.extend(first.map(|first| (hash, first)));
            taken.push((hash, taker));
        }
        let kept: Vec<_> = self.kept.into_iter().collect();
        (!taken.is_empty() || !kept.is_empty()).then_some(Claims { index, handed_on, taken, kept })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng};

    #[test]
    fn stored_hashes_stay_what_they_are() {
        assert_eq!(
            UniqueValue::new("email", "\"a@b\"").unwrap().hash,
            0x2a5c25883a44e2e9511aba88e1458dd0
        );
        assert_eq!(UniqueValue::new("email", "null"), None);
    }

    /// What a database makes of claims; none where a key is taken.
    fn committed(mut table: Holders, claims: Option<Claims>) -> Option<Holders> {
        let Some(claims) = claims else { return Some(table) };
        table.retain(|hash, holder| !claims.handed_on.contains(&(*hash, holder.clone())));
        for (hash, taker) in claims.taken {
            if table.insert(hash, taker).is_some() {
                return None;
            }
        }
        for (entity, kept) in claims.kept {
            table.retain(|hash, holder| *holder != entity || kept.contains(hash));
        }
        Some(table)
    }

    #[test]
    fn claims_pass_the_key_only_where_no_two_held_a_value_at_any_moment() {
        let id = |number: usize| EntityId::trusted(&number.to_string());
        let values = |hash| vec![UniqueValue { name: "n".into(), hash }];
        let table = |held: &[Option<u128>]| -> Holders {
            held.iter().enumerate().filter_map(|(at, hash)| Some(((*hash)?, id(at)))).collect()
        };
        for seed in 0..5000 {
            let mut dice = rand::rngs::StdRng::seed_from_u64(seed);
            let mut held = [Some(0), Some(1), Some(2), None];
            let (before, knows_all) = (table(&held), seed % 2 == 0);
            let mut ledger = Ledger::new(&if knows_all { before.clone() } else { Holders::new() });
            let mut was_double = false;
            for _ in 0..dice.random_range(1..8) {
                let entity = dice.random_range(0..4);
                let wanted = Some(dice.random_range(0..7)).filter(|hash| *hash < 6);
                let after = wanted.map(values).unwrap_or_default();
                let change = UniqueChange { before: held[entity].map(values), after };
                let is_taken = wanted.is_some() && held[entity] != wanted && held.contains(&wanted);
                if ledger.first_conflict([(&id(entity), &change)].into_iter()).is_some() {
                    assert!(is_taken, "seed {seed}");
                    continue;
                }
                ledger.enter(&id(entity), &change);
                (held[entity], was_double) = (wanted, was_double || is_taken);
            }
            let index = UniqueIndex { entity_type: EntityType::trusted("t"), generation: 1 };
            let expected = (!was_double).then(|| table(&held));
            assert_eq!(committed(before, ledger.claims(index)), expected, "seed {seed}");
            assert!(!(knows_all && was_double), "seed {seed}");
        }
    }
}
