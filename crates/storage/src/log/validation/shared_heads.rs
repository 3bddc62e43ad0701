//! Concurrent reads of the heads of one type share a statement, which is sent after each of them
//! began.

use parking_lot::Mutex;
use quokka_core::ShardId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::timeout;

/// How long a read waits for the statements of others.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// The id of the last event of some partitions.
type Heads = BTreeMap<ShardId, u64>;

#[derive(Default)]
pub(crate) struct SharedHeads {
    /// The number of statements that were sent, and the shards that the next one reads.
    next: Mutex<(u64, BTreeSet<ShardId>)>,
    /// The number and the result of the last statement. Locked while one is in flight.
    last: tokio::sync::Mutex<(u64, Heads)>,
}

impl SharedHeads {
    /// Returns the head of each shard, or `None` where it could not be read in time.
    pub(crate) async fn read<F: Future<Output = Heads>>(
        &self,
        shards: &[ShardId],
        read: impl FnOnce(BTreeSet<ShardId>) -> F,
    ) -> Vec<Option<u64>> {
        let sent_before = {
            let mut next = self.next.lock();
            next.1.extend(shards);
            next.0
        };
        let Ok(mut last) = timeout(WAIT_MAX, self.last.lock()).await else {
            return vec![None; shards.len()];
        };
        if last.0 <= sent_before {
            let (number, mut wanted) = {
                let mut next = self.next.lock();
                next.0 += 1;
                (next.0, std::mem::take(&mut next.1))
            };
            // A read that was cancelled may have taken these.
            wanted.extend(shards);
            *last = (number, read(wanted).await);
        }
        shards.iter().map(|shard| last.1.get(shard).copied()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use std::cell::Cell;
    use tokio::time::sleep;

    /// Each head is the number of the statement that read it.
    #[tokio::test(start_paused = true)]
    async fn reads_share_statements_that_were_sent_after_they_began() {
        let (shared, sent) = (SharedHeads::default(), &Cell::new(0));
        let statement = |shards: BTreeSet<ShardId>| async move {
            let number = sent.replace(sent.get() + 1) + 1;
            sleep(Duration::from_millis(10)).await;
            Heads::from_iter(shards.into_iter().map(|shard| (shard, number)))
        };
        let read_at = async |step: u16| {
            sleep(Duration::from_millis(step.into())).await;
            let before = sent.get();
            let heads = shared.read(&[ShardId(step), ShardId(0)], statement).await;
            assert!(heads.iter().all(|head| *head > Some(before)), "{step}: {heads:?}");
        };
        join_all((0..50).map(read_at)).await;
        assert!(sent.get() <= 7, "{} statements", sent.get());
    }
}
