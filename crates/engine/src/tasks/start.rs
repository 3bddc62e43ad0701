//! Creates the task tables and starts the pollers.

use super::jobs::Jobs;
use super::poller::TaskPoller;
use super::runner::Tasks;
use super::timers::Timers;
use quokka_core::tasks::JOBS;
use quokka_platform::supervisor::Component;
use quokka_platform::task::{self, BoxFuture};
use quokka_storage::store::tasks::{self, TIMERS};
use quokka_storage::store::{ServerPin, StoreError};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// The retry interval for creating the tables if the database user lacks the permission.
const TABLES_EVERY: Duration = Duration::from_secs(10);
/// How often widening is retried. While a dump holds the table, each attempt delays its writers.
const WIDEN_EVERY: Duration = Duration::from_secs(300);
/// How often the node checks whether the database server has changed. This costs no query.
const CHECK_EVERY: Duration = Duration::from_secs(1);

impl Tasks {
    async fn make_tables(&self) -> Result<(), StoreError> {
        tasks::create(self.store()).await?;
        self.0.has_tables.store(true, Ordering::Release);
        Ok(())
    }

    /// Creates the tables and runs tasks until `stop`. If the database user may not create tables,
    /// the server still serves everything that does not need them.
    pub fn start(&self, stop: CancellationToken) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Err(error) = self.make_tables().await {
                tracing::warn!(
                    %error,
                    "cannot create the table quokka_tasks; commands that set or cancel tasks fail \
                     until it exists"
                );
            }
            let tasks = self.clone();
            let is_widened = self.has_tables() && self.widen_names().await;
            task::spawn(async move {
                stop.run_until_cancelled(Component::Tasks.run(|| tasks.run(is_widened))).await;
            });
        })
    }

    /// Whether the table now takes names of full length.
    async fn widen_names(&self) -> bool {
        let Err(error) = tasks::widen_names(self.store()).await else { return true };
        tracing::warn!(
            %error,
            "cannot widen the column quokka_tasks.name; keep task names within 48 characters \
             until it is widened"
        );
        false
    }

    async fn run(&self, is_widened: bool) {
        while !self.has_tables() && self.make_tables().await.is_err() {
            sleep(TABLES_EVERY).await;
        }
        self.retry_stuck().await;
        let timers = TaskPoller::new(self.clone(), TIMERS).run(Timers(self.clone()));
        let jobs = TaskPoller::new(self.clone(), JOBS).run(Jobs(self.clone()));
        tokio::join!(timers, jobs, self.follow_addresses(), self.keep_tables(is_widened));
    }

    /// Creates and upgrades the tables again if a failover may have lost that.
    async fn keep_tables(&self, is_widened: bool) {
        let mut pin = ServerPin::now();
        let mut widen_at = (!is_widened).then(|| Instant::now() + WIDEN_EVERY);
        loop {
            sleep(CHECK_EVERY).await;
            let has_changed = |since| self.store().has_server_changed(since);
            if let Ok(true) = pin.redo_if_changed(has_changed, self.make_tables()).await {
                widen_at = Some(Instant::now());
            }
            if widen_at.is_some_and(|time| time <= Instant::now()) {
                widen_at = (!self.widen_names().await).then(|| Instant::now() + WIDEN_EVERY);
            }
        }
    }

    /// Retries stuck commands once, after new handlers have been activated.
    pub async fn retry_stuck(&self) {
        if !self.has_tables() {
            return;
        }
        match tasks::retry_stuck(self.store(), TIMERS).await {
            Ok(0) => {}
            Ok(count) => {
                tracing::info!(count, "retrying stuck tasks");
                self.alarms().ring(TIMERS);
            }
            Err(error) => tracing::warn!(%error, "cannot retry stuck tasks"),
        }
    }
}
