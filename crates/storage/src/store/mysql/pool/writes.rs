//! Appends, and packets of several statements.

use super::{Answer, Borrowed, Failure, LockWait, Mode, NotConnected, Pool};
use mysql_async::prelude::Queryable;
use tokio::sync::SemaphorePermit;
use tokio::time::timeout;

impl Pool {
    /// Runs a statement that appends events. Not all connections are ever used for these.
    pub(in crate::store::mysql) async fn append(
        &self,
        statement: &[u8],
        lock_wait: LockWait,
    ) -> Result<(), Failure> {
        let _permit = self.write_permit().await?;
        let borrowed = self.borrow_to_write(lock_wait).await;
        let outcome = self.run(borrowed, statement, None, usize::MAX).await;
        self.note_append(outcome.as_ref().err());
        outcome.map(drop)
    }

    /// The same for several statements, as [`Pool::run_steps`] runs them.
    pub(in crate::store::mysql) async fn append_in_steps(
        &self,
        text: &[u8],
    ) -> Result<(), (usize, Failure)> {
        let _permit = self.write_permit().await.map_err(|failure| (0, failure))?;
        let outcome = self.run_steps(text, LockWait::Long).await;
        self.note_append(outcome.as_ref().err().map(|(_, failure)| failure));
        outcome.map(drop)
    }

    /// The error number with which the server keeps refusing all appends, if it does.
    pub(in crate::store::mysql) fn refuses_appends(&self) -> Option<u16> {
        self.0.refusals.lasting()
    }

    fn note_append(&self, failure: Option<&Failure>) {
        match failure {
            None => self.0.refusals.note_success(),
            Some(Failure::Sent(error)) => self.0.refusals.note(error, self.is_vitess()),
            Some(Failure::NotSent(_) | Failure::TimedOut) => {}
        }
    }

    /// Runs several statements in one packet; none runs after one that fails. A failure comes with
    /// the number of statements that have succeeded, or one fewer. Of the counts of changed rows,
    /// the largest is returned.
    pub(super) async fn run_steps(
        &self,
        text: &[u8],
        lock_wait: LockWait,
    ) -> Result<Answer, (usize, Failure)> {
        let borrowed = self.borrow_to_write(lock_wait).await;
        let mut borrowed = borrowed.map_err(|reason| (0, Failure::NotSent(reason)))?;
        let Some(conn) = &mut borrowed.conn else {
            unreachable!("a connection is taken out only at its end")
        };
        let mut done = 0;
        let steps = async {
            let mut answer = Answer { rows: Vec::new(), is_all: true, touched: 0 };
            let mut results = conn.query_iter(text).await?;
            loop {
                answer.touched = answer.touched.max(results.affected_rows());
                if results.is_empty() {
                    return results.drop_result().await.map(|()| answer);
                }
                results.for_each(|row| answer.rows.push(row)).await?;
                done += 1;
            }
        };
        // After a failure the connection is closed, which ends its transaction.
        let failure = match timeout(self.0.statement_timeout, steps).await {
            Ok(Ok(answer)) => {
                borrowed.give_back();
                return Ok(answer);
            }
            Ok(Err(error)) => {
                self.note_error(&error);
                Failure::Sent(error)
            }
            Err(_) => {
                self.drop_idle();
                Failure::TimedOut
            }
        };
        Err((done, failure))
    }

    async fn write_permit(&self) -> Result<SemaphorePermit<'_>, Failure> {
        let permit = timeout(self.0.statement_timeout, self.0.write_permits.acquire()).await;
        permit.ok().and_then(Result::ok).ok_or_else(|| {
            Failure::NotSent(NotConnected::Other("all connections for writing are busy".into()))
        })
    }

    /// On Vitess, a session that changes its settings while it names a shard keeps a connection of
    /// that server to itself, and cannot take part in a two-phase commit.
    pub(super) async fn borrow_to_write(
        &self,
        lock_wait: LockWait,
    ) -> Result<Borrowed, NotConnected> {
        let lock_wait = if self.shard().is_some() { LockWait::Long } else { lock_wait };
        self.borrow(Some(Mode::Waits(lock_wait))).await
    }
}
