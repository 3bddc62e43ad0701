//! Appends and multi-statement packets.

use super::write_permits::{Tables, WritePermit};
use super::{Borrowed, Failure, LockWait, Mode, NOT_REUSABLE, NotConnected, Pool, QueryOutput};
use mysql_async::prelude::Queryable;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

/// How many connections of a pool may append at once.
pub(super) fn writes_max(size: usize) -> usize {
    (size - size / 4).max(1)
}

impl Borrowed {
    /// Keeps the connection after a duplicate key, once it is certain to have no transaction.
    ///
    /// `KILL QUERY` can skip the handler that rolls back a compound statement, and the server still
    /// reports the duplicate key. The next `START TRANSACTION` would commit the earlier rows.
    pub(super) async fn give_back_after_conflict(mut self, statement: &[u8]) {
        let Some(conn) = self.conn.as_mut().filter(|_| self.generation != NOT_REUSABLE) else {
            return;
        };
        let is_autocommit = statement.starts_with(b"INSERT ");
        let limit = self.pool.statement_timeout;
        if is_autocommit || matches!(timeout(limit, conn.query_drop("ROLLBACK")).await, Ok(Ok(())))
        {
            self.give_back();
        }
    }
}

impl Pool {
    /// How many appends may be in flight.
    pub(in crate::store::mysql) fn writes_max(&self) -> usize {
        writes_max(self.0.size)
    }

    /// Runs a statement that appends events. Appends may use only part of the pool.
    pub(in crate::store::mysql) async fn append(
        &self,
        tables: &Tables<'_>,
        statement: &[u8],
        lock_wait: LockWait,
    ) -> Result<(), Failure> {
        self.insert(tables, statement, lock_wait).await.map(drop)
    }

    /// Like `append`, but returns the insert id: that of the acknowledgement, unless the statement
    /// has selected one.
    pub(in crate::store::mysql) async fn insert(
        &self,
        tables: &Tables<'_>,
        statement: &[u8],
        lock_wait: LockWait,
    ) -> Result<Option<u64>, Failure> {
        let _permit = self.write_permit(tables).await?;
        let borrowed = self.borrow_to_commit(lock_wait).await;
        let outcome = self.run(borrowed, statement, None, usize::MAX).await;
        self.note_append(outcome.as_ref().err());
        let selected = |output: &QueryOutput| output.rows.first()?.get_opt(0)?.ok();
        outcome.map(|output| selected(&output).or(output.insert_id))
    }

    /// Like `append`, for several statements. See [`Pool::run_steps`].
    pub(in crate::store::mysql) async fn append_in_steps(
        &self,
        tables: &Tables<'_>,
        text: &[u8],
    ) -> Result<(), (usize, Failure)> {
        let _permit = self.write_permit(tables).await.map_err(|failure| (0, failure))?;
        let outcome = self.run_packets(&[text], LockWait::Long).await;
        self.note_append(outcome.as_ref().err().map(|(_, failure)| failure));
        outcome.map(drop)
    }

    /// The error number with which all appends keep failing, if they do.
    pub(in crate::store::mysql) fn refuses_appends(&self) -> Option<u16> {
        self.0.refusals.lasting()
    }

    fn note_append(&self, failure: Option<&Failure>) {
        match failure {
            None => {
                self.0.refusals.note_success();
                self.refresh_in_background();
            }
            Some(Failure::Sent(error)) => self.0.refusals.note(error, self.is_vitess()),
            Some(Failure::NotSent(_) | Failure::TimedOut) => {}
        }
    }

    /// Runs several statements in one packet, stopping at the first failure. An error includes the
    /// number of statements that succeeded, or one fewer.
    pub(super) async fn run_steps(
        &self,
        text: &[u8],
        lock_wait: LockWait,
    ) -> Result<QueryOutput, (usize, Failure)> {
        let borrowed = self.borrow_to_write(lock_wait).await;
        self.send_packets(borrowed, &[text]).await
    }

    /// Like [`Pool::run_steps`], for writes that must be durable, in several packets on one
    /// connection. Each has its own timeout.
    pub(super) async fn run_packets(
        &self,
        packets: &[&[u8]],
        lock_wait: LockWait,
    ) -> Result<QueryOutput, (usize, Failure)> {
        let borrowed = self.borrow_to_commit(lock_wait).await;
        self.send_packets(borrowed, packets).await
    }

    async fn send_packets(
        &self,
        borrowed: Result<Borrowed, NotConnected>,
        packets: &[&[u8]],
    ) -> Result<QueryOutput, (usize, Failure)> {
        let mut borrowed = borrowed.map_err(|reason| (0, Failure::NotSent(reason)))?;
        let Some(conn) = &mut borrowed.conn else {
            unreachable!("a borrowed connection is present until it is released")
        };
        let mut output = QueryOutput { is_all: true, ..QueryOutput::default() };
        let mut done = 0;
        for packet in packets {
            let steps = async {
                let mut results = conn.query_iter(*packet).await?;
                loop {
                    output.counts.push(results.affected_rows());
                    if results.is_empty() {
                        return results.drop_result().await;
                    }
                    results.for_each(|row| output.rows.push(row)).await?;
                    done += 1;
                }
            };
            // After a failure the connection is closed, which ends its transaction.
            let outcome = timeout(self.0.statement_timeout, steps).await;
            self.note_outcome(outcome).map_err(|failure| (done, failure))?;
        }
        borrowed.give_back();
        Ok(output)
    }

    async fn write_permit(
        &self,
        tables: &Tables<'_>,
    ) -> Result<(WritePermit<'_>, Vec<OwnedSemaphorePermit>), Failure> {
        let permit = timeout(self.0.statement_timeout, self.0.write_permits.acquire(tables)).await;
        let permit = permit.ok().and_then(Result::ok).ok_or_else(|| {
            Failure::NotSent(NotConnected::Other("all connections for writing are busy".into()))
        })?;
        // The tables are sorted, so appends cannot deadlock here.
        let mut shares = Vec::with_capacity(tables.len());
        for table in tables {
            shares.push(self.share_of(table).await?);
        }
        Ok((permit, shares))
    }

    /// On Vitess, always uses the default lock wait. A session that changes settings while it
    /// targets a shard reserves a connection to that server, and cannot take part in a two-phase
    /// commit.
    pub(super) async fn borrow_to_write(
        &self,
        lock_wait: LockWait,
    ) -> Result<Borrowed, NotConnected> {
        let lock_wait = if self.shard().is_some() { LockWait::Long } else { lock_wait };
        self.borrow(Some(Mode::Waits(lock_wait))).await
    }
}
