//! The requests waiting for a partition's worker: queued ones, those deferred from a batch, and
//! those behind a command that is likely to hang.

use super::quarantine::Quarantine;
use super::run::CALL_TIME;
use super::run_ahead::Prepared;
use super::verdicts::{Batch, Decided, Verdict};
use crate::partition::admission::wait_target;
use crate::partition::cause::Overload;
use crate::partition::command::CommandError;
use crate::partition::queue::{Envelope, LookUp, Request};
use crate::partition::shared::PartitionContext;
use quokka_core::{CommandId, CommandResponse, EntityId};
use quokka_platform::task;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// The worker's end of the queue.
pub(crate) struct Inbox {
    context: Arc<PartitionContext>,
    requests: mpsc::Receiver<Request>,
    /// Requests that did not fit in the last batch or waited for a command with the same id. All
    /// are older than those in the queue.
    carried: VecDeque<Request>,
    /// Commands that are likely to hang and run in isolation, and the requests behind them.
    quarantine: Quarantine,
    /// An entity with a deferred command, and the overdue documents whose deletion that waits for.
    pub(crate) overdue_holders: Option<(EntityId, Vec<EntityId>)>,
    /// How long the last two batches took. The shorter one counts, so one stall changes nothing.
    batch_times: [Duration; 2],
}

impl Inbox {
    pub(crate) fn new(context: Arc<PartitionContext>, requests: mpsc::Receiver<Request>) -> Inbox {
        Inbox {
            context,
            requests,
            carried: VecDeque::new(),
            quarantine: Quarantine::new(),
            overdue_holders: None,
            batch_times: [Duration::ZERO; 2],
        }
    }

    /// The number of requests that can be gathered.
    pub(crate) fn len(&self) -> usize {
        self.carried.len() + self.requests.len()
    }

    /// Waits for the next request. Returns `false` once the node is shutting down and the inbox has
    /// drained.
    pub(crate) async fn wait(&mut self) -> bool {
        let closing = self.context.shared.closing.clone();
        while self.carried.is_empty() {
            tokio::select! {
                biased;
                () = closing.cancelled(), if !self.requests.is_closed() => self.requests.close(),
                back = self.quarantine.next(), if !self.quarantine.is_empty() => {
                    self.put_first(back);
                }
                request = self.requests.recv() => match request {
                    Some(request) => {
                        self.context.shared.queued.fetch_sub(1, Ordering::Relaxed);
                        self.carried.push_back(request);
                    }
                    None if self.quarantine.is_empty() => return false,
                    None => {
                        let back = self.quarantine.next().await;
                        self.put_first(back);
                    }
                },
            }
        }
        true
    }

    /// Waits until `count` requests can be gathered. This method is cancel safe.
    pub(crate) async fn wait_for(&self, count: usize) {
        let wanted = count.saturating_sub(self.carried.len());
        self.context.arrivals.wait_for(wanted, || self.requests.len()).await;
    }

    /// Takes one chunk of waiting requests, within the batch limits, and replays cached responses
    /// immediately. Retries of commands in `committing` join that batch.
    pub(crate) fn gather(&mut self, prepared: &mut Prepared, mut committing: Option<&mut Batch>) {
        let back = self.quarantine.ready();
        self.put_first(back);
        let options = &self.context.shared.options;
        let rows_max = self.chunk_max().saturating_add(prepared.batch.first_attempts.len());
        let rows_max = rows_max.min(options.batch_rows_max);
        let bytes_max = options.batch_bytes_max;
        let now = Instant::now();
        if prepared.is_empty() {
            prepared.gathered_at = Some(now);
        }
        while prepared.batch.first_attempts.len() < rows_max && prepared.bytes < bytes_max {
            let request = match self.carried.pop_front() {
                Some(request) => request,
                None => match self.requests.try_recv() {
                    Ok(request) => {
                        self.context.shared.queued.fetch_sub(1, Ordering::Relaxed);
                        request
                    }
                    Err(_) => return,
                },
            };
            match request {
                Request::Command(envelope) => {
                    prepared.bytes += envelope.command.documents_len();
                    self.admit(&mut prepared.batch, &mut committing, envelope, now);
                }
                Request::LookUp(look_up) => {
                    let entity_id = look_up.entity_id.clone();
                    if let Some(Request::LookUp(look_up)) =
                        self.quarantine.join(&entity_id, Request::LookUp(look_up))
                    {
                        prepared.lookups.push(look_up);
                    }
                }
            }
        }
    }

    /// Returns requests to the front of the inbox.
    pub(crate) fn put_first(&mut self, requests: Vec<Request>) {
        for request in requests.into_iter().rev() {
            self.carried.push_front(request);
        }
    }

    fn admit(
        &mut self,
        batch: &mut Batch,
        committing: &mut Option<&mut Batch>,
        mut envelope: Envelope,
        now: Instant,
    ) {
        if envelope.is_abandoned() {
            return self.context.respond(envelope, Verdict::Abandoned);
        }
        if let Some(committing) = committing {
            match committing.join(envelope) {
                None => return,
                Some(other) => envelope = other,
            }
        }
        let command = &envelope.command;
        if !command.is_fresh_id
            && let Some(response) =
                self.context.cached_response(&command.entity_id, &command.command_id)
        {
            let replay = response.replay_for(&command.name, &command.request);
            if envelope.claim() {
                self.context.respond(envelope, Verdict::Response(response, replay));
            }
            return;
        }
        if let Some(overload) = self.too_late(&envelope, now) {
            let error = CommandError::Overloaded(overload);
            return self.context.respond(envelope, Verdict::Failed(error));
        }
        let entity_id = envelope.command.entity_id.clone();
        if self.quarantine.is_full(&entity_id, self.context.shared.options.queue_max) {
            // These requests have left the bounded queue, so they need their own limit.
            self.context
                .respond(envelope, Verdict::Failed(CommandError::Overloaded(Overload::QueueFull)));
            return;
        }
        let Some(Request::Command(envelope)) =
            self.quarantine.join(&entity_id, Request::Command(envelope))
        else {
            return;
        };
        if let Some((_, holders)) = self.overdue_holders.take_if(|(id, _)| *id == entity_id)
            && !batch.holds(&entity_id)
            && !committing.as_ref().is_some_and(|committing| committing.holds(&entity_id))
        {
            self.quarantine.await_holders(&self.context, envelope, holders);
            return;
        }
        let handlers = self.context.handlers.load();
        if let Some(handlers) = handlers.as_ref().filter(|found| {
            !envelope.is_cleared
                && found.handlers.is_suspect(&entity_id, &envelope.command.name)
        })
            // Commands of the entity that came earlier have to be decided first.
            && !batch.holds(&entity_id)
            && !committing.as_ref().is_some_and(|committing| committing.holds(&entity_id))
        {
            self.quarantine.admit(&self.context, handlers.clone(), envelope);
            return;
        }
        batch.add(envelope);
    }

    /// How many commands the handlers run in one call.
    pub(crate) fn chunk_max(&self) -> usize {
        let handlers = self.context.handlers.load();
        handlers.as_ref().map_or(usize::MAX, |handlers| handlers.commands_within(CALL_TIME))
    }

    /// Records how long a batch took since it was gathered. An outage says nothing about the next.
    pub(crate) fn note_batch(&mut self, batch: &Batch, gathered_at: Option<Instant>) {
        let took = gathered_at.filter(|_| batch.has_response()).map(|at| at.elapsed());
        self.batch_times = [self.batch_times[1], took.unwrap_or_default()];
    }

    /// Why a command should not start now. If it expired in its batch, the later commands of its
    /// entity would have to run again.
    fn too_late(&self, envelope: &Envelope, now: Instant) -> Option<Overload> {
        let [earlier, later] = self.batch_times;
        let needed = earlier.min(later).min(wait_target(self.context.shared.options.timeout));
        if now + needed > envelope.deadline.at() {
            return Some(Overload::TimedOutWaiting);
        }
        envelope.place.as_ref()?.shed_if_late(now).then_some(Overload::Backlog)
    }

    /// Responds to the callers of a batch. Commands without a result return to the front of the
    /// inbox, ahead of newer requests.
    pub(crate) fn respond(&mut self, batch: Decided, lookups: Vec<LookUp>) {
        let mut again = Vec::new();
        for (first, retry) in batch.retries {
            let (first, verdict) = &batch.first_attempts[first];
            match verdict {
                Verdict::Response(response, _) if response.is_recorded() => {
                    let replay = response.replay_for(&retry.command.name, &retry.command.request);
                    self.context.respond(retry, Verdict::Response(response.clone(), replay));
                }
                Verdict::Failed(error) if first.is_same_request(&retry) => {
                    self.context.respond(retry, Verdict::Failed(error.clone()))
                }
                Verdict::Archived => self.quarantine.look_up(&self.context, retry),
                Verdict::Response(..)
                | Verdict::Failed(_)
                | Verdict::Later
                | Verdict::Abandoned
                | Verdict::Transaction => again.push(retry),
            }
        }
        let mut later = Vec::new();
        for (envelope, verdict) in batch.first_attempts {
            match verdict {
                Verdict::Later => later.push(envelope),
                Verdict::Archived => self.quarantine.look_up(&self.context, envelope),
                verdict => self.context.respond(envelope, verdict),
            }
        }
        for envelope in later.into_iter().chain(again).rev() {
            envelope.release();
            self.carried.push_front(Request::Command(envelope));
        }
        for look_up in lookups {
            let context = self.context.clone();
            task::spawn_tracked(&self.context.shared.workers, async move {
                let found = context.find_response(&look_up.entity_id, &look_up.command_id).await;
                let _ = look_up.reply.send(found);
            });
        }
    }
}

impl PartitionContext {
    /// Returns the cached response, provided that the log has certainly not lost it. Commands of
    /// tasks are excluded: if one arrives again, its task row is back, which is often the first
    /// sign of a failover.
    fn cached_response(
        &self,
        entity_id: &EntityId,
        command_id: &CommandId,
    ) -> Option<Arc<CommandResponse>> {
        let log = &self.shared.log;
        self.shared
            .caches
            .response(log.published().beginning(), &self.partition, entity_id, command_id)
            .filter(|_| !command_id.origin().is_task() && log.is_sure())
    }

    async fn find_response(
        &self,
        entity_id: &EntityId,
        command_id: &CommandId,
    ) -> Result<Option<Arc<CommandResponse>>, CommandError> {
        if let Some(response) = self.cached_response(entity_id, command_id) {
            return Ok(Some(response));
        }
        let mut found = self.find(&[(entity_id.clone(), command_id.clone())]).await?;
        Ok(found
            .pop()
            .flatten()
            .map(|stored| Arc::new(CommandResponse::of(&self.partition, &stored.event))))
    }
}
