//! Reports the server's state to systemd (`Type=notify`). Does nothing without systemd.

use sd_notify::NotifyState;
use std::pin::pin;
use std::time::Duration;
use tokio::time::timeout;

/// How often the timeout is extended, and by how many microseconds.
const EXTEND_EVERY: Duration = Duration::from_secs(10);
const MORE_TIME: u32 = 60_000_000;

pub(super) fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "systemd cannot be notified");
    }
}

/// Keeps extending systemd's timeout while `work` runs.
pub(super) async fn extending_timeout<T>(work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    loop {
        notify(NotifyState::ExtendTimeoutUsec(MORE_TIME));
        if let Ok(done) = timeout(EXTEND_EVERY, &mut work).await {
            return done;
        }
    }
}
