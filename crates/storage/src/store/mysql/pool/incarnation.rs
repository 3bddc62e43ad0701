//! Tracks which server process is behind the address, and sends writes only to that one
//! ([`ServerPin`] says why).
//!
//! The server is identified by a statement that starts with a write, so that a proxy which splits
//! reads from writes sends it to the primary. Polls of the log report the server that they ran on,
//! which shows a failover, a demoted primary and such a proxy at no extra cost.

use super::{Failure, LockWait, NotConnected, Pool};
use crate::store::error::{mysql_is_null, mysql_is_read_only};
use crate::store::mysql::requirements::{INCARNATION, Responder};
use crate::store::mysql::rows::Cells;
use crate::store::server_pin::ServerPin;
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// The minimum interval between reconnects while connections seem to reach the wrong server.
const RECONNECT_EVERY: Duration = Duration::from_secs(1);
const CHANGED: &str = "the database server has changed, and may have lost recent commits";
const SPLIT: &str = "reads and writes reach different database servers: turn off read/write \
    splitting in the proxy";

pub(super) struct Tracker(Mutex<State>);

struct State {
    /// `None` until the pool first writes, so a replica is never tracked.
    id: Option<u64>,
    /// When this server was first seen.
    since: ServerPin,
    changes: u64,
    reconnected_at: Option<Instant>,
    was_split: bool,
}

impl Tracker {
    pub(super) fn new() -> Tracker {
        let since = ServerPin::now();
        let state = State { id: None, since, changes: 0, reconnected_at: None, was_split: false };
        Tracker(Mutex::new(state))
    }
}

/// A write that changes nothing, and fails if `condition` is true. The server does not run the
/// statements that follow a failed one in the same packet.
fn fail_if(condition: &str) -> String {
    format!(
        "INSERT INTO quokka_barrier (slot, writes) SELECT NULL, NULL FROM DUAL WHERE {condition}"
    )
}

fn most(counts: Vec<u64>) -> u64 {
    counts.into_iter().max().unwrap_or(0)
}

impl Pool {
    /// Whether another server has been seen since the pin.
    pub(in crate::store::mysql) fn has_server_changed(&self, pin: ServerPin) -> bool {
        self.0.tracker.0.lock().since > pin
    }

    /// The number of server changes seen.
    pub(in crate::store::mysql) fn server_changes(&self) -> u64 {
        self.0.tracker.0.lock().changes
    }

    /// Runs one statement that changes rows other than by an append, and returns how many it
    /// changed. Waits only briefly for locks, because others may be waiting behind it.
    pub(in crate::store::mysql) async fn execute(&self, statement: &[u8]) -> Result<u64, Failure> {
        // On Vitess, a transaction also keeps both statements on one tablet.
        self.run_pinned(statement, self.shard().is_some()).await.map(most)
    }

    /// Like `execute`, for several statements in one transaction. Returns the count of each.
    pub(in crate::store::mysql) async fn transact(&self, text: &[u8]) -> Result<Vec<u64>, Failure> {
        let mut counts = self.run_pinned(text, true).await?;
        // Those of COMMIT, BEGIN and the check.
        counts.pop();
        Ok(counts.into_iter().skip(2).collect())
    }

    /// Like `execute`, for a statement that creates or drops a table or view.
    pub(in crate::store::mysql) async fn alter(&self, statement: &[u8]) -> Result<u64, Failure> {
        self.run_pinned(statement, false).await.map(most)
    }

    async fn run_pinned(
        &self,
        statement: &[u8],
        in_transaction: bool,
    ) -> Result<Vec<u64>, Failure> {
        let changed = || Failure::NotSent(NotConnected::Other(CHANGED.into()));
        let pin = ServerPin::current();
        let known = self.0.tracker.0.lock().id;
        let id = match known {
            Some(id) => id,
            None => self.identify().await?,
        };
        if self.has_server_changed(pin) {
            return Err(changed());
        }
        let check = fail_if(&format!("{INCARNATION} <> {id}"));
        let (begin, commit) = if in_transaction { ("BEGIN; ", "; COMMIT") } else { ("", "") };
        let text = [begin.as_bytes(), check.as_bytes(), b"; ", statement, commit.as_bytes()];
        match self.run_steps(&text.concat(), LockWait::Short).await {
            Ok(output) => Ok(output.counts),
            Err((_, Failure::Sent(error))) if mysql_is_null(&error) => {
                let is_same = self.identify().await? == id;
                Err(if is_same { Failure::Sent(error) } else { changed() })
            }
            Err((_, failure)) => Err(failure),
        }
    }

    /// Identifies the server that accepts writes, and records it.
    pub(in crate::store::mysql) async fn identify(&self) -> Result<u64, Failure> {
        let text = format!("{}; SELECT {INCARNATION}", fail_if("FALSE"));
        let row = self.query_steps(text.as_bytes()).await?.pop();
        let id =
            row.and_then(|row| Cells::new(row).number("incarnation").ok()).ok_or_else(|| {
                Failure::NotSent(NotConnected::Other("the server does not identify itself".into()))
            })?;
        self.adopt(id);
        Ok(id)
    }

    fn adopt(&self, id: u64) {
        let mut state = self.0.tracker.0.lock();
        if state.id.replace(id).is_some_and(|known| known != id) {
            // First, so that no work which starts from now on reads from the former server.
            self.drop_idle();
            (state.since, state.changes) = (ServerPin::now(), state.changes + 1);
            tracing::warn!(shard = self.shard().map(ToString::to_string), "{CHANGED}");
        }
    }

    /// Records the server that ran a read. Fails if that is not the server that accepts writes,
    /// because its rows may be stale and must not be mistaken for lost commits.
    pub(in crate::store::mysql) async fn observe(&self, by: Responder) -> Result<(), Failure> {
        let Some(known) = self.0.tracker.0.lock().id else { return Ok(()) };
        if by.is_read_only || by.incarnation != known {
            // After a switchover, open connections still lead to the former primary.
            self.reconnect();
        }
        let mut is_split = false;
        if by.incarnation != known {
            match self.identify().await {
                Ok(writer) => is_split = writer != by.incarnation,
                Err(Failure::Sent(error)) if mysql_is_read_only(&error) => {
                    self.adopt(by.incarnation)
                }
                Err(failure) => return Err(failure),
            }
        }
        // Log only on the second occurrence: one read in flight during a failover looks the same.
        if std::mem::replace(&mut self.0.tracker.0.lock().was_split, is_split) && is_split {
            tracing::error!("{SPLIT}");
        }
        if is_split { Err(Failure::NotSent(NotConnected::Other(SPLIT.into()))) } else { Ok(()) }
    }

    fn reconnect(&self) {
        let mut state = self.0.tracker.0.lock();
        if state.reconnected_at.is_none_or(|at| at.elapsed() >= RECONNECT_EVERY) {
            state.reconnected_at = Some(Instant::now());
            self.drop_idle();
        }
    }
}
