//! Keeps the gauges of tasks, so that no scrape waits for the database.
//!
//! Each node tells of all tasks, not only of its own: those of a shard without an owner count most.

use super::runner::Tasks;
use quokka_platform::metrics::TaskFigures;
use quokka_storage::store::tasks::{self, Due};
use quokka_storage::store::{Store, StoreError};
use std::time::Duration;
use tokio::time::sleep;

const MEASURE_EVERY: Duration = Duration::from_secs(5);

impl Tasks {
    /// Runs for ever. While the database is away, the gauges stay as they are.
    pub async fn keep_gauges(self) {
        loop {
            if self.has_tables() {
                match measure(self.store()).await {
                    Ok(figures) => figures.show(),
                    Err(error) => tracing::debug!(%error, "tasks cannot be measured now"),
                }
            }
            sleep(MEASURE_EVERY).await;
        }
    }
}

async fn measure(store: &dyn Store) -> Result<TaskFigures, StoreError> {
    let are_calls_held = tasks::are_calls_held(store).await?;
    let mut figures = TaskFigures { are_calls_held, ..TaskFigures::default() };
    for address in &tasks::all_addresses(store).await? {
        figures.stuck += tasks::count_stuck(store, address).await?;
        for (now, first) in tasks::first_due(store, Due { address, shards: None, from: 0 }).await? {
            let late = u64::try_from(now - first.unwrap_or(now)).unwrap_or(0);
            figures.overdue = figures.overdue.max(Duration::from_millis(late));
        }
    }
    Ok(figures)
}
