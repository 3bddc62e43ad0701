//! Election by a lease in the database: no further service is needed.
//!
//! The lease is one row that its holder changes again and again (`beat`). Everybody else watches
//! it, and takes it by compare-and-set once it has not changed for as long as a lease lasts. Time
//! is measured by each node's own monotonic clock, from the moment at which it saw the row change,
//! so no clock that can be set, neither a node's nor the database's, decides anything.

use super::{Candidacy, Election, Leadership};
use async_trait::async_trait;
use quokka_core::{Member, Term};
use quokka_storage::store::{Lease, LeaseStore, StoreError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How often in the time of a lease its holder changes it, and how often the others look.
const BEATS: u32 = 3;
const LOOKS: u32 = 5;

/// Elects by a lease in the store.
pub struct DatabaseElection {
    store: Arc<dyn LeaseStore>,
    /// This node, as the lease shows it.
    own: Member,
    /// Tells this process from an earlier one of the same name.
    instance: String,
    /// For how long a lease counts that nobody changes.
    ttl: Duration,
}

/// The row of the lease as it was read last.
struct Seen {
    lease: Option<Lease>,
    /// Since when it has not changed.
    since: Instant,
}

impl DatabaseElection {
    /// Takes no part yet.
    pub fn new(store: Arc<dyn LeaseStore>, own: Member, ttl: Duration) -> DatabaseElection {
        DatabaseElection { store, own, instance: xid::new().to_string(), ttl }
    }

    /// Reads the lease once, and takes or renews it where that is due. The holder renews it without
    /// reading it first.
    async fn step(
        &self,
        seen: &mut Option<Seen>,
        candidacy: Candidacy,
    ) -> Result<Leadership, StoreError> {
        let now = Instant::now();
        if let Some(Seen { lease: Some(held), .. }) =
            seen.take_if(|seen| seen.lease.as_ref().is_some_and(|lease| self.is_mine(lease)))
        {
            let next = Lease { beat: held.beat.wrapping_add(1), ..held.clone() };
            if self.store.swap_lease(Some(&held), &next).await? {
                let leadership = Leadership::Mine(next.term);
                *seen = Some(Seen { lease: Some(next), since: now });
                return Ok(leadership);
            }
            // Another node took the lease because it had expired.
        }
        let found = self.store.lease().await?;
        let since = match seen.as_ref() {
            Some(seen) if seen.lease == found => seen.since,
            Some(_) | None => now,
        };
        *seen = Some(Seen { lease: found.clone(), since });
        let next = match &found {
            // The outcome of this node's last update is unknown, so the lease is renewed from the
            // row that was read.
            Some(lease) if self.is_mine(lease) => {
                Lease { beat: lease.beat.wrapping_add(1), ..lease.clone() }
            }
            Some(lease) if lease.holder.is_some() && now - since < self.ttl => {
                return Ok(Leadership::Other(lease.member.clone()));
            }
            Some(_) | None if candidacy == Candidacy::Watches => return Ok(Leadership::Unknown),
            Some(lease) => self.claim(Term(lease.term.0.saturating_add(1))),
            None => self.claim(Term(1)),
        };
        // The lease counts from before the update, because other nodes may have seen the update at
        // once.
        if self.store.swap_lease(found.as_ref(), &next).await? {
            let leadership = Leadership::Mine(next.term);
            *seen = Some(Seen { lease: Some(next), since: now });
            return Ok(leadership);
        }
        // Another node was faster; the next read shows which one.
        Ok(Leadership::Unknown)
    }

    fn is_mine(&self, lease: &Lease) -> bool {
        lease.holder.as_deref() == Some(&self.instance)
    }

    fn claim(&self, term: Term) -> Lease {
        Lease { holder: Some(self.instance.clone()), member: self.own.clone(), term, beat: 0 }
    }

    /// Releases the lease, where this process holds it, so that the next leader need not wait.
    async fn release(&self) {
        let Ok(Some(lease)) = self.store.lease().await else { return };
        if self.is_mine(&lease) {
            // Where this fails, the lease expires by itself.
            let _ =
                self.store.swap_lease(Some(&lease), &Lease { holder: None, ..lease.clone() }).await;
        }
    }
}

#[async_trait]
impl Election for DatabaseElection {
    async fn take_part(
        &self,
        reported: watch::Sender<Leadership>,
        candidacy: watch::Receiver<Candidacy>,
        stop: CancellationToken,
    ) {
        let mut seen: Option<Seen> = None;
        let report = |now: Leadership| {
            reported.send_if_modified(|before| std::mem::replace(before, now.clone()) != now)
        };
        let mut is_unreachable = false;
        // When the lease was last confirmed. A leader that cannot confirm it in time has to assume
        // that another node has taken it.
        let mut confirmed = Instant::now();
        loop {
            let candidacy = *candidacy.borrow();
            let step = tokio::time::timeout(self.ttl, self.step(&mut seen, candidacy));
            let Some(step) = stop.run_until_cancelled(step).await else { break };
            match step.unwrap_or_else(|_| Err(StoreError::Unavailable("no answer in time".into())))
            {
                Ok(leadership) => {
                    confirmed = Instant::now();
                    if is_unreachable {
                        tracing::info!("the database can be asked for the leader again");
                    }
                    is_unreachable = false;
                    report(leadership);
                }
                Err(error) => {
                    if !is_unreachable {
                        tracing::warn!(%error, "the database cannot be asked for the leader; traffic goes on");
                    }
                    is_unreachable = true;
                    if confirmed.elapsed() >= self.ttl {
                        report(Leadership::Unknown);
                    }
                }
            }
            let pause = if matches!(*reported.borrow(), Leadership::Mine(_)) {
                self.ttl / BEATS
            } else {
                self.ttl / LOOKS
            };
            if stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
                break;
            }
        }
        self.release().await;
    }
}
