//! Measures how long a client has been idle, excluding time in which the server kept it waiting.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// When the client last sent part of its body or read part of the response.
///
/// Time during which this process is not reading from the client does not count as idle.
pub(crate) struct LastActivity(Mutex<State>);

struct State {
    time: Instant,
    /// Whether the server has paused reading.
    is_kept_waiting: bool,
}

/// A guard that pauses the idle timer until it is dropped.
pub(crate) struct KeptWaiting<'a>(&'a LastActivity);

impl LastActivity {
    /// Starts the idle timer.
    pub(crate) fn now() -> LastActivity {
        LastActivity(Mutex::new(State { time: Instant::now(), is_kept_waiting: false }))
    }

    /// Records activity.
    pub(crate) fn note(&self) {
        self.set(None);
    }

    /// Pauses the idle timer until the returned guard is dropped.
    pub(crate) fn keep_waiting(&self) -> KeptWaiting<'_> {
        self.set(Some(true));
        KeptWaiting(self)
    }

    fn set(&self, is_kept_waiting: Option<bool>) {
        let mut state = self.0.lock();
        state.time = Instant::now();
        state.is_kept_waiting = is_kept_waiting.unwrap_or(state.is_kept_waiting);
    }

    fn last(&self) -> Instant {
        let state = self.0.lock();
        if state.is_kept_waiting { Instant::now() } else { state.time }
    }

    /// Waits until the client has been idle for `time`, counting from now at the earliest.
    pub(crate) async fn silence(&self, time: Duration) {
        let step = time / 4;
        let mut begun = Instant::now();
        loop {
            let end = begun.max(self.last()) + time;
            let now = Instant::now();
            if end <= now {
                return;
            }
            let wake = end.min(now + step);
            sleep_until(wake).await;
            if Instant::now() > wake + step {
                // This process was suspended, so it has not yet seen the client's latest activity.
                begun = Instant::now();
            }
        }
    }
}

impl Drop for KeptWaiting<'_> {
    fn drop(&mut self) {
        self.0.set(Some(false));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{advance, sleep, timeout};

    const TIME: Duration = Duration::from_secs(8);

    async fn is_silent_within(activity: &LastActivity, seconds: u64) -> bool {
        timeout(Duration::from_secs(seconds), activity.silence(TIME)).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_is_silent_once_it_has_done_nothing_for_the_whole_time() {
        let activity = LastActivity::now();
        assert!(!is_silent_within(&activity, 7).await);
        assert!(is_silent_within(&activity, 9).await);
        let noting = async {
            sleep(Duration::from_secs(5)).await;
            activity.note();
            sleep(Duration::from_secs(60)).await;
        };
        tokio::select! {
            () = noting => panic!("never silent"),
            is_silent = is_silent_within(&activity, 12) => assert!(!is_silent),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_is_kept_waiting_is_not_silent() {
        let activity = LastActivity::now();
        let kept = activity.keep_waiting();
        activity.note();
        assert!(!is_silent_within(&activity, 60).await);
        drop(kept);
        assert!(!is_silent_within(&activity, 7).await);
        assert!(is_silent_within(&activity, 9).await);
    }

    #[tokio::test(start_paused = true)]
    async fn time_in_which_this_process_was_suspended_does_not_count() {
        let activity = LastActivity::now();
        let mut silence = std::pin::pin!(activity.silence(TIME));
        assert!(futures_util::poll!(silence.as_mut()).is_pending());
        advance(Duration::from_secs(60)).await;
        assert!(futures_util::poll!(silence.as_mut()).is_pending());
        assert!(timeout(Duration::from_secs(7), silence.as_mut()).await.is_err());
        assert!(timeout(Duration::from_secs(2), silence).await.is_ok());
    }
}
