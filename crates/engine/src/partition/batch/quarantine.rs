//! Runs commands that are likely to hang outside the worker, so that they do not block their
//! partition.
//!
//! A batch takes as long as its slowest command, and a hanging command runs until the time limit. A
//! suspect command ([`quokka_handler::Handlers::is_suspect`]) therefore first runs alone in its own
//! task. If it fails, that is its result, after the same checks as for any failure. If it
//! completes, the run is discarded: handlers are deterministic, so the worker runs the command
//! again and commits it like any other.
//!
//! Meanwhile, all other requests for its entity wait behind it to preserve their order. The same
//! applies to a command that waits for an overdue document to release a unique value.
//!
//! Commands that are probably recorded in archive files are looked up here too. Nothing waits
//! behind those, because nearly all of them are replays of old commands.

use super::verdicts::{Batch, Verdict};
use crate::partition::command::CommandError;
use crate::partition::handlers::ActiveHandlers;
use crate::partition::queue::{Envelope, Request};
use crate::partition::shared::PartitionContext;
use quokka_core::{CommandResponse, EntityId, StoredEvent};
use quokka_platform::task;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::mpsc;

/// The entities that have a command in quarantine, each with the requests waiting behind it.
pub(crate) struct Quarantine {
    waiting: HashMap<EntityId, Vec<Request>>,
    /// The number of archive lookups in flight.
    looked_up: usize,
    ended: mpsc::UnboundedSender<Ended>,
    ends: mpsc::UnboundedReceiver<Ended>,
}

/// A finished trial run or lookup, with the command if it returns to the worker.
struct Ended {
    /// The entity whose requests are waiting, or `None` for a lookup.
    entity_id: Option<EntityId>,
    envelope: Option<Envelope>,
}

/// Reports the end of a trial run or lookup when dropped, even after a panic.
struct EndGuard {
    ended: Option<Ended>,
    sender: mpsc::UnboundedSender<Ended>,
}

impl Drop for EndGuard {
    fn drop(&mut self) {
        if let Some(ended) = self.ended.take() {
            let _ = self.sender.send(ended);
        }
    }
}

impl Quarantine {
    pub(crate) fn new() -> Quarantine {
        let (ended, ends) = mpsc::unbounded_channel();
        Quarantine { waiting: HashMap::new(), looked_up: 0, ended, ends }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.looked_up == 0
    }

    /// Returns whether at least `max` requests are waiting behind the entity's command.
    pub(crate) fn is_full(&self, entity_id: &EntityId, max: usize) -> bool {
        self.waiting.get(entity_id).is_some_and(|waiting| waiting.len() >= max)
    }

    /// Queues a request behind its entity's quarantined command. Returns the request if there is
    /// none.
    pub(crate) fn join(&mut self, entity_id: &EntityId, mut request: Request) -> Option<Request> {
        match self.waiting.get_mut(entity_id) {
            Some(waiting) => {
                if let Request::Command(envelope) = &mut request {
                    envelope.step_aside();
                }
                waiting.push(request);
                None
            }
            None => Some(request),
        }
    }

    /// Starts a trial run. No other command for the entity may be quarantined or in flight.
    pub(crate) fn admit(
        &mut self,
        context: &Arc<PartitionContext>,
        handlers: Arc<ActiveHandlers>,
        mut envelope: Envelope,
    ) {
        envelope.step_aside();
        let entity_id = envelope.command.entity_id.clone();
        let own = context.clone();
        self.hold(context, entity_id, async move { own.try_alone(&handlers, envelope).await });
    }

    /// Like `admit`, for a command that waits until these overdue documents are deleted.
    pub(crate) fn await_holders(
        &mut self,
        context: &Arc<PartitionContext>,
        envelope: Envelope,
        holders: Vec<EntityId>,
    ) {
        let entity_id = envelope.command.entity_id.clone();
        let own = context.clone();
        self.hold(context, entity_id, async move { own.await_holders(envelope, holders).await });
    }

    /// Holds the requests of an entity until `work` ends, which may return a command to the worker.
    fn hold(
        &mut self,
        context: &PartitionContext,
        entity_id: EntityId,
        work: impl Future<Output = Option<Envelope>> + Send + 'static,
    ) {
        self.waiting.insert(entity_id.clone(), Vec::new());
        let mut ending = EndGuard {
            ended: Some(Ended { entity_id: Some(entity_id), envelope: None }),
            sender: self.ended.clone(),
        };
        task::spawn_tracked(&context.shared.workers, async move {
            let envelope = work.await;
            if let Some(ended) = &mut ending.ended {
                ended.envelope = envelope;
            }
        });
    }

    /// Replays a command from the archive. If it is not there, it returns to the worker.
    pub(crate) fn look_up(&mut self, context: &Arc<PartitionContext>, envelope: Envelope) {
        self.looked_up += 1;
        let mut ending = EndGuard {
            ended: Some(Ended { entity_id: None, envelope: None }),
            sender: self.ended.clone(),
        };
        let context = context.clone();
        task::spawn_tracked(&context.shared.workers.clone(), async move {
            let envelope = context.respond_from_archive(envelope).await;
            if let Some(ended) = &mut ending.ended {
                ended.envelope = envelope;
            }
        });
    }

    /// Waits for the next requests that return to the worker, in order.
    pub(crate) async fn next(&mut self) -> Vec<Request> {
        match self.ends.recv().await {
            Some(ended) => self.release(ended),
            None => Vec::new(),
        }
    }

    /// Like `next`, but takes all that are ready without waiting.
    pub(crate) fn ready(&mut self) -> Vec<Request> {
        let mut requests = Vec::new();
        while let Ok(ended) = self.ends.try_recv() {
            requests.extend(self.release(ended));
        }
        requests
    }

    fn release(&mut self, Ended { entity_id, envelope }: Ended) -> Vec<Request> {
        let waiting = match entity_id {
            Some(entity_id) => self.waiting.remove(&entity_id).unwrap_or_default(),
            None => {
                self.looked_up -= 1;
                Vec::new()
            }
        };
        envelope.map(Request::Command).into_iter().chain(waiting).collect()
    }
}

impl PartitionContext {
    /// Replays the command if it is recorded anywhere, and otherwise returns it.
    async fn respond_from_archive(self: &Arc<Self>, mut envelope: Envelope) -> Option<Envelope> {
        let key = (envelope.command.entity_id.clone(), envelope.command.command_id.clone());
        let read_start = self.shared.log.read_start();
        let fence = self.refresh_catalog().await.map(|()| self.shared.log.catalog().fence);
        let verdict = match (self.find(std::slice::from_ref(&key)).await, fence) {
            (Ok(found), Ok(fence)) => match found.into_iter().flatten().next() {
                Some(StoredEvent { event, .. }) => {
                    let response = Arc::new(CommandResponse::of(&self.partition, &event));
                    let replay =
                        response.replay_for(&envelope.command.name, &envelope.command.request);
                    self.shared.caches.cache_response(read_start.beginning, &response);
                    Verdict::Response(response, replay)
                }
                None => {
                    envelope.release();
                    envelope.not_archived = Some(fence);
                    return Some(envelope);
                }
            },
            // This attempt had no effect, but an earlier one is probably recorded.
            (Err(_), _) | (_, Err(_)) => Verdict::Failed(CommandError::OutcomeUnknown),
        };
        self.respond(envelope, verdict);
        None
    }

    /// Runs one command only to see whether it fails. Returns it unless it definitely failed.
    async fn try_alone(
        self: &Arc<Self>,
        handlers: &Arc<ActiveHandlers>,
        envelope: Envelope,
    ) -> Option<Envelope> {
        if envelope.is_abandoned() {
            return None;
        }
        let mut batch = Batch::default();
        batch.add(envelope);
        // Not claimed yet, so that a caller that times out meanwhile gets a definite failure.
        let run = self.run_all(&batch, handlers).await;
        if batch.claim().is_empty()
            && let Ok(run) = run
            && !run.has_overdue()
        {
            // If it stays undecided, the command returns to the worker.
            let _ = self.confirm_unrecorded(&mut batch, run).await;
        }
        let (mut envelope, verdict) = batch.decided().first_attempts.pop()?;
        match verdict {
            Verdict::Later => {
                envelope.release();
                envelope.is_cleared = true;
                Some(envelope)
            }
            verdict => {
                self.respond(envelope, verdict);
                None
            }
        }
    }
}
