//! Decides where the transactions of a family run: of a set of types that are written together.
//!
//! They start at the owners of their roots. If groups of several nodes conflict, on entities or on
//! event ids, a node that loses tells the others to gather the family at the owner of one shard for
//! a while. That owner renews the hint as long as its transactions would conflict if they were
//! spread. If nodes disagree about a hint, they only conflict again. TPC-C on two nodes runs about
//! twice as fast with gathering.
//!
//! When a family is gathered, new transactions wait for those that were routed before. Otherwise,
//! those on other nodes would keep losing against a busy owner.

use parking_lot::Mutex;
use quokka_core::{EntityType, ShardId};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// A score rises by this for each group with a conflict, and falls by 1 for any other. So it grows
/// if more than a tenth of them conflict.
const CONFLICT_SCORE: u32 = 9;
/// A family is gathered after this many conflicts, with a few other groups between them.
const CONFLICTS_MIN: u32 = 3;
const GATHER_SCORE: u32 = (CONFLICTS_MIN - 1) * CONFLICT_SCORE + 1;
/// How long a hint lasts. It is renewed in the second half of that time.
const DURATION: Duration = Duration::from_secs(10);
/// How long new transactions wait for those on the previous route.
const DRAIN_MAX: Duration = Duration::from_secs(1);

/// How a group has met other transactions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Contention {
    /// Another writer was faster.
    Lost,
    /// It has transactions that wrote one partition from roots in different shards. On
    /// different nodes, they would have conflicted.
    Overlap,
    /// Both, so the next groups would conflict too.
    LostWithOverlap,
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
    /// Where this node has sent its latest transaction, and those in flight on that route.
    route: (Option<ShardId>, TaskTracker),
    /// The transactions on the previous route, and until when new ones wait for them.
    draining: Option<(TaskTracker, Instant)>,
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

    fn route(&mut self) -> (Option<ShardId>, TaskTrackerToken) {
        let (shard, now) = (self.active().map(|hint| hint.shard), Instant::now());
        self.draining.take_if(|(previous, until)| previous.is_empty() || *until <= now);
        if shard != self.route.0 {
            let (_, previous) = std::mem::replace(&mut self.route, (shard, TaskTracker::new()));
            previous.close();
            self.draining = shard.map(|_| (previous, now + DRAIN_MAX));
        }
        (shard, self.route.1.token())
    }

    fn message(&self, family: &EntityType) -> Option<Gather> {
        let Hint { shard, ends } = self.active()?;
        let duration = ends.saturating_duration_since(Instant::now());
        Some(Gather { family: family.clone(), shard: shard.0, duration })
    }

    /// Counts a group with that many conflicts, and returns whether there have been too many.
    fn count(&mut self, conflicts: u32) -> bool {
        self.score = match conflicts {
            0 => self.score.saturating_sub(1),
            _ => self.score + conflicts * CONFLICT_SCORE,
        };
        let is_reached = self.score >= GATHER_SCORE;
        if is_reached {
            self.score = 0;
        }
        is_reached
    }
}

impl Gathering {
    /// Returns the shard at which a family is gathered, once a transaction may be sent there. The
    /// token must be kept until that transaction has completed.
    pub(crate) async fn route(&self, family: EntityType) -> (Option<ShardId>, TaskTrackerToken) {
        let (route, draining) = {
            let mut families = self.families.lock();
            let family = families.entry(family).or_default();
            (family.route(), family.draining.clone())
        };
        if let Some((previous, until)) = draining {
            let _ = timeout_at(until, previous.wait()).await;
        }
        route
    }

    /// Records a group. `busiest` finds the shard of the entity that it writes most often.
    pub(crate) fn note(
        &self,
        family: EntityType,
        contention: Contention,
        busiest: impl FnOnce() -> ShardId,
    ) {
        let (mut families, now) = (self.families.lock(), Instant::now());
        let family = families.entry(family).or_default();
        let active = family.active();
        let conflicts = match contention {
            Contention::LostWithOverlap => CONFLICTS_MIN,
            Contention::Lost => 1,
            Contention::Overlap => u32::from(active.is_some()),
            Contention::None => 0,
        };
        if !family.count(conflicts) {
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
    use quokka_platform::task;
    use tokio::time::advance;

    fn shop() -> EntityType {
        EntityType::trusted("shop")
    }

    async fn shard_of(node: &Gathering, family: EntityType) -> Option<ShardId> {
        node.route(family).await.0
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
        assert_eq!(shard_of(&node, shop()).await, None);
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
        assert_eq!(shard_of(&node, EntityType::trusted("other")).await, None);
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
            for node in [&owner, &other] {
                assert_eq!(shard_of(node, shop()).await, shard.map(ShardId));
            }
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
            for node in &nodes {
                assert_eq!(shard_of(node, shop()).await, Some(ShardId(4)));
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn gathered_transactions_wait_briefly_for_those_on_the_previous_route() {
        for (takes, waited) in [(DRAIN_MAX / 4, DRAIN_MAX / 4), (DRAIN_MAX * 4, DRAIN_MAX)] {
            let (node, began) = (Gathering::default(), Instant::now());
            let (_, earlier) = node.route(shop()).await;
            task::run(tokio::time::sleep(takes).map(|()| drop(earlier)));
            append(&node, 1, Contention::LostWithOverlap, 7);
            assert_eq!(shard_of(&node, EntityType::trusted("other")).await, None);
            assert_eq!(began.elapsed(), Duration::ZERO);
            let (first, _) = tokio::join!(node.route(shop()), node.route(shop()));
            assert_eq!(shard_of(&node, shop()).await, Some(ShardId(7)));
            assert_eq!((first.0, began.elapsed()), (Some(ShardId(7)), waited));
            // The end of a hint delays nothing.
            advance(DURATION).await;
            assert_eq!(shard_of(&node, shop()).now_or_never(), Some(None));
        }
    }
}
