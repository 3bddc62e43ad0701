//! Tracks which server process is behind the address, and sends writes only to that one
//! ([`ServerPin`] says why).
//!
//! The server is identified by a statement that starts with a write, so that a proxy which splits
//! reads from writes sends it to the primary. Polls of the log report the server that they ran on,
//! which shows a failover, a demoted primary and such a proxy at no extra cost. Once a poll
//! suggests such a proxy, every read is preceded by a test, and refused while the test fails.

use super::{Failure, LockWait, NotConnected, Pool, lock_wait};
use crate::store::error::{mysql_is_null, mysql_is_read_only};
use crate::store::mysql::requirements::{INCARNATION, Responder};
use crate::store::mysql::rows::Cells;
use crate::store::server_pin::ServerPin;
use mysql_async::Row;
use parking_lot::Mutex;
use quokka_platform::task::BoxFuture;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The minimum interval between reconnects while connections seem to reach the wrong server.
const RECONNECT_EVERY: Duration = Duration::from_secs(1);
/// How long reads stay refused after a failed test. A proxy may send some of them to the primary.
const SPLIT_FOR: Duration = Duration::from_secs(3);
const CHANGED: &str = "the database server has changed, and may have lost recent commits";
const SPLIT: &str = "reads and writes reach different database servers: turn off read/write \
    splitting in the proxy";

pub(super) struct Tracker {
    state: Mutex<State>,
    /// Whether a read has reached another server than writes do. A read that is in flight during
    /// a failover does so too.
    suspects_split: AtomicBool,
}

struct State {
    /// `None` until the pool first writes, so a replica is never tracked.
    id: Option<u64>,
    /// When this server was first seen.
    since: ServerPin,
    changes: u64,
    reconnected_at: Option<Instant>,
    /// When the test of [`Pool::refuse_split`] last failed.
    split_at: Option<Instant>,
}

impl Tracker {
    pub(super) fn new() -> Tracker {
        let since = ServerPin::now();
        let state = State { id: None, since, changes: 0, reconnected_at: None, split_at: None };
        Tracker { state: Mutex::new(state), suspects_split: AtomicBool::new(false) }
    }

    /// Whether reads must pass [`Pool::refuse_split`].
    pub(super) fn suspects_split(&self) -> bool {
        self.suspects_split.load(Ordering::Relaxed)
    }

    /// Records the result of a test, and returns whether reads are refused.
    fn record_test(&self, is_split: bool, now: Instant) -> bool {
        let mut state = self.state.lock();
        if is_split && state.split_at.replace(now).is_none() {
            tracing::error!("{SPLIT}");
        }
        state.split_at = state.split_at.filter(|at| now.duration_since(*at) < SPLIT_FOR);
        let is_refused = state.split_at.is_some();
        self.suspects_split.store(is_refused, Ordering::Relaxed);
        is_refused
    }
}

/// A write that changes nothing, and fails if `condition` is true. The server does not run the
/// statements that follow a failed one in the same packet.
fn fail_if(condition: &str) -> String {
    format!(
        "INSERT INTO quokka_barrier (slot, writes) SELECT NULL, NULL FROM DUAL WHERE {condition}"
    )
}

fn split() -> Failure {
    Failure::NotSent(NotConnected::Other(SPLIT.into()))
}

fn incarnation_in(row: Option<Row>) -> Result<u64, Failure> {
    row.and_then(|row| Cells::new(row).number("incarnation").ok()).ok_or_else(|| {
        Failure::NotSent(NotConnected::Other("the server does not identify itself".into()))
    })
}

/// Joins statements to packets of at most `bytes_max` bytes. A larger statement gets its own.
fn packets(statements: &[&[u8]], bytes_max: usize) -> Vec<Vec<u8>> {
    const SEPARATOR: &[u8] = b"; ";
    let mut packets: Vec<Vec<u8>> = Vec::new();
    for statement in statements {
        match packets.last_mut() {
            Some(packet) if packet.len() + SEPARATOR.len() + statement.len() <= bytes_max => {
                packet.extend_from_slice(SEPARATOR);
                packet.extend_from_slice(statement);
            }
            Some(_) | None => packets.push(statement.to_vec()),
        }
    }
    packets
}

fn most(counts: Vec<u64>) -> u64 {
    counts.into_iter().max().unwrap_or(0)
}

impl Pool {
    /// Whether another server has been seen since the pin.
    pub(in crate::store::mysql) fn has_server_changed(&self, pin: ServerPin) -> bool {
        self.0.tracker.state.lock().since > pin
    }

    /// The server that was seen last.
    pub(in crate::store::mysql) fn server_id(&self) -> Option<u64> {
        self.0.tracker.state.lock().id
    }

    /// The number of server changes seen.
    pub(in crate::store::mysql) fn server_changes(&self) -> u64 {
        self.0.tracker.state.lock().changes
    }

    /// Runs one statement that changes rows other than by an append, and returns how many it
    /// changed. Waits only briefly for locks, because others may be waiting behind it.
    pub(in crate::store::mysql) async fn execute(&self, statement: &[u8]) -> Result<u64, Failure> {
        // On Vitess, a transaction also keeps both statements on one tablet.
        self.run_pinned(&[statement], self.shard().is_some(), usize::MAX).await.map(most)
    }

    /// Like `execute`, for several statements in one transaction, which are sent in packets of at
    /// most `packet_max` bytes. Returns the count of each.
    pub(in crate::store::mysql) async fn transact(
        &self,
        statements: &[&[u8]],
        packet_max: usize,
    ) -> Result<Vec<u64>, Failure> {
        let mut counts = self.run_pinned(statements, true, packet_max).await?;
        // Those of COMMIT, BEGIN and the check.
        counts.pop();
        Ok(counts.into_iter().skip(2).collect())
    }

    /// Like `execute`, for a statement that creates or drops a table or view.
    pub(in crate::store::mysql) async fn alter(&self, statement: &[u8]) -> Result<u64, Failure> {
        let _permit = self.0.alter_permits.acquire().await;
        self.run_pinned(&[statement], false, usize::MAX).await.map(most)
    }

    /// Like `alter`, but waits for its lock for only a second, because the statements of other
    /// clients queue behind it. Vitess has no such setting.
    pub(in crate::store::mysql) async fn alter_with_short_wait(
        &self,
        statement: &[u8],
    ) -> Result<u64, Failure> {
        if self.is_vitess() {
            return self.alter(statement).await;
        }
        // After a failure, the connection is closed instead.
        let restore = format!("SET lock_wait_timeout = {}", lock_wait(self.0.statement_timeout));
        let statements = [b"SET lock_wait_timeout = 1", statement, restore.as_bytes()];
        self.run_pinned(&statements, false, usize::MAX).await.map(most)
    }

    async fn run_pinned(
        &self,
        statements: &[&[u8]],
        in_transaction: bool,
        packet_max: usize,
    ) -> Result<Vec<u64>, Failure> {
        let changed = || Failure::NotSent(NotConnected::Other(CHANGED.into()));
        let pin = ServerPin::current();
        let known = self.0.tracker.state.lock().id;
        let id = match known {
            Some(id) => id,
            None => self.identify().await?,
        };
        if self.has_server_changed(pin) {
            return Err(changed());
        }
        let check = fail_if(&format!("{INCARNATION} <> {id}"));
        let mut all = [&[check.as_bytes()], statements].concat();
        if in_transaction {
            all.insert(0, b"BEGIN");
            all.push(b"COMMIT");
        }
        let packets = packets(&all, packet_max);
        let packets = Vec::from_iter(packets.iter().map(Vec::as_slice));
        match self.run_packets(&packets, LockWait::Short).await {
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
        let id = incarnation_in(self.query_steps(text.as_bytes()).await?.pop())?;
        self.adopt(id);
        Ok(id)
    }

    fn adopt(&self, id: u64) {
        let mut state = self.0.tracker.state.lock();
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
        if !self.is_other_than_writer(by).await? {
            return Ok(());
        }
        self.0.tracker.suspects_split.store(true, Ordering::Relaxed);
        Err(split())
    }

    /// Tests which server a read reaches now. Fails if it is not the one that accepts writes, or
    /// was not a moment ago.
    pub(super) fn refuse_split(&self) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            let select = format!("SELECT {INCARNATION}");
            let mut output = self.read_once(select.as_bytes(), None, usize::MAX).await?;
            let incarnation = incarnation_in(output.rows.pop())?;
            let by = Responder { incarnation, is_read_only: false };
            let is_split = self.is_other_than_writer(by).await?;
            if self.0.tracker.record_test(is_split, Instant::now()) { Err(split()) } else { Ok(()) }
        })
    }

    async fn is_other_than_writer(&self, by: Responder) -> Result<bool, Failure> {
        let Some(known) = self.0.tracker.state.lock().id else { return Ok(false) };
        if by.is_read_only || by.incarnation != known {
            // After a switchover, open connections still lead to the former primary.
            self.reconnect();
        }
        if by.incarnation == known {
            return Ok(false);
        }
        match self.identify().await {
            Ok(writer) => Ok(writer != by.incarnation),
            Err(Failure::Sent(error)) if mysql_is_read_only(&error) => {
                self.adopt(by.incarnation);
                Ok(false)
            }
            Err(failure) => Err(failure),
        }
    }

    fn reconnect(&self) {
        let mut state = self.0.tracker.state.lock();
        if state.reconnected_at.is_none_or(|at| at.elapsed() >= RECONNECT_EVERY) {
            state.reconnected_at = Some(Instant::now());
            self.drop_idle();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_share_a_packet_while_they_fit() {
        let statements = ["a", "bb", "cccccccc", "d", "e"].map(str::as_bytes);
        assert_eq!(packets(&statements, 5), ["a; bb", "cccccccc", "d; e"].map(str::as_bytes));
        assert_eq!(packets(&statements, usize::MAX), [b"a; bb; cccccccc; d; e"]);
    }

    #[test]
    fn reads_are_refused_only_after_a_failed_test_and_until_tests_keep_passing() {
        let (tracker, began) = (Tracker::new(), Instant::now());
        tracker.suspects_split.store(true, Ordering::Relaxed);
        for (after, is_split, is_refused) in [
            (Duration::ZERO, false, false),
            (Duration::ZERO, true, true),
            (SPLIT_FOR / 2, false, true),
            (SPLIT_FOR * 2, true, true),
            (SPLIT_FOR * 3, false, false),
        ] {
            assert_eq!(tracker.record_test(is_split, began + after), is_refused, "{after:?}");
            assert_eq!(tracker.suspects_split(), is_refused, "{after:?}");
        }
    }
}
