//! Decides where the transactions of a family run: of a set of types that are written together.
//!
//! They start at the owners of their roots. If groups of several nodes conflict, on entities or on
//! event ids, a node that loses tells the others to gather the family at the owner of one shard for
//! a while. That owner renews the hint as long as its transactions would conflict if they were
//! spread. If nodes disagree about a hint, they only conflict again.

use parking_lot::Mutex;
use quokka_core::{EntityType, ShardId};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A score rises by this for each append with a conflict, and falls by 1 for any other. So it grows
/// if more than a tenth of them conflict.
const CONFLICT_SCORE: u32 = 9;
/// The score at which a family is gathered: that of three conflicts with a few appends between.
const GATHER_SCORE: u32 = 2 * CONFLICT_SCORE + 1;
/// How long a hint lasts. It is renewed in the second half of that time.
const DURATION: Duration = Duration::from_secs(10);

/// How an append has met other transactions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Contention {
    /// Another writer was faster.
    Lost,
    /// It has committed transactions that wrote one partition from roots in different shards. On
    /// different nodes, they would have conflicted.
    Overlap,
    None,
}

/// Tells a node to send the transactions of a family to the owner of a shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gather {
    family: EntityType,
    shard: u16,
    duration: Duration,
}

#[derive(Default)]
pub(crate) struct Gathering {
    families: Mutex<HashMap<EntityType, Family>>,
    has_unsent: Notify,
}

#[derive(Default)]
struct Family {
    score: u32,
    hint: Option<Hint>,
    /// Whether the other nodes must be told.
    is_unsent: bool,
}

#[derive(Clone, Copy)]
struct Hint {
    shard: ShardId,
    ends: Instant,
}

impl Family {
    fn active(&self) -> Option<Hint> {
        self.hint.filter(|hint| Instant::now() < hint.ends)
    }

    fn message(&self, family: &EntityType) -> Option<Gather> {
        let Hint { shard, ends } = self.active()?;
        let duration = ends.saturating_duration_since(Instant::now());
        Some(Gather { family: family.clone(), shard: shard.0, duration })
    }

    /// Counts an append, and returns whether too many have had conflicts.
    fn count(&mut self, is_conflict: bool) -> bool {
        self.score =
            if is_conflict { self.score + CONFLICT_SCORE } else { self.score.saturating_sub(1) };
        let is_reached = self.score >= GATHER_SCORE;
        if is_reached {
            self.score = 0;
        }
        is_reached
    }
}

impl Gathering {
    /// The shard at which a family is gathered.
    pub(crate) fn shard_of(&self, family: &EntityType) -> Option<ShardId> {
        Some(self.families.lock().get(family)?.active()?.shard)
    }

    /// Records an append. `busiest` finds the shard of the entity that it writes most often.
    pub(super) fn note(
        &self,
        family: EntityType,
        contention: Contention,
        busiest: impl FnOnce() -> ShardId,
    ) {
        let (mut families, now) = (self.families.lock(), Instant::now());
        let family = families.entry(family).or_default();
        let active = family.active();
        let is_conflict = match contention {
            Contention::Lost => true,
            Contention::Overlap => active.is_some(),
            Contention::None => false,
        };
        if !family.count(is_conflict) {
            return;
        }
        let shard = match (active, contention) {
            (None, _) => busiest(),
            (Some(hint), Contention::Overlap) if hint.ends > now + DURATION / 2 => return,
            // After a loss, the hint is repeated early, because a node may have missed it.
            (Some(hint), _) => hint.shard,
        };
        family.hint = Some(Hint { shard, ends: now + DURATION });
        family.is_unsent = true;
        self.has_unsent.notify_one();
    }

    /// Takes the hint of another node, and returns the one that is active now. Of two hints, that
    /// with the lower shard wins, and then the longer one.
    pub(crate) fn receive(
        &self,
        Gather { family: name, shard, duration }: Gather,
    ) -> Option<Gather> {
        let mut families = self.families.lock();
        let family = families.entry(name.clone()).or_default();
        let hint = Hint { shard: ShardId(shard), ends: Instant::now() + duration.min(DURATION) };
        let rank = |hint: Hint| (Reverse(hint.shard.0), hint.ends);
        family.hint = family.active().into_iter().chain([hint]).max_by_key(|hint| rank(*hint));
        family.message(&name)
    }

    /// Waits for hints that the other nodes must get. Supports one caller.
    pub(crate) async fn unsent(&self) -> Vec<Gather> {
        self.has_unsent.notified().await;
        let mut families = self.families.lock();
        let take = |(name, family): (&EntityType, &mut Family)| {
            std::mem::take(&mut family.is_unsent).then(|| family.message(name))?
        };
        families.iter_mut().filter_map(take).collect()
    }
}

impl Gather {
    /// Whether it names one of this many shards.
    pub(crate) fn fits(&self, shards: u16) -> bool {
        self.shard < shards
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use tokio::time::advance;

    fn shop() -> EntityType {
        EntityType::trusted("shop")
    }

    fn append(node: &Gathering, count: u32, contention: Contention, shard: u16) {
        (0..count).for_each(|_| node.note(shop(), contention, || ShardId(shard)));
    }

    #[tokio::test(start_paused = true)]
    async fn rare_conflicts_leave_a_family_spread() {
        let node = Gathering::default();
        for _ in 0..100 {
            append(&node, 2, Contention::Lost, 1);
            append(&node, 10, Contention::Overlap, 1);
            append(&node, 10, Contention::None, 1);
        }
        assert_eq!(node.shard_of(&shop()), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_family_is_gathered_however_slow_its_appends_are() {
        let node = Gathering::default();
        for _ in 0..3 {
            advance(DURATION).await;
            append(&node, 2, Contention::None, 7);
            append(&node, 1, Contention::Lost, 7);
        }
        let hint = Gather { family: shop(), shard: 7, duration: DURATION };
        assert_eq!(node.unsent().await, std::slice::from_ref(&hint));
        assert_eq!(node.shard_of(&EntityType::trusted("other")), None);
        // Further losses repeat the hint, and do not move it.
        append(&node, 3, Contention::Lost, 2);
        assert_eq!(node.unsent().await, [hint]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_family_stays_gathered_only_while_its_transactions_overlap() {
        let (owner, other) = (Gathering::default(), Gathering::default());
        append(&owner, 3, Contention::Lost, 7);
        let mut messages = 0;
        for (contention, shard) in [(Contention::Overlap, Some(7)), (Contention::None, None)] {
            for _ in 0..60 {
                for hint in owner.unsent().now_or_never().into_iter().flatten() {
                    messages += 1;
                    other.receive(hint);
                }
                advance(Duration::from_secs(1)).await;
                append(&owner, 30, contention, 2);
            }
            let shards = [&owner, &other].map(|node| node.shard_of(&shop()));
            assert_eq!(shards, [shard.map(ShardId); 2]);
        }
        assert_eq!(messages, 13);
    }

    #[tokio::test(start_paused = true)]
    async fn nodes_agree_whichever_hint_arrives() {
        for sender in [0, 1] {
            let nodes = [Gathering::default(), Gathering::default()];
            append(&nodes[0], 3, Contention::Lost, 9);
            append(&nodes[1], 3, Contention::Lost, 4);
            let hint = nodes[sender].unsent().await.remove(0);
            nodes[sender].receive(nodes[1 - sender].receive(hint).unwrap());
            assert_eq!(nodes.map(|node| node.shard_of(&shop())), [Some(ShardId(4)); 2]);
        }
    }
}
