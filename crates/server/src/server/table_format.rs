//! Begins table format 9 in a database of an earlier version, once no older node is left.

use quokka_engine::cluster::Cluster;
use quokka_storage::log::archive::Archive;
use quokka_storage::store::{Store, StoreError};
use quokka_views::Views;
use std::sync::{Arc, Once};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// For how long no older node must have been known. One that restarts is unknown for a moment.
const ABSENT_FOR: Duration = Duration::from_secs(60);
const CHECK_EVERY: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct TableFormat {
    pub(super) archive: Arc<Archive>,
    pub(super) store: Arc<dyn Store>,
    pub(super) cluster: Cluster,
    /// Whether this server has no peers to tell it their versions.
    pub(super) is_standalone: bool,
    pub(super) views: Views,
}

impl TableFormat {
    /// Never returns, because a restore or a failover may undo the change.
    pub(super) async fn follow(self) {
        let is_lean = || self.archive.known().is_lean();
        loop {
            while is_lean() {
                sleep(CHECK_EVERY).await;
            }
            while !is_lean() {
                until_steady(|| self.has_no_older_node()).await;
                if let Err(error) = self.begin().await {
                    tracing::warn!(%error, "cannot raise the table format; retrying");
                }
            }
            // An updater keeps the format that it has started with.
            self.views.restart();
        }
    }

    async fn has_no_older_node(&self) -> bool {
        static LOGGED: Once = Once::new();
        if !self.is_standalone {
            return self.cluster.has_no_earlier_version();
        }
        let has_others = self.store.has_other_clients().await;
        if matches!(has_others, Ok(true)) {
            LOGGED.call_once(|| {
                tracing::info!(
                    "table format 9 waits until no other program, which may be an older server, \
                     is connected as this database user"
                );
            });
        }
        matches!(has_others, Ok(false))
    }

    async fn begin(&self) -> Result<(), StoreError> {
        if !self.archive.refresh().await?.is_lean() {
            self.archive.list.begin_lean_format().await?;
        }
        self.archive.refresh().await.map(drop)
    }
}

/// Waits until a condition has held at every check for [`ABSENT_FOR`].
async fn until_steady<F: Future<Output = bool>>(holds: impl Fn() -> F) {
    let mut since = Instant::now();
    while since.elapsed() < ABSENT_FOR {
        sleep(CHECK_EVERY).await;
        if !holds().await {
            since = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_wait_starts_again_when_an_older_node_returns() {
        let began = Instant::now();
        until_steady(|| async { ![0, 1, 2, 50].contains(&began.elapsed().as_secs()) }).await;
        assert_eq!(began.elapsed(), Duration::from_secs(50) + ABSENT_FOR);
    }
}
