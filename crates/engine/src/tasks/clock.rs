//! Advances the clock of a test server, and runs the tasks that fall due.

use super::runner::Tasks;
use quokka_platform::clock;
use quokka_storage::store::StoreError;
use quokka_storage::store::tasks::{self, Due, TIMERS};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;

/// The maximum number of stops in one advance. Repeating timers run late for the rest of it.
const STOPS_MAX: usize = 1000;
const PAUSE: Duration = Duration::from_millis(2);

impl Tasks {
    /// Advances the clock by `by` microseconds, stopping at each due task until it has run.
    pub async fn advance_clock(&self, mut by: i64) -> Result<(), StoreError> {
        for _ in 0..STOPS_MAX {
            let next = self.run_due().await?.map(|due| (due * 1000 - clock::now_micros()).max(0));
            let Some(step) = next.filter(|step| *step <= by && by > 0) else { break };
            clock::advance(step);
            by -= step;
        }
        clock::advance(by);
        self.run_due().await.map(drop)
    }

    /// Waits until no task is due or in flight. Returns when the next one is due.
    async fn run_due(&self) -> Result<Option<i64>, StoreError> {
        while self.has_tables() {
            let ended = self.0.ended.load(Ordering::Acquire);
            let mut addresses = vec![TIMERS.to_owned()];
            if !tasks::are_calls_held(self.store()).await? {
                addresses.extend(tasks::addresses(self.store()).await?);
            }
            let mut times = Vec::new();
            for address in &addresses {
                let found = tasks::first_due(self.store(), Due { address, shards: None, from: 0 });
                times.extend(found.await?.into_iter().filter_map(|(_, first)| first));
            }
            let next = times.into_iter().min();
            let is_due = next.is_some_and(|next| next * 1000 <= clock::now_micros());
            if !is_due && self.0.begun.load(Ordering::Acquire) == ended {
                return Ok(next);
            }
            self.alarms().ring_all();
            sleep(PAUSE).await;
        }
        Ok(None)
    }
}
