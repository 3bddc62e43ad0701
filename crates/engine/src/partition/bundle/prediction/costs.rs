//! What the transactions of each command have cost recently. One command gets only a share of a
//! group, so that a backlog of large or slow transactions does not delay all others.
//!
//! Running large transactions alone instead would lose the batching on a hot entity.

use crate::partition::bundle::request::RootCommand;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;

/// The share of one command in a group: the time of its handlers, and the size of its states.
const SHARE_TIME: Duration = Duration::from_millis(100);
const SHARE_BYTES: usize = 4 << 20;

/// The total cost of some transactions of one command.
#[derive(Default, Clone, Copy)]
pub(crate) struct Cost {
    pub(crate) transactions: u32,
    pub(crate) time: Duration,
    /// An entity that several of them use counts once.
    pub(crate) bytes: usize,
}

/// How many transactions of each command fill its share.
#[derive(Default)]
pub(crate) struct Costs(Mutex<HashMap<RootCommand, usize>>);

impl Costs {
    pub(crate) fn note(&self, command: RootCommand, Cost { transactions, time, bytes }: Cost) {
        let shares = time.div_duration_f64(SHARE_TIME).max(bytes as f64 / SHARE_BYTES as f64);
        // Rounding up lets a share grow again if its transactions use the same large entity.
        self.0.lock().insert(command, (f64::from(transactions) / shares).ceil() as usize);
    }

    /// How many transactions of a command a group may have.
    pub(crate) fn share(&self, command: &RootCommand) -> usize {
        self.0.lock().get(command).map_or(usize::MAX, |count| *count.max(&1))
    }

    /// How many transactions of a command take about this time.
    pub(crate) fn within(&self, command: &RootCommand, time: Duration) -> usize {
        (self.share(command) as f64 * time.div_duration_f64(SHARE_TIME)).ceil() as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quokka_core::{CommandName, EntityType};

    #[test]
    fn a_share_is_limited_by_time_and_by_size() {
        let costs = Costs::default();
        let command = (EntityType::trusted("report"), CommandName::trusted("make"));
        assert_eq!(costs.share(&command), usize::MAX);
        for (transactions, milliseconds, megabytes, share) in
            [(10, 25, 0, 40), (10, 25, 8, 5), (1, 900, 0, 1), (1, 1, 3, 2), (1, 0, 0, usize::MAX)]
        {
            let time = Duration::from_millis(milliseconds);
            costs.note(command.clone(), Cost { transactions, time, bytes: megabytes << 20 });
            assert_eq!(costs.share(&command), share);
        }
    }
}
