//! Keeps a poller for each address of the configuration, and has calls to all others be stuck.

use super::calls::{Calls, unknown};
use super::poller::TaskPoller;
use super::runner::Tasks;
use quokka_core::ShardId;
use quokka_platform::calls::{self, Destination};
use quokka_platform::metrics::expect_calls;
use quokka_storage::store::StoreError;
use quokka_storage::store::tasks::{self, Due};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// How often calls to unknown addresses are looked for where nobody tells of one, and the shortest
/// time between two looks.
const LOOK_EVERY: Duration = Duration::from_secs(15);
const LOOK_PAUSE: Duration = Duration::from_millis(20);
/// How often the node checks whether its shards have changed. This costs no query.
const SHARDS_EVERY: Duration = Duration::from_secs(1);
/// A look also finds those that are due within so many milliseconds, and so many of an address.
const AHEAD: i64 = 1500;
const ROWS_MAX: usize = 100;

impl Tasks {
    /// Puts in force where calls go. Tries that are under way end as they began.
    pub fn call_to(&self, all: BTreeMap<String, calls::Options>) {
        let mut destinations = BTreeMap::new();
        for (name, options) in all {
            expect_calls(&name);
            destinations.insert(name, Arc::new(Destination::new(options)));
        }
        self.0.destinations.send_replace(destinations);
    }

    /// Begins no more calls, and waits for those under way, at most so long.
    pub async fn finish_calls(&self, patience: Duration) {
        self.0.calling.close();
        if !self.0.calling.is_empty() {
            tracing::info!(count = self.0.calling.len(), "waiting for calls under way");
        }
        if timeout(patience, self.0.calling.wait()).await.is_err() {
            let count = self.0.calling.len();
            tracing::warn!(count, "calls are cut off, and will be made again");
        }
    }

    /// Runs for ever.
    pub(super) async fn follow_addresses(&self) {
        let mut destinations = self.0.destinations.subscribe();
        let (mut pollers, mut with_poller) = (JoinSet::new(), BTreeSet::new());
        // The shards of the last search for calls to resume, and when the next one is due.
        let mut revived: Option<(Vec<ShardId>, Instant)> = None;
        loop {
            let known: Vec<String> = destinations.borrow_and_update().keys().cloned().collect();
            for address in known.iter().filter(|name| with_poller.insert(String::clone(name))) {
                let work = Calls::new(self.clone(), address.clone());
                pollers.spawn(TaskPoller::new(self.clone(), address).run(work));
            }
            let own = self.own_shards();
            let looked = async {
                let began = Instant::now();
                if revived.as_ref().is_none_or(|(shards, next)| *shards != own || *next <= began) {
                    self.revive(&known, &own).await?;
                    // The search reads all stuck calls, of which there may be very many.
                    revived = Some((own.clone(), began + LOOK_EVERY.max(began.elapsed() * 50)));
                }
                self.stick_unknown(&with_poller, &own).await
            };
            let wait = looked.await.unwrap_or_else(|error| {
                tracing::debug!(%error, "the addresses of calls cannot be looked at now");
                Duration::from_secs(1)
            });
            sleep(LOOK_PAUSE).await;
            let shards_move = async {
                while self.own_shards() == own {
                    sleep(SHARDS_EVERY).await;
                }
            };
            tokio::select! {
                () = sleep(wait) => {}
                () = shards_move => {}
                () = self.alarms().other.notified() => {}
                _ = destinations.changed() => revived = None,
            }
        }
    }

    /// Resumes the calls that are stuck because a node lacked one of these addresses. A former
    /// owner can leave such calls at any time. Calls that were given up stay stuck.
    async fn revive(&self, addresses: &[String], own: &[ShardId]) -> Result<(), StoreError> {
        for to in addresses.iter().filter(|_| !own.is_empty()) {
            let wanted = Due { address: to, shards: Some(own), from: 0 };
            let count = tasks::retry_stuck_in(self.store(), wanted, &unknown(to)).await?;
            if count > 0 {
                tracing::info!(to, count, "calls are made whose address was not known before");
                self.alarms().ring(to);
            }
        }
        Ok(())
    }

    /// Only in the shards of this node: others may know the address. Returns how long to wait.
    async fn stick_unknown(
        &self,
        known: &BTreeSet<String>,
        own: &[ShardId],
    ) -> Result<Duration, StoreError> {
        let mut wait = LOOK_EVERY;
        for address in tasks::addresses(self.store()).await? {
            if known.contains(&address) || own.is_empty() {
                continue;
            }
            let wanted = Due { address: &address, shards: Some(own), from: 0 };
            for row in tasks::due(self.store(), wanted, -AHEAD, ROWS_MAX).await? {
                self.stick(&row, row.attempts, &unknown(&address)).await?;
                wait = Duration::ZERO;
            }
        }
        Ok(wait)
    }
}
