//! Detects that the database or this node is short of CPU time. Concurrent statements then only
//! slow each other down, and fewer, larger ones do the same work for less.
//!
//! The signal is the latency of validations, compared with the lowest one seen. They write nothing
//! and read recently used pages, so neither a slow disk nor a long distance inflates that ratio.
//!
//! While CPU time is short, the small reads of a table wait for each other, as do its appends.

use super::Pool;
use parking_lot::Mutex;
use quokka_core::EntityType;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Statements wait for CPU time if they usually take twice the lowest latency, and at least this
/// much longer. Less comes from waking threads, even on an idle machine.
const DELAY_MIN: Duration = Duration::from_micros(500);
/// This many rows cost as much as their statement.
const STATEMENT_ROWS: u32 = 16;
/// How long the usual latency counts without a new sample.
const USUAL_FOR: Duration = Duration::from_secs(1);
/// How long the lowest latency counts, because the database may move.
const LOWEST_FOR: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Congestion {
    latency: Mutex<Option<Latency>>,
    read_turns: Mutex<HashMap<EntityType, Arc<Semaphore>>>,
}

struct Latency {
    lowest: Duration,
    lowest_at: Instant,
    /// The moving average, without the share of the rows.
    usual: Duration,
    usual_at: Instant,
}

impl Latency {
    fn limit(&self) -> Duration {
        self.lowest + self.lowest.max(DELAY_MIN)
    }
}

impl Congestion {
    fn note(&self, took: Duration, rows: usize) {
        let (mut latency, now) = (self.latency.lock(), Instant::now());
        let first = Latency { lowest: took, lowest_at: now, usual: took, usual_at: now };
        let latency = latency.get_or_insert(first);
        if took <= latency.lowest || now - latency.lowest_at > LOWEST_FOR {
            (latency.lowest, latency.lowest_at) = (took, now);
        }
        let fixed = took * STATEMENT_ROWS / STATEMENT_ROWS.saturating_add(rows as u32);
        // Capped, so that one stall changes nothing.
        let sample = fixed.min(latency.limit() * 2);
        (latency.usual, latency.usual_at) = ((latency.usual * 7 + sample) / 8, now);
    }

    fn is_present(&self) -> bool {
        let is_high = |it: &Latency| it.usual > it.limit();
        self.latency
            .lock()
            .as_ref()
            .is_some_and(|it| is_high(it) && it.usual_at.elapsed() < USUAL_FOR)
    }
}

impl Pool {
    /// Records how long the validation of this many entities took.
    pub(in crate::store::mysql) fn note_validation(&self, took: Duration, entities: usize) {
        self.0.congestion.note(took, entities);
    }

    /// Whether statements are waiting for CPU time.
    pub(in crate::store::mysql) fn is_congested(&self) -> bool {
        self.0.congestion.is_present()
    }

    /// See [`crate::store::EventStore::sole_read_turn`].
    pub(in crate::store::mysql) fn sole_read_turn(
        &self,
        entity_type: &EntityType,
    ) -> Option<Arc<Semaphore>> {
        self.is_congested().then(|| {
            let (mut turns, new) =
                (self.0.congestion.read_turns.lock(), || Semaphore::new(1).into());
            turns.entry(entity_type.clone()).or_insert_with(new).clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_lasting_delays_count_and_neither_distance_nor_size() {
        for lowest in [200, 5000].map(Duration::from_micros) {
            let congestion = Congestion::default();
            let after = |count: usize, factor: u32, rows: usize| {
                (0..count).for_each(|_| congestion.note(lowest * factor, rows));
                congestion.is_present()
            };
            assert!(!after(20, 1, 1) && !after(1, 1000, 1) && !after(20, 10, 160));
            assert!(after(20, 5, 4) && !after(20, 1, 1) && after(20, 5, 4));
            tokio::time::advance(USUAL_FOR).await;
            assert!(!congestion.is_present());
            // The database has moved.
            tokio::time::advance(LOWEST_FOR).await;
            assert!(!after(20, 5, 4));
        }
    }
}
