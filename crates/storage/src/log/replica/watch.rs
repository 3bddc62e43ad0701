//! The task that opens the replica, measures its lag, and admits it while it is a copy of the log.
//!
//! After any fault it is opened and compared anew: another server may answer at its address.

use super::admitted::{Admitted, Replica};
use super::catch_up::DIVERGED;
use super::heartbeat::{self, Beats};
use crate::log::{Log, ReadStart};
use crate::store::{self, OpenError, Options, Store, StoreError};
use quokka_core::{Head, LogIdentity};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

const BEAT_EVERY: Duration = Duration::from_secs(1);
/// How long a beat is given to arrive before it is looked for.
const ARRIVES_WITHIN: Duration = Duration::from_millis(100);
/// How often its newest events are compared with the primary's while nothing gives a reason to.
const COMPARE_EVERY: Duration = Duration::from_secs(30);

/// Why a replica is not used. The text never holds a password.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    /// Vitess spreads reads over tablets, so two statements in a row may see different moments.
    #[error(
        "storage.replica_url is for plain MySQL and MariaDB, and cannot be used with Vitess: leave it out"
    )]
    Vitess,
    /// It was not made from the primary.
    #[error("it is a copy of another database")]
    Foreign,
    /// It was, and has gone another way.
    #[error("{DIVERGED}")]
    Diverged,
    /// It cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// It, or the primary, does not answer.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Fails for an engine, as [`Store::engine`] names it, that can neither have a replica nor be one.
pub fn refuse_vitess(engine: &str) -> Result<(), ReplicaError> {
    if engine.starts_with("Vitess") { Err(ReplicaError::Vitess) } else { Ok(()) }
}

/// Opens a replica of the log with this identity, and changes nothing.
pub async fn open_replica(
    options: &Options,
    identity: &LogIdentity,
) -> Result<Arc<dyn Store>, ReplicaError> {
    let replica = store::open_as_it_is(options).await?;
    refuse_vitess(&replica.engine())?;
    if replica.identity().clone().restored(0) != identity.clone().restored(0) {
        return Err(ReplicaError::Foreign);
    }
    Ok(replica)
}

impl Replica {
    /// Watches the replica that the options name, and opens it anew whenever they are sent again.
    /// Runs for ever.
    pub async fn watch(&self, primary: &dyn Store, mut options: watch::Receiver<Options>) {
        loop {
            let current = options.borrow_and_update().clone();
            tokio::select! {
                Err(error) = self.follow(primary, &current) => {
                    self.withdraw(&error.to_string());
                    sleep(BEAT_EVERY).await;
                }
                Ok(()) = options.changed() => {}
            }
        }
    }

    async fn follow(
        &self,
        primary: &dyn Store,
        options: &Options,
    ) -> Result<Infallible, ReplicaError> {
        let replica = open_replica(options, primary.identity()).await?;
        let (log, mut beats) = (Log::new(replica.clone()), Beats::default());
        let mut compared: Option<([ReadStart; 2], Instant)> = None;
        loop {
            let (began, starts) = (Instant::now(), [self.primary.read_start(), log.read_start()]);
            let shown = heartbeat::count(&*replica).await?;
            let count = heartbeat::raise(primary).await?;
            if count <= shown {
                // It had this beat before it was made, so its count tells nothing.
                return Err(ReplicaError::Diverged);
            }
            beats.sent(count, began);
            sleep(ARRIVES_WITHIN).await;
            beats.shown(heartbeat::count(&*replica).await?);
            let lag = beats.as_of().or(beats.awaited_since()).unwrap_or(began).elapsed();
            self.metrics.lag.set(lag.as_secs_f64());
            if lag >= self.lag_max {
                self.withdraw("it is more than storage.replica_lag_max behind");
            } else if let Some(as_of) = beats.as_of() {
                let is_compared = compared
                    .is_some_and(|(then, at)| then == starts && at.elapsed() < COMPARE_EVERY);
                if !is_compared || !self.is_admitted() {
                    self.compare(&log).await?;
                    compared = Some((starts, began));
                }
                self.admit(Admitted { log: log.clone(), as_of, beginning: starts[0].beginning });
            }
            sleep_until(began + BEAT_EVERY).await;
        }
    }

    /// Fails unless the primary has the newest event of each of the replica's partitions. A replica
    /// may have got what a primary lost, and go on following that.
    pub(super) async fn compare(&self, replica: &Log) -> Result<(), ReplicaError> {
        // So that the node knows of all erasures, also right after its start.
        self.primary.heads_of(&[]).await?;
        let (primary, replica) = (self.primary.store().table(), replica.store().table());
        let (known, mut entity_types) = (primary.tables().await?, replica.tables().await?);
        entity_types.retain(|entity_type| known.contains(entity_type));
        let heads = replica.heads(&entity_types).await?.partitions;
        let (copies, _) = replica.ends(&heads).await?;
        let (originals, _) = primary.ends(&heads).await?;
        for (((_, event_id), copy), original) in heads.iter().zip(copies).zip(originals) {
            let is_there = match (copy.known, original.known) {
                (Some(copy), Some(original)) => copy.is_still(&original),
                // Events have come behind it, and it was archived.
                _ => Head::id_of(original.newest.as_ref()) > *event_id,
            };
            if !is_there {
                return Err(ReplicaError::Diverged);
            }
        }
        Ok(())
    }
}
