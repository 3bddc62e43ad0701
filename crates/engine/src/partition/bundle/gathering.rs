//! Decides where the transactions of a family run: of a set of types that are written together.
//!
//! They start at the owners of their roots. If groups of several nodes conflict, on entities or on
//! event ids, a node that loses tells the others to gather the family at the owner of one shard for
//! a while. This is a hint: if nodes disagree, they only conflict again.

use parking_lot::Mutex;
use quokka_core::{EntityType, ShardId};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A family is gathered if it loses this many appends within [`WINDOW`], and more than one in
/// [`LOST_PART`].
const LOST_MIN: u32 = 3;
const LOST_PART: u32 = 10;
const WINDOW: Duration = Duration::from_secs(1);
/// How long it stays gathered. That doubles if the conflicts return within the same time.
const DURATION_MIN: Duration = Duration::from_secs(10);
const DURATION_MAX: Duration = Duration::from_secs(300);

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
    window: Option<Window>,
    /// The current or the last hint.
    hint: Option<Hint>,
    /// Whether the other nodes must be told.
    is_unsent: bool,
}

struct Window {
    began: Instant,
    appends: u32,
    lost: u32,
}

#[derive(Clone, Copy)]
struct Hint {
    shard: ShardId,
    ends: Instant,
    duration: Duration,
}

impl Family {
    fn active(&self) -> Option<Hint> {
        self.hint.filter(|hint| Instant::now() < hint.ends)
    }

    fn message(&self, family: &EntityType) -> Option<Gather> {
        let Hint { shard, ends, .. } = self.active()?;
        let duration = ends.saturating_duration_since(Instant::now());
        Some(Gather { family: family.clone(), shard: shard.0, duration })
    }

    /// Counts an append, and returns whether too many were lost.
    fn count(&mut self, is_lost: bool) -> bool {
        self.window.take_if(|window| window.began.elapsed() >= WINDOW);
        let window =
            self.window.get_or_insert(Window { began: Instant::now(), appends: 0, lost: 0 });
        window.appends += 1;
        window.lost += u32::from(is_lost);
        let is_bad = |it: &mut Window| it.lost >= LOST_MIN && it.lost * LOST_PART > it.appends;
        self.window.take_if(is_bad).is_some()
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
        is_lost: bool,
        busiest: impl FnOnce() -> ShardId,
    ) {
        let (mut families, now) = (self.families.lock(), Instant::now());
        let family = families.entry(family).or_default();
        if !family.count(is_lost) {
            return;
        }
        // An active hint is repeated, because a node may have missed it.
        if family.active().is_none() {
            let recent = family.hint.filter(|last| now < last.ends + last.duration);
            let duration = recent.map_or(DURATION_MIN, |last| 2 * last.duration);
            let duration = duration.clamp(DURATION_MIN, DURATION_MAX);
            family.hint = Some(Hint { shard: busiest(), ends: now + duration, duration });
        }
        family.is_unsent = true;
        self.has_unsent.notify_one();
    }

    /// Takes the hint of another node, and returns the one that is active now. Of two hints, that
    /// with the lower shard wins.
    pub(crate) fn receive(
        &self,
        Gather { family: name, shard, duration }: Gather,
    ) -> Option<Gather> {
        let mut families = self.families.lock();
        let family = families.entry(name.clone()).or_default();
        if family.active().is_none_or(|own| shard < own.shard.0) {
            let duration = duration.min(DURATION_MAX);
            family.hint =
                Some(Hint { shard: ShardId(shard), ends: Instant::now() + duration, duration });
        }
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
    use tokio::time::advance;

    fn shop() -> EntityType {
        EntityType::trusted("shop")
    }

    fn append(node: &Gathering, count: u32, is_lost: bool, shard: u16) {
        (0..count).for_each(|_| node.note(shop(), is_lost, || ShardId(shard)));
    }

    #[tokio::test(start_paused = true)]
    async fn rare_conflicts_leave_a_family_spread() {
        let node = Gathering::default();
        for (won, lost) in [(0, 2), (0, 2), (90, 10)] {
            append(&node, won, false, 1);
            append(&node, lost, true, 1);
            assert_eq!(node.shard_of(&shop()), None);
            advance(WINDOW).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_hint_lasts_longer_while_conflicts_return() {
        let node = Gathering::default();
        let rounds = [(10, 0), (20, 0), (40, 39), (80, 0), (160, 0), (300, 0), (300, 300), (10, 0)];
        for (seconds, pause) in rounds {
            append(&node, 3, true, 7);
            // Further conflicts neither move nor extend it.
            append(&node, 3, true, 2);
            let duration = Duration::from_secs(seconds);
            assert_eq!(node.unsent().await, [Gather { family: shop(), shard: 7, duration }]);
            assert_eq!(node.shard_of(&EntityType::trusted("other")), None);
            advance(duration).await;
            assert_eq!(node.shard_of(&shop()), None);
            advance(Duration::from_secs(pause)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn nodes_agree_whichever_hint_arrives() {
        for sender in [0, 1] {
            let nodes = [Gathering::default(), Gathering::default()];
            append(&nodes[0], 3, true, 9);
            append(&nodes[1], 3, true, 4);
            let hint = nodes[sender].unsent().await.remove(0);
            nodes[sender].receive(nodes[1 - sender].receive(hint).unwrap());
            assert_eq!(nodes.map(|node| node.shard_of(&shop())), [Some(ShardId(4)); 2]);
        }
    }
}
