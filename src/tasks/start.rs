//! Makes the tables of tasks, and starts the lanes.

use super::lane::Lane;
use super::runner::Tasks;
use super::timers::Timers;
use crate::store::tasks::{self, TIMERS};
use crate::store::{ServerPin, StoreError};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// How often it is tried to make the tables, where the user of the database may not.
const TABLES_EVERY: Duration = Duration::from_secs(10);
/// How often the node checks whether the database server has changed. This costs no query.
const CHECK_EVERY: Duration = Duration::from_secs(1);

impl Tasks {
    async fn make_tables(&self) -> Result<(), StoreError> {
        tasks::create(self.store()).await?;
        self.0.has_tables.store(true, Ordering::Release);
        Ok(())
    }

    /// Makes the tables, and runs tasks until `stop`. A server whose user may not make tables
    /// serves all that needs none.
    pub async fn start(&self, stop: CancellationToken) {
        if let Err(error) = self.make_tables().await {
            tracing::warn!(%error, "the table quokka_tasks cannot be made: commands that set or cancel tasks are refused until it is there");
        }
        let tasks = self.clone();
        tokio::spawn(async move { stop.run_until_cancelled(tasks.run()).await });
    }

    async fn run(&self) {
        while !self.has_tables() && self.make_tables().await.is_err() {
            sleep(TABLES_EVERY).await;
        }
        self.retry_stuck().await;
        let timers = Lane::new(self.clone(), TIMERS).run(Timers(self.clone()));
        tokio::join!(timers, self.follow_addresses(), self.keep_tables());
    }

    /// Creates the tables again if a failover may have lost them.
    async fn keep_tables(&self) {
        let mut pin = ServerPin::now();
        loop {
            sleep(CHECK_EVERY).await;
            let now = ServerPin::now();
            if self.store().has_server_changed(pin) && self.make_tables().await.is_ok() {
                pin = now;
            }
        }
    }

    /// For new handlers: has stuck commands tried once more.
    pub async fn retry_stuck(&self) {
        if !self.has_tables() {
            return;
        }
        match tasks::retry_stuck(self.store(), TIMERS).await {
            Ok(0) => {}
            Ok(count) => {
                tracing::info!(count, "stuck tasks are tried again");
                self.alarms().ring(TIMERS);
            }
            Err(error) => tracing::warn!(%error, "stuck tasks cannot be tried again now"),
        }
    }
}
