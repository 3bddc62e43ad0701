//! Shard maps: which node owns which shard, and how shards are assigned.
//!
//! A map affects only performance. A node with an outdated map, or none, is still correct, because
//! the database's unique keys resolve conflicts.

use super::ids::NodeId;
use super::shard::{ShardCount, ShardId};
use crate::CollectTree;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Orders the maps of a cluster. Each new map has a larger epoch, even across leaders.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Epoch(pub u64);

impl Epoch {
    /// The next one.
    #[must_use]
    pub fn next(self) -> Epoch {
        Epoch(self.0.saturating_add(1))
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// How far an epoch may be ahead of the newest known one. A leader would need decades to create
/// that many maps, and a larger jump would only exhaust the range of epochs.
const EPOCHS_AHEAD_MAX: u64 = 1 << 32;

/// Orders leaders: each new one has a larger number.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Term(pub u64);

/// A node and its URL.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Member {
    /// Its name.
    pub id: NodeId,
    /// `http://host:port`
    pub url: String,
}

/// The assignment of shards to nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardMap {
    /// The sequence number of the map.
    pub epoch: Epoch,
    /// The term of the leader that created it. It orders two maps of the same epoch, which can
    /// occur when a paused leader resumes.
    pub term: Term,
    /// The nodes that own shards, by id.
    pub members: Vec<Member>,
    /// For each shard, the index of its owner in `members`. Every node handles an unowned shard
    /// itself.
    pub owners: Vec<Option<u16>>,
}

impl ShardMap {
    /// A map without owners, older than every other map.
    pub fn unowned(shards: ShardCount) -> ShardMap {
        ShardMap {
            epoch: Epoch::default(),
            term: Term::default(),
            members: Vec::new(),
            owners: vec![None; usize::from(shards.get())],
        }
    }

    /// Assigns the shards to these nodes, with the fewest moves from `before`.
    pub fn dealt(
        before: &ShardMap,
        members: &BTreeMap<NodeId, String>,
        epoch: Epoch,
        term: Term,
    ) -> ShardMap {
        let owners: Vec<Option<NodeId>> = (0..before.owners.len())
            .map(|shard| before.owner(ShardId(shard as u16)).map(|owner| owner.id.clone()))
            .collect();
        let dealt = assign(&owners, &members.keys().cloned().collect_tree());
        let ids: Vec<&NodeId> = members.keys().collect();
        let index =
            |id: &NodeId| ids.binary_search(&id).ok().and_then(|index| u16::try_from(index).ok());
        let owners = dealt.iter().map(|owner| owner.as_ref().and_then(index)).collect();
        let members =
            members.iter().map(|(id, url)| Member { id: id.clone(), url: url.clone() }).collect();
        ShardMap { epoch, term, members, owners }
    }

    /// The owner of a shard.
    pub fn owner(&self, shard: ShardId) -> Option<&Member> {
        let index = (*self.owners.get(usize::from(shard.0))?)?;
        self.members.get(usize::from(index))
    }

    /// How many shards a node owns.
    pub fn owned_by(&self, id: &NodeId) -> usize {
        (0..self.owners.len())
            .filter(|shard| self.owner(ShardId(*shard as u16)).is_some_and(|owner| owner.id == *id))
            .count()
    }

    /// Whether this map supersedes the other one.
    pub fn is_newer_than(&self, other: &ShardMap) -> bool {
        (self.epoch, self.term) > (other.epoch, other.term)
    }

    /// Whether the epoch is plausible for a successor of `known`, however old that is.
    pub fn can_follow(&self, known: &ShardMap) -> bool {
        self.epoch.0 <= known.epoch.0.saturating_add(EPOCHS_AHEAD_MAX)
    }
}

/// Assigns shards to nodes deterministically. No two nodes differ by more than one shard, and as
/// few shards as possible move. Without nodes, all shards are unowned.
fn assign(before: &[Option<NodeId>], nodes: &BTreeSet<NodeId>) -> Vec<Option<NodeId>> {
    if nodes.is_empty() {
        return vec![None; before.len()];
    }
    let held = |node: &NodeId| before.iter().flatten().filter(|owner| *owner == node).count();
    // The nodes that already have the most shards may keep an extra one.
    let (share, extra) = (before.len() / nodes.len(), before.len() % nodes.len());
    let mut by_held = Vec::from_iter(nodes.iter().map(|node| (node, held(node))));
    by_held.sort_by(|one, other| other.1.cmp(&one.1).then(one.0.cmp(other.0)));
    let mut left: BTreeMap<&NodeId, usize> = by_held
        .iter()
        .enumerate()
        .map(|(index, (node, _))| (*node, share + usize::from(index < extra)))
        .collect_tree();
    let mut dealt = vec![None; before.len()];
    for (owner, dealt) in before.iter().zip(&mut dealt) {
        if let Some(owner) = owner
            && let Some(left) = left.get_mut(owner).filter(|left| **left > 0)
        {
            *left -= 1;
            *dealt = Some(owner.clone());
        }
    }
    // Round-robin, so that adjacent shards go to different nodes.
    let rounds = left.values().copied().max().unwrap_or(0);
    let mut takers = (0..rounds).flat_map(|round| {
        left.iter().filter(move |(_, left)| **left > round).map(|(node, _)| *node)
    });
    for dealt in dealt.iter_mut().filter(|dealt| dealt.is_none()) {
        *dealt = takers.next().cloned();
    }
    dealt
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn node(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    /// Owners and nodes are letters; `-` is an unowned shard.
    fn check(before: &str, nodes: &str, after: &str) {
        let owners: Vec<Option<NodeId>> =
            before.chars().map(|owner| (owner != '-').then(|| node(&owner.to_string()))).collect();
        let nodes = nodes.chars().map(|name| node(&name.to_string())).collect();
        let dealt: String = assign(&owners, &nodes)
            .iter()
            .map(|owner| owner.as_ref().map_or("-", |owner| owner.as_str()))
            .collect();
        assert_eq!(dealt, after, "{before} to {nodes:?}");
    }

    #[test]
    fn shards_are_assigned_evenly_with_the_fewest_moves() {
        check("------", "", "------");
        check("------", "a", "aaaaaa");
        check("------", "abc", "abcabc");
        check("-------", "abc", "abcabca");
        // A node joins: it gets its share, and nothing else moves.
        check("aaaaaa", "ab", "aaabbb");
        check("abcabc", "abcd", "abcabd");
        // A node leaves: only its shards move.
        check("abcabc", "ac", "aacacc");
        check("abcabc", "b", "bbbbbb");
        // The node with the larger share keeps it.
        check("bbbaa", "ab", "bbbaa");
        check("aabbb", "ab", "aabbb");
        // Already even: nothing moves.
        check("cabbca", "abc", "cabbca");
        check("abx", "ab", "aba");
        // More nodes than shards.
        check("--", "abc", "ab");
    }

    fn counts(owners: &[Option<NodeId>], nodes: &BTreeSet<NodeId>) -> Vec<usize> {
        nodes
            .iter()
            .map(|node| owners.iter().filter(|owner| owner.as_ref() == Some(node)).count())
            .collect()
    }

    proptest! {
        #[test]
        fn every_assignment_is_even_and_minimal(before in prop::collection::vec(prop::option::of("[a-g]"), 1..70), nodes in prop::collection::btree_set("[a-g]", 1..7)) {
            let before: Vec<Option<NodeId>> = before.iter().map(|owner| owner.as_deref().map(node)).collect();
            let nodes: BTreeSet<NodeId> = nodes.iter().map(|name| node(name)).collect();
            let after = assign(&before, &nodes);
            let counts_after = counts(&after, &nodes);
            prop_assert_eq!(counts_after.iter().sum::<usize>(), before.len(), "every shard has an owner");
            prop_assert!(counts_after.iter().max().unwrap() - counts_after.iter().min().unwrap() <= 1);
            prop_assert_eq!(&assign(&before, &nodes), &after);
            // No node can keep more than the larger share, and only `extra` nodes may have that.
            let (share, extra) = (before.len() / nodes.len(), before.len() % nodes.len());
            let held = counts(&before, &nodes);
            let larger = held.iter().filter(|held| **held > share).count().min(extra);
            let can_stay = held.iter().map(|held| (*held).min(share)).sum::<usize>() + larger;
            let stayed = before.iter().zip(&after).filter(|(before, after)| before.is_some() && before == after).count();
            prop_assert_eq!(stayed, can_stay);
        }
    }

    #[test]
    fn maps_name_owners_and_are_ordered_by_epoch_then_term() {
        let shards = ShardCount::new(5).unwrap();
        let nodes = [("a", "http://a"), ("b", "http://b")]
            .map(|(id, url)| (node(id), url.to_owned()))
            .into();
        let first = ShardMap::dealt(&ShardMap::unowned(shards), &nodes, Epoch(1), Term(4));
        assert_eq!(
            first.owner(ShardId(1)),
            Some(&Member { id: node("b"), url: "http://b".into() })
        );
        assert_eq!(
            (first.owner(ShardId(5)), first.owned_by(&node("a")), first.owned_by(&node("c"))),
            (None, 3, 0)
        );
        assert!(first.is_newer_than(&ShardMap::unowned(shards)));
        assert!(!first.is_newer_than(&first));
        let later = ShardMap { term: Term(5), ..first.clone() };
        assert!(later.is_newer_than(&first) && !first.is_newer_than(&later));
        assert!(ShardMap { epoch: Epoch(2), term: Term(1), ..first }.is_newer_than(&later));
    }
}
