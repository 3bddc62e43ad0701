//! Limits the time of a running statement, and asks the server to stop one that nobody waits for.

use super::{Abort, Failure, NOT_REUSABLE, Pool};
use crate::store::long_reads;
use mysql_async::Row;
use quokka_platform::task;
use scopeguard::ScopeGuard;
use std::future::pending;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How often within the statement timeout the server is asked whether it works on a long read.
const POLLS_PER_TIMEOUT: u32 = 4;
/// How long a poll or a kill waits for one of the pool's connections.
const POOL_WAIT_MAX: Duration = Duration::from_millis(250);

/// What a connection is doing, according to its server.
pub(super) enum Activity {
    Working,
    WaitingForLock,
    /// It runs no statement, or is gone.
    Idle,
}

impl Pool {
    /// Applies the timeout and `abort` to a statement on connection `id`, whose `generation` it
    /// changes if the connection must not be reused.
    pub(super) async fn supervise<T>(
        &self,
        id: u32,
        generation: &mut u64,
        abort: Option<Abort>,
        running: impl Future<Output = Result<T, mysql_async::Error>>,
    ) -> Result<T, Failure> {
        if matches!(abort, Some(Abort::Time(_))) && long_reads::are_allowed() {
            let outcome = Box::pin(self.while_working(id, running)).await?;
            return self.note_outcome(Ok(outcome));
        }
        let give_up = async {
            match abort {
                None => return pending().await,
                Some(Abort::Time(time)) => sleep(time).await,
                Some(Abort::Locks(interval)) => Box::pin(self.until_stalled(id, interval)).await,
            }
            // The kill may still be in flight when the statement ends, and would hit the next one.
            *generation = NOT_REUSABLE;
            // Boxed because this recurses.
            Box::pin(self.kill_query(id)).await;
            pending().await
        };
        let outcome = tokio::select! {
            outcome = timeout(self.0.statement_timeout, running) => outcome,
            never = give_up => never,
        };
        self.note_outcome(outcome)
    }

    /// Waits for a statement as long as the server works on it. Kills it on timeout, or if this
    /// future is dropped.
    async fn while_working<F: Future>(&self, id: u32, running: F) -> Result<F::Output, Failure> {
        let abandoned = scopeguard::guard(self, |pool| pool.kill_in_background(id));
        let outcome = tokio::select! {
            biased;
            outcome = running => outcome,
            () = self.until_unconfirmed(id) => return Err(Failure::TimedOut),
        };
        ScopeGuard::into_inner(abandoned);
        Ok(outcome)
    }

    /// Polls until the server has not confirmed for the statement timeout that it works on the
    /// statement of a connection. Only a poll that fails casts doubt on the other connections.
    async fn until_unconfirmed(&self, id: u32) {
        let mut confirmed_at = Instant::now();
        while confirmed_at.elapsed() < self.0.statement_timeout {
            sleep(self.0.statement_timeout / POLLS_PER_TIMEOUT).await;
            if matches!(self.activity(id).await, Ok(Activity::Working)) {
                confirmed_at = Instant::now();
            }
        }
    }

    /// Polls until the server does not confirm that it works on the statement of a connection.
    async fn until_stalled(&self, id: u32, interval: Duration) {
        loop {
            sleep(interval).await;
            if !matches!(self.activity(id).await, Ok(Activity::Working)) {
                return;
            }
        }
    }

    pub(super) async fn activity(&self, id: u32) -> Result<Activity, Failure> {
        // MySQL's information_schema.PROCESSLIST fails while any statement has an emoji.
        let rows = self.query_as_supervisor(b"SHOW PROCESSLIST").await?;
        let is_own = |row: &&Row| row.get_opt("Id") == Some(Ok(id));
        let Some(row) = rows.iter().find(is_own) else { return Ok(Activity::Idle) };
        let text = |column: &str| row.get_opt::<Vec<u8>, _>(column).and_then(Result::ok);
        let state = text("State").unwrap_or_default();
        Ok(if text("Command").is_none_or(|command| command != b"Query") {
            Activity::Idle
        } else if state.starts_with(b"Waiting for") && state.ends_with(b"lock") {
            Activity::WaitingForLock
        } else {
            Activity::Working
        })
    }

    /// The result is ignored: the outcome of the killed statement shows whether it worked.
    async fn kill_query(&self, id: u32) {
        let _ = self.query_as_supervisor(format!("KILL QUERY {id}").as_bytes()).await;
    }

    /// Uses an additional connection if the pool stays full, as it may with supervised statements.
    async fn query_as_supervisor(&self, statement: &[u8]) -> Result<Vec<Row>, Failure> {
        let borrowed = match timeout(POOL_WAIT_MAX, self.borrow(None)).await {
            Ok(borrowed) => borrowed,
            Err(_) => self.borrow_from(&self.0.supervisor_permit, None).await,
        };
        Ok(self.run(borrowed, statement, None, usize::MAX).await?.rows)
    }

    fn kill_in_background(&self, id: u32) {
        // Without a runtime the process is exiting.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let pool = self.clone();
            task::spawn_on(&runtime, async move { pool.kill_query(id).await });
        }
    }
}
