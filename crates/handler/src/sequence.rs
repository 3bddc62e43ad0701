//! A sequence of transactions, and its results.

use quokka_core::transaction::{Finished, Root, Setup};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// No further transaction of a sequence starts after this time, so that other work gets its turn.
pub(crate) const TIME_SLICE: Duration = Duration::from_millis(50);

/// Transactions that run one after another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sequence {
    /// The states before the first one.
    pub setup: Setup,
    /// Their roots.
    pub roots: Vec<Root>,
    /// No further transaction starts once the results have this size.
    pub bytes_max: usize,
}

/// The results of the first transactions of a sequence.
#[derive(Debug, Default)]
pub struct Transacted {
    /// Their results. Some transactions may not have started, for lack of time or room.
    pub finished: Vec<Finished>,
    /// How many of the next ones may be too slow or may crash, and must run [`stepwise`].
    pub stuck: usize,
}
