//! Connections for `ALTER TABLE`, behind which all other statements on the table queue while it
//! waits for its lock.

use super::supervision::Activity;
use super::{Borrowed, Failure, NOT_REUSABLE, Pool};
use mysql_async::prelude::Queryable;
use tokio::time::{sleep, timeout};

impl Pool {
    /// Borrows a connection that waits at most a second for a table, and is not used again.
    pub(super) async fn borrow_to_alter(&self) -> Result<Borrowed, Failure> {
        let mut borrowed = self.borrow(None).await.map_err(Failure::NotSent)?;
        borrowed.generation = NOT_REUSABLE;
        if let Some(conn) = &mut borrowed.conn {
            let set = conn.query_drop("SET lock_wait_timeout = 1");
            let outcome = timeout(self.0.statement_timeout, set).await;
            outcome.map_err(|_| Failure::TimedOut)?.map_err(Failure::Sent)?;
        }
        Ok(borrowed)
    }

    /// Waits for a statement for as long as the server is running it.
    pub(in crate::store::mysql) async fn alter_without_timeout(
        &self,
        statement: &str,
    ) -> Result<(), Failure> {
        let mut borrowed = self.borrow_to_alter().await?;
        let Some(conn) = &mut borrowed.conn else {
            unreachable!("a borrowed connection is present until it is released")
        };
        let id = conn.id();
        let outcome = tokio::select! {
            biased;
            outcome = conn.query_drop(statement) => outcome,
            () = self.until_idle(id) => return Err(Failure::TimedOut),
        };
        self.note_outcome(Ok(outcome))?;
        borrowed.give_back();
        Ok(())
    }

    /// Waits until connection `id` is gone or idle, so that its response must have been lost.
    async fn until_idle(&self, id: u32) {
        loop {
            sleep(self.0.statement_timeout).await;
            if matches!(self.activity(id).await, Ok(Activity::Idle)) {
                // The response may be on its way.
                return sleep(self.0.statement_timeout).await;
            }
        }
    }
}
