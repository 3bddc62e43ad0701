//! Runs one delivery: reads a batch, posts it, and stores the position.
//!
//! After a failure it starts again from the stored position, and reads the batch again. A retry
//! therefore never holds the data of an entity that was erased in the meantime.

use super::batch_size::BatchSize;
use super::deliveries::{Deliveries, Delivery, DeliveryError};
use super::failover::Verified;
use crate::feed::{Delivered, FeedError, Tokens};
use data_encoding::HEXLOWER;
use quokka_core::tasks::HttpOptions;
use quokka_platform::backoff::Backoff;
use quokka_platform::calls::Call;
use quokka_platform::metrics::DeliveryMetrics;
use quokka_storage::store::ServerPin;
use quokka_storage::store::deliveries::{self, Position};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The size at which a batch ends.
const BYTES_MAX: usize = 1 << 20;
/// The minimum interval between two writes of the position.
const SAVE_EVERY: Duration = Duration::from_millis(200);
/// How often a waiting delivery checks for a reset or a new owner.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The first and the longest pause after a failure, and the longest that a receiver can ask for.
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(30);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(600);
const TOO_LARGE: u16 = 413;

/// A batch that could not be read, or that the receiver did not acknowledge.
struct Failure {
    reason: String,
    retry_after: Option<Duration>,
    is_too_large: bool,
}

impl Failure {
    fn new(reason: impl Into<String>) -> Failure {
        Failure { reason: reason.into(), retry_after: None, is_too_large: false }
    }
}

pub(super) struct Sender<'d> {
    of: &'d Deliveries,
    name: &'d str,
    delivery: &'d Delivery,
    metrics: &'d DeliveryMetrics,
    backoff: Backoff,
    size: BatchSize,
    /// The last failure that was logged.
    logged: Option<String>,
}

impl<'d> Sender<'d> {
    pub(super) fn new(
        of: &'d Deliveries,
        name: &'d str,
        delivery: &'d Delivery,
        metrics: &'d DeliveryMetrics,
    ) -> Sender<'d> {
        let backoff = Backoff::between(RETRY_MIN, RETRY_MAX);
        let size = BatchSize::new(delivery.batch_max.min(delivery.format.events_max()));
        Sender { of, name, delivery, metrics, backoff, size, logged: None }
    }

    /// Never returns.
    pub(super) async fn run(mut self) {
        loop {
            if !self.is_own() {
                self.metrics.stopped.set(0.0);
                if self.of.holds_claim(self.name) {
                    // The next owner may be waiting for the claim's renewal. It reports any error.
                    let _ = self.of.verify(self.name, self.delivery).await;
                }
            } else if let Err(error) = ServerPin::now().scope(self.follow()).await {
                self.metrics.stopped.set(u8::from(error.advice(self.name).is_some()));
                self.report(error.reason(self.name));
            } else {
                continue;
            }
            sleep(CHECK_EVERY).await;
        }
    }

    fn is_own(&self) -> bool {
        self.of.cluster.owns(self.name)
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
        let Verified { position: mut stored, mut follower, servers } =
            self.of.verify(self.name, self.delivery).await?;
        self.of.claim(self.name, servers).await?;
        self.metrics.stopped.set(0.0);
        let (mut save_at, mut check_at) = (Instant::now(), Instant::now() + CHECK_EVERY);
        while self.may_continue() {
            let before = follower.token();
            let page = match follower.next(self.size.events(), BYTES_MAX, Tokens::None).await {
                Ok(page) => page,
                // Stored like a failure of the receiver, so that every node's status shows it.
                Err(error @ FeedError::Store(_)) => {
                    let reason = DeliveryError::Feed(error).reason(self.name);
                    return self.fail(stored, &before, Failure::new(reason)).await;
                }
                Err(error) => return Err(error.into()),
            };
            if let Err(failure) = self.send(&page.events, stored.resets).await {
                return self.fail(stored, &before, failure).await;
            }
            self.backoff.reset();
            if self.logged.take().is_some() {
                tracing::info!(delivery = self.name, "a delivery is running again");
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

    /// Whether the claim still covers what this node sends.
    fn may_continue(&self) -> bool {
        self.is_own()
            && self.of.holds_claim(self.name)
            && !self.of.store.has_server_changed(ServerPin::current())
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
        let requested = failure.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX);
        let pause = self.backoff.next_delay().max(requested);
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

    /// Posts a batch unless it is empty, and adapts the size of the next one.
    async fn send(&mut self, events: &[Delivered], resets: u64) -> Result<(), Failure> {
        let Some(Delivered { entry: first, .. }) = events.first() else { return Ok(()) };
        let Err(failure) = self.post(events, resets).await else {
            self.size.record_success(events.len());
            self.metrics.events.increment(events.len() as u64);
            return Ok(());
        };
        self.size.record_failure(events.len(), failure.is_too_large);
        let batch = match events.len() {
            1 => "the event".to_owned(),
            count => format!("{count} events, starting with"),
        };
        let (entity_type, event) = (&first.partition.entity_type, first.event());
        let reason = format!(
            "{} ({batch} {entity_type}/{} version {})",
            failure.reason, event.entity_id, event.version
        );
        Err(Failure { reason, ..failure })
    }

    async fn post(&self, events: &[Delivered], resets: u64) -> Result<(), Failure> {
        let Delivery { to, format, .. } = self.delivery;
        let destination = self.of.tasks.destination(to);
        let destination =
            destination.ok_or_else(|| Failure::new(format!("calls to {to} are disabled")))?;
        let body = format.body(events);
        // A retry may have more events, so only equal bodies may have equal ids.
        let parts = [self.name.as_bytes(), &resets.to_be_bytes(), body.as_bytes()];
        let id = self.of.store.identity().derive("delivery", &parts);
        let id = format!("msg_{}", HEXLOWER.encode(&id[..16]));
        let call = Call { id: &id, version: 0, path: None, url: None, body: &body };
        let mut options = HttpOptions::default();
        options.headers.insert("content-type".into(), format.content_type().into());
        let request = destination.request(&call, &options);
        let mut request = request.map_err(Failure::new)?;
        request.headers.remove("quokka-version");
        let (reply, _) = destination.exchange(request).await.map_err(Failure::new)?;
        format.check(&reply).map_err(|reason| Failure {
            reason,
            retry_after: reply.retry_after,
            is_too_large: reply.status == TOO_LARGE,
        })
    }
}
