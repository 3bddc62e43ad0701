//! Commands that are likely to hang, tried beside the worker so that they hold up nobody else in
//! their partition.
//!
//! A batch takes as long as its slowest command, and a command that hangs takes as long as the time
//! limit lets it. Commands that the handlers suspect ([`quokka_handler::Handlers::is_suspect`]) are
//! therefore not gathered into a batch at first. Each is run by itself in a task of its own. Where
//! it fails there, that is its answer, after the same checks as for any failure. Where it comes to
//! its end, nothing of that run counts: handlers are repeatable, and the command goes back to the
//! worker, which runs it again and commits it like any other.
//!
//! Meanwhile all other requests for its entity wait behind it, so that they keep their order.
//!
//! Commands that are likely to be recorded in archived files are looked up here, too. Nobody waits
//! behind those: nearly all of them happened long ago.

use super::batch::{Batch, Verdict};
use super::command::CommandError;
use super::handlers::ActiveHandlers;
use super::queue::{Envelope, Request};
use super::shared::PartitionContext;
use quokka_core::{Answer, EntityId, StoredEvent};
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::mpsc;

/// The entities with a command that is being tried, each with the requests that wait behind it.
pub(super) struct Quarantine {
    waiting: HashMap<EntityId, Vec<Request>>,
    /// How many commands are looked up.
    looked_up: usize,
    ended: mpsc::UnboundedSender<Ended>,
    ends: mpsc::UnboundedReceiver<Ended>,
}

/// A try that is over; with the command where it goes back to the worker.
struct Ended {
    /// Whose requests wait for it; none where it was a look-up.
    entity_id: Option<EntityId>,
    envelope: Option<Envelope>,
}

/// Tells that a try is over when it is dropped, however that comes about.
struct Try {
    ended: Option<Ended>,
    sender: mpsc::UnboundedSender<Ended>,
}

impl Drop for Try {
    fn drop(&mut self) {
        if let Some(ended) = self.ended.take() {
            let _ = self.sender.send(ended);
        }
    }
}

impl Quarantine {
    pub fn new() -> Quarantine {
        let (ended, ends) = mpsc::unbounded_channel();
        Quarantine { waiting: HashMap::new(), looked_up: 0, ended, ends }
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.looked_up == 0
    }

    /// Whether that many requests wait behind a command of the entity.
    pub fn is_full(&self, entity_id: &EntityId, max: usize) -> bool {
        self.waiting.get(entity_id).is_some_and(|waiting| waiting.len() >= max)
    }

    /// Has a request wait behind the command of its entity that is being tried; gives it back where
    /// there is none.
    pub fn join(&mut self, entity_id: &EntityId, request: Request) -> Option<Request> {
        match self.waiting.get_mut(entity_id) {
            Some(waiting) => {
                waiting.push(request);
                None
            }
            None => Some(request),
        }
    }

    /// Tries a command beside the worker. None of its entity's may be here or under way.
    pub fn admit(
        &mut self,
        context: &Arc<PartitionContext>,
        handlers: Arc<ActiveHandlers>,
        envelope: Envelope,
    ) {
        let entity_id = envelope.command.entity_id.clone();
        self.waiting.insert(entity_id.clone(), Vec::new());
        let mut ending = Try {
            ended: Some(Ended { entity_id: Some(entity_id), envelope: None }),
            sender: self.ended.clone(),
        };
        let context = context.clone();
        context.shared.workers.clone().spawn(async move {
            let envelope = context.try_alone(&handlers, envelope).await;
            if let Some(ended) = &mut ending.ended {
                ended.envelope = envelope;
            }
        });
    }

    /// Answers a command from an archived file; where it is in none, it goes back to the worker.
    pub fn look_up(&mut self, context: &Arc<PartitionContext>, envelope: Envelope) {
        self.looked_up += 1;
        let mut ending = Try {
            ended: Some(Ended { entity_id: None, envelope: None }),
            sender: self.ended.clone(),
        };
        let context = context.clone();
        context.shared.workers.clone().spawn(async move {
            let envelope = context.answer_from_archive(envelope).await;
            if let Some(ended) = &mut ending.ended {
                ended.envelope = envelope;
            }
        });
    }

    /// What comes back to the worker, in its order; waits for it.
    pub async fn next(&mut self) -> Vec<Request> {
        match self.ends.recv().await {
            Some(ended) => self.release(ended),
            None => Vec::new(),
        }
    }

    /// The same of all that is there already.
    pub fn ready(&mut self) -> Vec<Request> {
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
    /// Tells the caller what the command was answered, if that is recorded anywhere; else gives it
    /// back.
    async fn answer_from_archive(self: &Arc<Self>, mut envelope: Envelope) -> Option<Envelope> {
        let key = (envelope.command.entity_id.clone(), envelope.command.command_id.clone());
        let read_start = self.shared.log.read_start();
        let fence = self.refresh_catalog().await.map(|()| self.shared.log.catalog().fence);
        let verdict = match (self.find(std::slice::from_ref(&key)).await, fence) {
            (Ok(found), Ok(fence)) => match found.into_iter().flatten().next() {
                Some(StoredEvent { event, .. }) => {
                    let answer = Arc::new(Answer::of(&self.partition, &event));
                    let replay =
                        answer.replay_for(&envelope.command.name, &envelope.command.request);
                    self.shared.caches.keep_answer(read_start.beginning, &answer);
                    Verdict::Answer(answer, replay)
                }
                None => {
                    envelope.release();
                    envelope.not_archived = Some(fence);
                    return Some(envelope);
                }
            },
            // This try did nothing; an earlier one probably did.
            (Err(_), _) | (_, Err(_)) => Verdict::Failed(CommandError::OutcomeUnknown),
        };
        self.answer(envelope, verdict);
        None
    }

    /// Runs one command for its failure alone. Gives it back where it has not failed for certain.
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
        // Not claimed yet: while it runs, its caller may give up and know that nothing happened.
        let run = self.run_all(&batch, handlers).await;
        if batch.claim()
            && let Ok(run) = run
        {
            // What is not decided by this goes back to the worker.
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
                self.answer(envelope, verdict);
                None
            }
        }
    }
}
