//! The next batch of a partition, which is gathered and run while another one commits.

use super::run::{FinishedChunk, PendingChunk, Run};
use super::verdicts::Batch;
use crate::partition::command::{Command, CommandError};
use crate::partition::commit::written::Written;
use crate::partition::queue::{LookUp, Request};
use crate::partition::shared::{Options, PartitionContext};
use crate::partition::snapshot::Snapshot;
use quokka_platform::task::{self, Task};
use quokka_storage::log::Catalog;
use std::sync::Arc;
use tokio::time::Instant;

/// A batch before its commit.
#[derive(Default)]
pub(crate) struct Prepared {
    pub(crate) batch: Batch,
    pub(crate) lookups: Vec<LookUp>,
    /// The outcomes so far, based on the states that the previous batch writes. `None` if no
    /// handlers have run.
    pub(crate) run: Option<Run>,
    /// The chunk that is currently running. It is a task of its own, because it may hold a lock or
    /// a connection that the worker needs to finish the previous batch.
    running: Option<Task<Result<FinishedChunk, CommandError>>>,
    /// Whether running ahead failed, so that the whole batch must run again.
    must_rerun: bool,
    /// The total size of its requests.
    pub(crate) bytes: usize,
    /// When its first requests left the inbox.
    pub(crate) gathered_at: Option<Instant>,
}

impl Prepared {
    pub(crate) fn is_empty(&self) -> bool {
        self.batch.first_attempts.is_empty() && self.lookups.is_empty()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Whether there is room for more commands.
    pub(crate) fn can_grow(&self, options: &Options) -> bool {
        !self.must_rerun
            && self.batch.first_attempts.len() < options.batch_rows_max
            && self.bytes < options.batch_bytes_max
            && self
                .run
                .as_ref()
                .is_none_or(|run| !run.is_full() && run.bytes_left(options.batch_bytes_max) > 0)
    }

    /// Starts the handlers for the commands that have not run yet. `ahead` holds the states that
    /// the commit in flight writes, and `catalog` is the one that it builds on.
    pub(crate) fn start(
        &mut self,
        context: &Arc<PartitionContext>,
        ahead: &Written,
        catalog: &Arc<Catalog>,
    ) {
        let from = self.run.as_ref().map_or(0, |run| run.indices.len());
        let Some(handlers) = self
            .run
            .as_ref()
            .map(|run| run.snapshot.handlers.clone())
            .or_else(|| context.handlers.load_full())
        else {
            self.must_rerun = true;
            return;
        };
        if from == self.batch.first_attempts.len() {
            return;
        }
        let run = self.run.get_or_insert_with(|| {
            let read_start = context.shared.log.read_start();
            Run::new(Snapshot { read_start, catalog: catalog.clone(), handlers: handlers.clone() })
        });
        if ahead.is_hidden_from(&run.snapshot) {
            (self.run, self.must_rerun) = (None, true);
            return;
        }
        let known = |command: &Command| {
            let id = &command.entity_id;
            run.after(id)
                .cloned()
                .or_else(|| ahead.state(&context.partition, id, &run.snapshot))
                .or_else(|| context.known(id, &run.snapshot))
                .or_else(|| context.probably_new(command, &run.snapshot))
        };
        let indices = (from..self.batch.first_attempts.len()).collect();
        let chunk = PendingChunk::new(
            &self.batch,
            indices,
            run.bytes_left(context.shared.options.batch_bytes_max),
            known,
        );
        let task = task::run(chunk.execute(context.clone(), handlers, false));
        self.running = Some(task.abort_on_drop());
    }

    /// Waits for the running handlers. This method is cancel safe.
    pub(crate) async fn finish_running(&mut self) {
        let Some(running) = self.running.as_mut() else { return };
        let executed = running.await;
        self.running = None;
        match executed {
            Ok(Ok(executed)) => {
                if let Some(run) = &mut self.run {
                    run.take(executed);
                }
            }
            Ok(Err(_)) | Err(_) => (self.run, self.must_rerun) = (None, true),
        }
    }

    /// Returns its requests in order, for requeueing. Running handlers are not aborted, because
    /// that would restart their process.
    pub(crate) async fn into_requests(mut self) -> Vec<Request> {
        self.finish_running().await;
        let lookups = self.lookups.into_iter().map(Request::LookUp);
        self.batch.into_envelopes().map(Request::Command).chain(lookups).collect()
    }
}
