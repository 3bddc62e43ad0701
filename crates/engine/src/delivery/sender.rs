//! Runs one delivery: reads a batch, posts it, and stores the position.
//!
//! After a failure it starts again from the stored position, and reads the batch again. A retry
//! therefore never holds the data of an entity that was erased in the meantime.

use super::deliveries::{Deliveries, Delivery, DeliveryError};
use crate::feed::{Delivered, Since, Tokens};
use data_encoding::HEXLOWER;
use futures_util::future::{join, join_all};
use quokka_core::EntityId;
use quokka_platform::backoff::Backoff;
use quokka_platform::calls::Call;
use quokka_platform::clock::now_micros;
use quokka_platform::metrics::DeliveryMetrics;
use quokka_storage::store::ServerPin;
use quokka_storage::store::deliveries::{self, Position};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The most events in a batch, and the size at which it ends.
const EVENTS_MAX: usize = 500;
const BYTES_MAX: usize = 1 << 20;
/// The minimum interval between two writes of the position.
const SAVE_EVERY: Duration = Duration::from_millis(200);
/// How often a waiting delivery checks for a reset or a new owner.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How often each node measures the lag.
const OBSERVE_EVERY: Duration = Duration::from_secs(5);
/// The first and the longest pause after a failure, and the longest that a receiver can ask for.
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(30);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(600);
const TOO_LARGE: u16 = 413;

/// An attempt that the receiver did not acknowledge.
struct Failure {
    reason: String,
    retry_after: Option<Duration>,
}

impl Deliveries {
    /// Runs the deliveries that this node owns. Never returns.
    pub async fn run(&self) {
        let mut configured = self.configured.subscribe();
        loop {
            let all = configured.borrow_and_update().clone();
            let senders = all.iter().map(|(name, delivery)| {
                join(Sender::new(self, name, delivery).run(), self.observe(name, delivery))
            });
            tokio::select! {
                _ = join_all(senders), if !all.is_empty() => {}
                _ = configured.changed() => {}
            }
        }
    }

    /// Measures the lag at the stored position, whatever the sender is waiting for. Every node
    /// does, because the owner may lack the section. Never returns.
    async fn observe(&self, name: &str, delivery: &Delivery) {
        let metrics = DeliveryMetrics::new(name);
        loop {
            let measure = async {
                let stored = self.position(name, delivery).await?;
                let follower = self.follow(delivery, &Since::Token(stored.token)).await?;
                Ok::<_, DeliveryError>((follower.lag(), follower.oldest().await?))
            };
            match measure.await {
                Ok((events, oldest)) => {
                    let age = oldest.map_or(0, |committed_at| now_micros() - committed_at);
                    metrics.lag_seconds.set(age.max(0) as f64 / 1e6);
                    metrics.lag_events.set(events as f64);
                }
                // The gauge `stopped` reports these.
                Err(error) if error.advice(name).is_some() => metrics.clear_lag(),
                Err(error) => tracing::debug!(delivery = name, %error, "cannot measure the lag"),
            }
            sleep(OBSERVE_EVERY).await;
        }
    }
}

struct Sender<'d> {
    of: &'d Deliveries,
    name: &'d str,
    delivery: &'d Delivery,
    metrics: DeliveryMetrics,
    backoff: Backoff,
    /// Lowered if the receiver refuses a batch as too large.
    events_max: usize,
    /// The last failure that was logged.
    logged: Option<String>,
}

impl<'d> Sender<'d> {
    fn new(of: &'d Deliveries, name: &'d str, delivery: &'d Delivery) -> Sender<'d> {
        Sender {
            of,
            name,
            delivery,
            metrics: DeliveryMetrics::new(name),
            backoff: Backoff::between(RETRY_MIN, RETRY_MAX),
            events_max: EVENTS_MAX,
            logged: None,
        }
    }

    async fn run(mut self) {
        loop {
            if !self.is_own() {
                self.metrics.stopped.set(0.0);
            } else if let Err(error) = ServerPin::now().scope(self.follow()).await {
                let advice = error.advice(self.name);
                self.metrics.stopped.set(u8::from(advice.is_some()));
                self.report(advice.unwrap_or_else(|| error.to_string()));
            } else {
                continue;
            }
            sleep(CHECK_EVERY).await;
        }
    }

    fn is_own(&self) -> bool {
        self.of.cluster.handles(self.of.store.shards().shard_of(&EntityId::trusted(self.name)))
    }

    fn report(&mut self, reason: String) {
        self.metrics.failures.increment(1);
        if self.logged.as_ref() != Some(&reason) {
            tracing::warn!(delivery = self.name, reason, "a delivery failed; retrying");
            self.logged = Some(reason);
        }
    }

    /// Delivers from the stored position. Returns if it has to start from there again.
    async fn follow(&mut self) -> Result<(), DeliveryError> {
        let mut stored = self.of.position(self.name, self.delivery).await?;
        let since = Since::Token(stored.token.clone());
        let mut follower = self.of.follow(self.delivery, &since).await?;
        self.metrics.stopped.set(0.0);
        let (mut save_at, mut check_at) = (Instant::now(), Instant::now() + CHECK_EVERY);
        while self.is_own() {
            let before = follower.token();
            let page = follower.next(self.events_max, BYTES_MAX, Tokens::None).await?;
            if let Err(failure) = self.send(&page.events, stored.resets).await {
                return self.fail(stored, &before, failure).await;
            }
            let token = follower.token();
            let is_unsaved = token != stored.token || stored.reason.is_some();
            if is_unsaved && Instant::now() >= save_at {
                if !self.save(&mut stored, &token, None).await? {
                    break;
                }
                save_at = Instant::now() + SAVE_EVERY;
                check_at = save_at + CHECK_EVERY;
            } else if Instant::now() >= check_at {
                if self.has_moved(&stored).await? {
                    break;
                }
                check_at = Instant::now() + CHECK_EVERY;
            }
            if page.events.is_empty() && !page.has_more {
                tokio::select! {
                    () = follower.changed() => {}
                    () = sleep_until(if token == stored.token { check_at } else { save_at }) => {}
                }
            }
        }
        Ok(())
    }

    /// Returns false if an operator or another node has changed the position.
    async fn save(
        &self,
        stored: &mut Position,
        token: &str,
        reason: Option<&str>,
    ) -> Result<bool, DeliveryError> {
        let is_saved =
            deliveries::advance(&*self.of.store, self.name, stored.revision, (token, reason))
                .await?;
        (stored.token, stored.reason) = (token.to_owned(), reason.map(str::to_owned));
        stored.revision += 1;
        Ok(is_saved)
    }

    async fn has_moved(&self, stored: &Position) -> Result<bool, DeliveryError> {
        Ok(deliveries::of(&*self.of.store, self.name).await?.as_ref() != Some(stored))
    }

    /// Stores the position before the failed batch, and waits for the next attempt or a reset.
    async fn fail(
        &mut self,
        mut stored: Position,
        token: &str,
        failure: Failure,
    ) -> Result<(), DeliveryError> {
        self.report(failure.reason.clone());
        let asked = failure.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX);
        let pause = self.backoff.next_delay().max(asked);
        let is_own = self.save(&mut stored, token, Some(&failure.reason)).await?;
        let wait_for_reset = async {
            loop {
                sleep(CHECK_EVERY).await;
                // Another node that also fails must not end the pause.
                let now = deliveries::of(&*self.of.store, self.name).await?;
                if now.is_none_or(|now| now.resets != stored.resets) || !self.is_own() {
                    return Ok(());
                }
            }
        };
        timeout(if is_own { pause } else { RETRY_MIN }, wait_for_reset).await.unwrap_or(Ok(()))
    }

    async fn send(&mut self, events: &[Delivered], resets: u64) -> Result<(), Failure> {
        if events.is_empty() {
            return Ok(());
        }
        let failed = |reason: String| Failure { reason, retry_after: None };
        let to = &self.delivery.to;
        let destination = self.of.tasks.destination(to);
        let destination =
            destination.ok_or_else(|| failed(format!("calls to {to} are disabled")))?;
        let mut body = String::from("{\"events\":[");
        for (number, Delivered { entry, .. }) in events.iter().enumerate() {
            body.push_str(if number > 0 { "," } else { "" });
            entry.write(&mut body);
        }
        body.push_str("]}");
        // A retry may have more events, so only equal bodies may have equal ids.
        let parts = [self.name.as_bytes(), &resets.to_be_bytes(), body.as_bytes()];
        let id = self.of.store.identity().derive("delivery", &parts);
        let id = format!("msg_{}", HEXLOWER.encode(&id[..16]));
        let call = Call { id: &id, version: 0, path: None, url: None, body: &body };
        let request = destination.request(&call, &Default::default());
        let mut request = request.map_err(|reason| failed(reason.into()))?;
        request.headers.remove("quokka-version");
        let (reply, _) = destination.exchange(request).await.map_err(failed)?;
        if reply.status == TOO_LARGE {
            self.events_max = events.len().div_ceil(2);
        }
        if !(200..300).contains(&reply.status) {
            return Err(Failure {
                reason: format!("status {}", reply.status),
                retry_after: reply.retry_after,
            });
        }
        self.backoff.reset();
        self.metrics.events.increment(events.len() as u64);
        if self.logged.take().is_some() {
            tracing::info!(delivery = self.name, "a delivery is running again");
        }
        Ok(())
    }
}
