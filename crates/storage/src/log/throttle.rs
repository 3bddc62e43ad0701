//! Keeps background work from slowing down the commands of clients.
//!
//! Clients are busy during a period if this node was appending their commands at some time in it.
//! Work pauses after each step during which they were, so rare commands slow it down rarely.
//! Timers, jobs and migrations are not clients: background work does not yield to itself.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The work that yields to clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Background {
    /// Reads, writes or deletes events for the archive.
    Archive,
    /// Sets the expiry timers of stored documents.
    ExpiryScan,
    /// Runs or tries a job.
    Job,
    /// Migrates stored documents.
    Migration,
    /// Reads rows for a query that no index serves.
    QueryScan,
    /// Fills a unique index.
    UniqueBuild,
    /// Fills a view from the newest states.
    ViewBuild,
}

impl Background {
    /// The pause after a step of this duration. It is shortest for the work that a deploy waits
    /// for, and longest for that which any caller can start.
    pub fn pause_after(self, step: Duration) -> Duration {
        match self {
            Background::Migration | Background::UniqueBuild | Background::ViewBuild => step / 2,
            Background::ExpiryScan => step,
            Background::Archive | Background::Job => step * 2,
            Background::QueryScan => step * 5,
        }
    }
}

/// The commands of clients that this node appends.
#[derive(Default)]
pub struct Clients(Mutex<Activity>);

#[derive(Default)]
struct Activity {
    commands: u64,
    appends_in_flight: usize,
    last_ended: Option<Instant>,
}

/// An append of their commands, until it is dropped.
pub struct ClientAppend<'c>(&'c Clients);

impl Drop for ClientAppend<'_> {
    fn drop(&mut self) {
        let mut activity = self.0.0.lock();
        activity.appends_in_flight -= 1;
        activity.last_ended = Some(Instant::now());
    }
}

impl Clients {
    /// Counts an append with this many of their commands.
    pub fn append(&self, commands: usize) -> Option<ClientAppend<'_>> {
        (commands > 0).then(|| {
            let mut activity = self.0.lock();
            activity.commands += commands as u64;
            activity.appends_in_flight += 1;
            ClientAppend(self)
        })
    }

    /// Whether they were busy in the `period` until now.
    pub fn were_busy(&self, period: Duration) -> bool {
        let Activity { appends_in_flight, last_ended, .. } = *self.0.lock();
        appends_in_flight > 0 || last_ended.is_some_and(|ended| ended.elapsed() < period)
    }

    pub(super) fn throttle(&self, work: Background) -> Throttle<'_> {
        Throttle { clients: self, work, began: Instant::now() }
    }

    /// The number of their commands so far.
    pub fn commands(&self) -> u64 {
        self.0.lock().commands
    }
}

/// One step of background work.
pub struct Throttle<'l> {
    clients: &'l Clients,
    work: Background,
    began: Instant,
}

impl Throttle<'_> {
    /// Ends the step, and pauses if clients were busy during it.
    pub async fn pause(self) {
        let step = self.began.elapsed();
        if self.clients.were_busy(step) {
            sleep(self.work.pause_after(step)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_step_is_followed_by_a_pause_only_if_a_client_has_met_it() {
        let millis = |count| sleep(Duration::from_millis(count));
        // The step lasts from 10 to 20 ms.
        for (commands, from, until, pause) in [
            (1, 0, 9, 0),
            (1, 0, 11, 20),
            (1, 12, 13, 20),
            (1, 0, 99, 20),
            (0, 0, 99, 0),
            (1, 21, 22, 0),
        ] {
            let clients = Clients::default();
            let append = async {
                millis(from).await;
                let _in_flight = clients.append(commands);
                millis(until - from).await;
            };
            let step = async {
                millis(10).await;
                let (began, throttle) = (Instant::now(), clients.throttle(Background::Archive));
                millis(10).await;
                throttle.pause().await;
                began.elapsed().as_millis() - 10
            };
            assert_eq!(tokio::join!(append, step).1, pause, "{commands} from {from} to {until}");
        }
    }
}
