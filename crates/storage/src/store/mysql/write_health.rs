//! Detects a server that passes the readiness probe but fails every append, for example because a
//! limit is exhausted or a privilege was revoked.

use crate::store::error::mysql_lasting_code;
use crate::store::error::vitess::of_mysql;
use mysql_async::Error;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// How long all appends must fail before the cause is considered persistent.
const LASTING_AFTER: Duration = Duration::from_secs(3);
/// A node that is not ready gets no commands that could show a recovery, so the verdict expires.
const EXPIRES_AFTER: Duration = Duration::from_secs(5);

/// The append errors since the last successful append.
#[derive(Default)]
pub(super) struct Refusals(Mutex<Option<Streak>>);

#[derive(Clone, Copy)]
struct Streak {
    first: Instant,
    last: Instant,
    code: u16,
}

impl Refusals {
    pub(super) fn note_success(&self) {
        *self.0.lock() = None;
    }

    pub(super) fn note(&self, error: &Error, is_vitess: bool) {
        let code = match is_vitess {
            true => of_mysql(error).and_then(|error| mysql_lasting_code(&Error::Server(error))),
            false => mysql_lasting_code(error),
        };
        let Some(code) = code else { return };
        let (mut streak, now) = (self.0.lock(), Instant::now());
        let ongoing = streak.filter(|streak| streak.last.elapsed() < EXPIRES_AFTER);
        *streak = Some(Streak { first: ongoing.map_or(now, |one| one.first), last: now, code });
    }

    /// The latest error number, if appends keep failing.
    pub(super) fn lasting(&self) -> Option<u16> {
        let Streak { first, last, code } = (*self.0.lock())?;
        (last - first >= LASTING_AFTER && last.elapsed() < EXPIRES_AFTER).then_some(code)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn refuse_for(refusals: &Refusals, code: u16, seconds: u64) {
        let (message, state) = (String::new(), "HY000".to_owned());
        let error = Error::Server(mysql_async::ServerError { code, message, state });
        for _ in 0..seconds {
            refusals.note(&error, false);
            tokio::time::advance(Duration::from_secs(1)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_unbroken_streak_of_errors_counts() {
        let refusals = Refusals::default();
        refuse_for(&refusals, 1062, 10).await;
        refuse_for(&refusals, 1197, 3).await;
        assert_eq!(refusals.lasting(), None);
        refuse_for(&refusals, 1461, 1).await;
        assert_eq!(refusals.lasting(), Some(1461));
        refusals.note_success();
        assert_eq!(refusals.lasting(), None);
        refuse_for(&refusals, 1197, 4).await;
        assert_eq!(refusals.lasting(), Some(1197));
        tokio::time::advance(EXPIRES_AFTER).await;
        assert_eq!(refusals.lasting(), None);
        refuse_for(&refusals, 1197, 1).await;
        assert_eq!(refusals.lasting(), None, "an expired streak does not continue");
    }
}
