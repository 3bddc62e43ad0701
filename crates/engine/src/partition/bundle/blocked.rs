//! Partitions that are blocked by a row lock of another program or by a slow batch.
//!
//! A bundle that needs one would delay the rest of its group, so it runs alone. Only one bundle at
//! a time probes whether the partition is free again.

use parking_lot::Mutex;
use quokka_core::Partition;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long nobody tries.
const HELD_FOR: Duration = Duration::from_secs(2);

/// The partitions, and when the next one may try.
#[derive(Default)]
pub(super) struct BlockedPartitions(Mutex<HashMap<Partition, Instant>>);

/// Whether a bundle may be tried.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Leave {
    /// Nothing that it needs is held up.
    Free,
    /// It is the one that tries.
    Probe,
    /// Not before this time.
    Wait(Instant),
}

impl BlockedPartitions {
    /// Notes that partitions are held up.
    pub fn hold(&self, partitions: impl IntoIterator<Item = Partition>) {
        let until = Instant::now() + HELD_FOR;
        self.0.lock().extend(partitions.into_iter().map(|partition| (partition, until)));
    }

    /// Notes that something was committed there.
    pub fn release<'p>(&self, partitions: impl IntoIterator<Item = &'p Partition>) {
        let mut held = self.0.lock();
        if !held.is_empty() {
            for partition in partitions {
                held.remove(partition);
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    pub fn holds(&self, partition: &Partition) -> bool {
        self.0.lock().contains_key(partition)
    }

    /// Whether a bundle that needs these partitions may be tried now.
    pub fn leave(&self, partitions: &[Partition]) -> Leave {
        let (mut held, now) = (self.0.lock(), Instant::now());
        match partitions.iter().filter_map(|partition| held.get(partition).copied()).max() {
            None => Leave::Free,
            Some(until) if until > now => Leave::Wait(until),
            Some(_) => {
                for partition in partitions {
                    held.entry(partition.clone()).and_modify(|until| *until = now + HELD_FOR);
                }
                Leave::Probe
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quokka_storage::store::conformance::partition;

    #[tokio::test(start_paused = true)]
    async fn one_tries_for_all() {
        let held = BlockedPartitions::default();
        let (one, other) = ([partition(1), partition(2)], [partition(3)]);
        held.hold([partition(1)]);
        assert!(matches!(held.leave(&one), Leave::Wait(_)));
        assert_eq!(held.leave(&other), Leave::Free);
        tokio::time::advance(HELD_FOR).await;
        assert_eq!(held.leave(&one), Leave::Probe);
        assert!(matches!(held.leave(&one), Leave::Wait(_)));
        held.release(&one);
        assert_eq!(held.leave(&one), Leave::Free);
    }
}
