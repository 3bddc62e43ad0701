//! Updates the task gauges in the background, so that a scrape never waits for the database.
//!
//! Each node reports all tasks, not only its own, because those of a shard without an owner matter
//! most.

use super::runner::Tasks;
use quokka_platform::metrics::TaskGauges;
use quokka_storage::store::tasks::{self, Due};
use quokka_storage::store::{Store, StoreError};
use std::time::Duration;
use tokio::time::sleep;

const MEASURE_EVERY: Duration = Duration::from_secs(5);

impl Tasks {
    /// Never returns. While the database is unavailable, the gauges keep their values.
    pub async fn keep_gauges(self) {
        loop {
            if self.has_tables() {
                match measure(self.store()).await {
                    Ok(gauges) => gauges.show(),
                    Err(error) => tracing::debug!(%error, "cannot update the task gauges"),
                }
            }
            sleep(MEASURE_EVERY).await;
        }
    }
}

async fn measure(store: &dyn Store) -> Result<TaskGauges, StoreError> {
    let are_calls_held = tasks::are_calls_held(store).await?;
    let mut gauges = TaskGauges { are_calls_held, ..TaskGauges::default() };
    for address in &tasks::all_addresses(store).await? {
        gauges.stuck += tasks::count_stuck(store, address).await?;
        for (now, first) in tasks::first_due(store, Due { address, shards: None, from: 0 }).await? {
            let late = u64::try_from(now - first.unwrap_or(now)).unwrap_or(0);
            gauges.overdue = gauges.overdue.max(Duration::from_millis(late));
        }
    }
    Ok(gauges)
}
