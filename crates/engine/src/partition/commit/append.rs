//! Sends an append until its outcome is known. Batches and groups of bundles both commit this way.
//!
//! If the connection is lost or the database times out, the rows may be committed, or may still
//! arrive later. A lookup cannot settle that, so the same rows are sent again until that succeeds
//! or a key conflicts. The rows name the rows that they build on, so resending them is safe even
//! after a database crash.

use crate::partition::in_flight;
use crate::partition::rare::Rare;
use crate::partition::shared::Shared;
use quokka_platform::backoff::Backoff;
use quokka_platform::metrics::{BatchMetrics, Conflict};
use quokka_storage::store::AppendError;
use std::time::Duration;
use tokio::time::Instant;

/// The attempts of one commit. It counts as in flight until this is dropped.
pub(crate) struct Append<'s> {
    metrics: &'s BatchMetrics,
    started: Instant,
    /// When the latest attempt was sent.
    pub(crate) sent: Instant,
    /// Whether an attempt had an unknown outcome. If so, a conflict may be with that attempt.
    pub(crate) was_unknown: bool,
    pub(crate) backoff: Backoff,
    _under_way: in_flight::Append<'s>,
}

impl<'s> Append<'s> {
    pub(crate) fn begin(shared: &'s Shared) -> Self {
        let started = Instant::now();
        Append {
            metrics: &shared.metrics,
            started,
            sent: started,
            was_unknown: false,
            backoff: Backoff::new(),
            _under_way: shared.under_way.begin(),
        }
    }

    /// Calls `send`, which must send the same rows each time, until the outcome is known, however
    /// long that takes. Calls `on_unknown` with the reason after each unknown outcome. Returns the
    /// time since [`Append::begin`], and the result of `send`, once the rows are durable.
    ///
    /// After an unknown outcome, the error is either a conflict or [`AppendError::Unknown`]. The
    /// latter means that the database now rejects the rows, so the outcome cannot be determined.
    pub(crate) async fn append_until_known<T, F: Future<Output = Result<T, AppendError>>>(
        &mut self,
        send: impl Fn() -> F,
        mut on_unknown: impl FnMut(&str),
    ) -> Result<(Duration, T), AppendError> {
        loop {
            self.sent = Instant::now();
            let error = match send().await {
                Ok(acknowledgement) => {
                    let took = self.started.elapsed();
                    self.metrics.commit_seconds.record(took);
                    return Ok((took, acknowledgement));
                }
                Err(error) => error,
            };
            match &error {
                AppendError::Unknown(reason) => {
                    Rare::Resent.mark();
                    self.was_unknown = true;
                    self.metrics.conflict(Conflict::Unknown);
                    on_unknown(reason);
                }
                // These say nothing about the earlier attempt.
                AppendError::Interrupted(_) | AppendError::Unavailable(_) if self.was_unknown => {
                    Rare::ResentInVain.mark()
                }
                AppendError::TooLarge | AppendError::Refused(_) if self.was_unknown => {
                    return Err(AppendError::Unknown(error.to_string()));
                }
                AppendError::PositionTaken | AppendError::Outdated => {
                    self.metrics.conflict(Conflict::Position);
                    return Err(error);
                }
                AppendError::KeyTaken => {
                    self.metrics.conflict(Conflict::Key);
                    return Err(error);
                }
                AppendError::Interrupted(_) => {
                    self.metrics.conflict(Conflict::Interrupted);
                    return Err(error);
                }
                AppendError::Unavailable(_) | AppendError::TooLarge | AppendError::Refused(_) => {
                    return Err(error);
                }
            }
            self.backoff.wait().await;
        }
    }
}
