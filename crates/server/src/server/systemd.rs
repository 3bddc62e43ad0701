//! Tells systemd how far the server is (`Type=notify`). Does nothing where systemd does not ask.

use sd_notify::NotifyState;
use std::pin::pin;
use std::time::Duration;
use tokio::time::timeout;

/// How often more time is asked for, and how much, in microseconds.
const ASK_EVERY: Duration = Duration::from_secs(10);
const MORE_TIME: u32 = 60_000_000;

pub(super) fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "systemd cannot be notified");
    }
}

/// Keeps systemd from ending the process during something that may take long.
pub(super) async fn taking_time<T>(work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    loop {
        notify(NotifyState::ExtendTimeoutUsec(MORE_TIME));
        if let Ok(done) = timeout(ASK_EVERY, &mut work).await {
            return done;
        }
    }
}
