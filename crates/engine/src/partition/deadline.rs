//! How long the sender of a command waits.
//!
//! A line of a bulk request may wait behind thousands of others. Its timeout therefore counts from
//! the last time that its queue moved, so it times out only if the queue stalls.

use super::command::{Command, WhenFull};
use parking_lot::Mutex;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Who sends a command, as far as that matters under load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    /// A client that waits for this command alone.
    Single,
    /// A bulk request.
    Bulk,
    /// A task, or quokka itself.
    Background,
}

impl Class {
    pub(crate) fn of(command: &Command, when_full: WhenFull) -> Class {
        match when_full {
            _ if !command.command_id.is_from_client() => Class::Background,
            WhenFull::Refuse => Class::Single,
            WhenFull::Wait => Class::Bulk,
        }
    }
}

/// When a queue last completed a command. Clones share the time.
#[derive(Clone, Default)]
pub(crate) struct Progress(Arc<Mutex<Option<Instant>>>);

impl Progress {
    pub(crate) fn note(&self, now: Instant) {
        *self.0.lock() = Some(now);
    }
}

#[derive(Clone)]
pub(crate) struct Deadline {
    earliest: Instant,
    /// The queue whose progress extends it, and by how much.
    extension: Option<(Progress, Duration)>,
}

impl From<Instant> for Deadline {
    fn from(earliest: Instant) -> Deadline {
        Deadline { earliest, extension: None }
    }
}

impl Deadline {
    /// The deadline of a command that is sent now, to a queue with this `progress`.
    pub(crate) fn new(timeout: Duration, class: Class, progress: &Progress) -> Deadline {
        let extension = (class == Class::Bulk).then(|| (progress.clone(), timeout));
        Deadline { earliest: Instant::now() + timeout, extension }
    }

    /// The same deadline, `margin` sooner.
    pub(crate) fn sooner_by(&self, margin: Duration) -> Deadline {
        let shorten =
            |(progress, timeout): (_, Duration)| (progress, timeout.saturating_sub(margin));
        Deadline {
            earliest: self.earliest - margin,
            extension: self.extension.clone().map(shorten),
        }
    }

    /// The deadline without any extension.
    pub(crate) fn earliest(&self) -> Instant {
        self.earliest
    }

    /// The deadline as of now. It never moves back.
    pub(crate) fn at(&self) -> Instant {
        let Some((progress, timeout)) = &self.extension else { return self.earliest };
        progress.0.lock().map_or(self.earliest, |moved| self.earliest.max(moved + *timeout))
    }

    /// Returns `None` if the future is not ready by `grace` after the deadline.
    pub(crate) async fn run<F: Future>(&self, grace: Duration, future: F) -> Option<F::Output> {
        let mut future = pin!(future);
        loop {
            let deadline = self.at();
            match timeout_at(deadline + grace, &mut future).await {
                Ok(output) => return Some(output),
                Err(_) if self.at() == deadline => return None,
                Err(_) => {}
            }
        }
    }
}
