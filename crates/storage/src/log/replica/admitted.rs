//! Whether the replica may be asked, and asking it.
//!
//! Its [`Log`] has no archive, so what was archived looks like a hole there. Only methods that read
//! once may be called on it: the others pass barriers, which write, and report damage.

use crate::log::Log;
use crate::store::{LogNow, StoreError};
use parking_lot::Mutex;
use quokka_core::{Head, Partition};
use quokka_platform::metrics::ReplicaMetrics;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long a read waits for the replica before the primary is asked.
const PATIENCE: Duration = Duration::from_secs(1);
/// For how long a replica is left alone that has failed a read.
const REST: Duration = Duration::from_secs(5);
/// An erasure gives all nodes so long to hear of it.
const HEARD_WITHIN: Duration = Duration::from_secs(2);

/// A replica of the database, as far as it can be used. [`Replica::watch`] has to run beside it.
pub struct Replica {
    pub(super) primary: Log,
    pub(super) lag_max: Duration,
    pub(super) metrics: ReplicaMetrics,
    standing: Mutex<Standing>,
}

#[derive(Default)]
struct Standing {
    admitted: Option<Admitted>,
    rests_until: Option<Instant>,
    /// Whether the log says that it is not used.
    is_told: bool,
}

/// A replica that was found to be a copy of the primary.
pub(super) struct Admitted {
    pub log: Log,
    /// It has all that was committed before this moment.
    pub as_of: Instant,
    /// The [`crate::log::Published::beginning`] at which it was compared with the primary.
    pub beginning: u64,
}

impl Replica {
    /// Of the database of this log; it is used while it is less than `lag_max` behind.
    pub fn new(primary: Log, lag_max: Duration) -> Replica {
        Replica { primary, lag_max, metrics: ReplicaMetrics::new(), standing: Mutex::default() }
    }

    /// Lets reads go there, unless it rests.
    pub(super) fn admit(&self, admitted: Admitted) {
        let mut standing = self.standing.lock();
        if standing.rests_until.is_some_and(|until| Instant::now() < until) {
            return;
        }
        if standing.admitted.replace(admitted).is_none() {
            standing.is_told = false;
            self.metrics.in_use.set(1.0);
            tracing::info!("reads may go to the replica");
        }
    }

    pub(super) fn is_admitted(&self) -> bool {
        self.standing.lock().admitted.is_some()
    }

    /// Lets no more reads go there, and says so once.
    pub(super) fn withdraw(&self, reason: &str) {
        let mut standing = self.standing.lock();
        standing.admitted = None;
        self.metrics.in_use.set(0.0);
        if !std::mem::replace(&mut standing.is_told, true) {
            tracing::warn!(reason, "the replica is not used; the primary answers");
        }
    }

    /// The same for a while, however well it looks to the watch.
    pub(super) fn set_aside(&self, reason: &str) {
        self.standing.lock().rests_until = Some(Instant::now() + REST);
        self.withdraw(reason);
    }

    /// Its log, where it may be read now. That ends by itself where the watch is held up.
    fn usable(&self) -> Option<Log> {
        let standing = self.standing.lock();
        let Admitted { log, as_of, beginning } = standing.admitted.as_ref()?;
        let is_usable = as_of.elapsed() < self.lag_max
            && *beginning == self.primary.published().beginning()
            && self.primary.is_itself()
            && self.primary.0.memory.heard.elapsed() < HEARD_WITHIN;
        is_usable.then(|| log.clone())
    }

    /// Whether a database that says this has followed all that the node has heard of.
    fn has_followed(&self, now: LogNow) -> bool {
        now.restored == self.primary.identity().times_restored()
            && now.erased >= *self.primary.0.memory.erased.borrow()
    }

    /// Reads from the replica where it has the events at these places; with what it said of the log
    /// before that. None where the primary has to answer.
    pub(super) async fn ask<T, F: Future<Output = Result<T, StoreError>>>(
        &self,
        places: &[(Partition, u64)],
        read: impl FnOnce(Log) -> F,
    ) -> Option<(T, LogNow)> {
        let log = self.usable()?;
        let (read_start, of_primary) = (log.read_start(), self.primary.read_start());
        let asked = async {
            let (ends, now) = log.store().table().ends(places).await?;
            let is_behind = places
                .iter()
                .zip(&ends)
                .any(|((_, event_id), end)| Head::id_of(end.newest.as_ref()) < *event_id);
            if is_behind || !self.has_followed(now) {
                return Ok(None);
            }
            Ok(Some((read(log.clone()).await?, now)))
        };
        let reason = match timeout(PATIENCE, asked).await {
            Ok(Ok(found)) => {
                // A replica that crashed between the look and the read may have gone back.
                let is_unbroken =
                    log.read_start() == read_start && self.primary.no_rollback_since(of_primary);
                return found.filter(|(_, now)| is_unbroken && self.has_followed(*now));
            }
            // The rows may be archived, or in the middle of being erased.
            Ok(Err(StoreError::Corrupt(_) | StoreError::TooLarge)) => return None,
            Ok(Err(StoreError::Unavailable(reason))) => reason,
            Err(_) => "it does not answer in time".to_owned(),
        };
        self.set_aside(&reason);
        None
    }
}
