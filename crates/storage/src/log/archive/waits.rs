//! How long writers have waited for retention to forget entities.

use super::list::File;
use parking_lot::Mutex;
use quokka_core::Partition;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// For each partition, the last event of the entry that writers wait for, and since when. If each
/// had its own limit, an abandoned entry would delay every batch of the partition.
#[derive(Default)]
pub(in crate::log) struct Waits(Mutex<HashMap<Partition, (u64, Instant)>>);

impl Waits {
    /// The time since the first call for this entry.
    pub(in crate::log) fn elapsed(&self, entry: &File, now: Instant) -> Duration {
        let mut waits = self.0.lock();
        let (last, since) = waits.entry(entry.partition.clone()).or_insert((entry.last, now));
        if *last != entry.last {
            (*last, *since) = (entry.last, now);
        }
        now.duration_since(*since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::archive::list::Stage;
    use quokka_core::{EntityType, ShardId};

    #[test]
    fn writers_wait_once_for_each_entry() {
        let (waits, began) = (Waits::default(), Instant::now());
        let elapsed = |(shard, last, seconds)| {
            let partition =
                Partition { entity_type: EntityType::trusted("user"), shard: ShardId(shard) };
            let entry = File::without_contents(&partition, (1, last), Stage::Forgetting);
            waits.elapsed(&entry, began + Duration::from_secs(seconds)).as_secs()
        };
        let reads = [(0, 6, 0), (0, 6, 2), (0, 6, 3), (1, 6, 4), (0, 6, 5), (0, 9, 6)];
        assert_eq!(reads.map(elapsed), [0, 2, 3, 0, 5, 0]);
    }
}
