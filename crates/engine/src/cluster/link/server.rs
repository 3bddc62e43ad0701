//! The owner's end of a link: queues received commands in order and sends responses as they
//! complete.
//!
//! A full queue delays only commands for its own partition, and only those whose senders chose to
//! wait (bulk requests). The others fail immediately. During shutdown, accepted commands still get
//! responses.

use super::wire::{BundleRequest, CommandRequest, FromOwner, Reader, ToOwner, write};
use crate::partition::{
    BundleError, CommandError, Overload, Partitions, Pending, Refusal, Sampled, WhenFull,
};
use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use quokka_core::{EntityKey, Failure, Partition};
use quokka_platform::traces::Traceparent;
use std::collections::{HashMap, VecDeque};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

/// Responses are flushed at this many bytes, even if more are ready.
const CHUNK_BYTES: usize = 64 << 10;
/// The idle timeout. The other end pings several times a second.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The retry interval for a full queue.
const RETRY: Duration = Duration::from_millis(2);

/// Serves one link until the other end disconnects, this node has drained for shutdown, or it loses
/// the database.
pub(crate) fn serve(
    partitions: Partitions,
    mut chunks: mpsc::Receiver<Bytes>,
    responses: mpsc::Sender<Bytes>,
    mut is_storage_ready: watch::Receiver<bool>,
    silence_max: Duration,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut owner = Owner {
            partitions,
            running: FuturesUnordered::new(),
            waiting: HashMap::new(),
            out: BytesMut::new(),
            is_late: false,
        };
        let mut reader = Reader::default();
        let (mut is_leaving, mut last_received) = (false, Instant::now());
        let mut retries = tokio::time::interval(RETRY);
        retries.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            if owner.flush(&responses).await.is_err() || (is_leaving && owner.is_idle()) {
                return;
            }
            tokio::select! {
                chunk = tokio::time::timeout_at(last_received + SILENCE_MAX, chunks.recv()) => {
                    let Ok(Some(chunk)) = chunk else { return };
                    owner.is_late |= last_received.elapsed() >= silence_max;
                    last_received = Instant::now();
                    reader.take(&chunk);
                    loop {
                        match reader.next() {
                            Ok(Some(message)) => owner.receive(message),
                            Ok(None) => break,
                            Err(error) => {
                                tracing::warn!(%error, "closing link");
                                return;
                            }
                        }
                    }
                }
                Some(response) = owner.running.next(), if !owner.running.is_empty() => {
                    owner.write(&response);
                }
                _ = retries.tick(), if !owner.waiting.is_empty() => owner.retry(),
                () = storage_is_lost(&mut is_storage_ready) => {
                    owner.write(&FromOwner::NoStorage);
                    let _ = owner.flush(&responses).await;
                    return;
                }
                () = stop.cancelled(), if !is_leaving => {
                    is_leaving = true;
                    owner.write(&FromOwner::Leaving);
                }
            }
            owner.add_ready_responses();
        }
    })
}

/// Waits until the database cannot be reached.
async fn storage_is_lost(is_storage_ready: &mut watch::Receiver<bool>) {
    let _ = is_storage_ready.wait_for(|is_ready| !is_ready).await;
}

struct Owner {
    partitions: Partitions,
    running: FuturesUnordered<BoxFuture<'static, FromOwner>>,
    /// Commands whose partition's queue is full, in arrival order.
    waiting: HashMap<Partition, VecDeque<CommandRequest>>,
    out: BytesMut,
    /// Whether this node or the network stalled long enough for the other node to have timed out.
    /// Rejected bundles are not recorded, so a late bundle could commit after its caller got a
    /// rejection.
    is_late: bool,
}

impl Owner {
    fn is_idle(&self) -> bool {
        self.running.is_empty() && self.waiting.is_empty()
    }

    fn receive(&mut self, message: ToOwner<'_>) {
        match message {
            ToOwner::Command(request) => self.receive_command(request.into_owned()),
            ToOwner::LookUp { number, timeout, entity_type, entity_id, command_id } => {
                let partitions = self.partitions.clone();
                self.running.push(Box::pin(async move {
                    let entity = EntityKey { entity_type, entity_id };
                    let result = partitions
                        .look_up_until(&entity, &command_id, Instant::now() + timeout)
                        .await;
                    FromOwner::Found { number, result }
                }));
            }
            ToOwner::Ping => self.write(&FromOwner::Pong),
            ToOwner::Bundle(request) => self.receive_bundle(request.into_owned()),
        }
    }

    fn receive_command(&mut self, request: CommandRequest) {
        let shard = self.partitions.log().shards().shard_of(&request.command.entity_id);
        let partition = Partition { entity_type: request.entity_type.clone(), shard };
        match self.waiting.get_mut(&partition) {
            // Queue behind the commands that are already waiting.
            Some(waiting) if request.when_full == WhenFull::Wait => waiting.push_back(request),
            Some(_) => self.fail(request.number, CommandError::Overloaded(Overload::QueueFull)),
            None => {
                if let Some(request) = self.submit(request) {
                    self.waiting.entry(partition).or_default().push_back(request);
                }
            }
        }
    }

    fn receive_bundle(&mut self, request: BundleRequest) {
        if self.is_late {
            let result = Err(BundleError::Whole(CommandError::ShuttingDown));
            self.write(&FromOwner::BundleAnswer { number: request.number, result });
        } else {
            self.running.push(Box::pin(run_bundle(self.partitions.clone(), request)));
        }
    }

    /// Queues a command, or returns it if it has to wait for space.
    fn submit(&mut self, request: CommandRequest) -> Option<CommandRequest> {
        let again = (request.when_full == WhenFull::Wait).then(|| request.clone());
        let CommandRequest { number, timeout, when_full, trace_id, entity_type, command } = request;
        let sampled = Sampled::elsewhere(trace_id.as_deref());
        let traced = trace_id.map(|trace_id| Traced {
            trace_id,
            entity: format!("{entity_type}/{}", command.entity_id),
            command_id: command.command_id.to_string(),
        });
        match self.partitions.try_submit_traced(
            &entity_type,
            command,
            when_full,
            timeout,
            None,
            sampled,
        ) {
            Ok(pending) => self.running.push(response_frame(number, pending, traced)),
            Err(CommandError::Overloaded(_)) if again.is_some() => return again,
            Err(error) => self.fail(number, error),
        }
        None
    }

    /// Retries the commands that are waiting for queue space.
    fn retry(&mut self) {
        for (partition, mut requests) in std::mem::take(&mut self.waiting) {
            while let Some(mut request) = requests.pop_front() {
                request.timeout = request.timeout.saturating_sub(RETRY);
                if request.timeout.is_zero() {
                    self.fail(request.number, CommandError::Overloaded(Overload::QueueFull));
                } else if let Some(request) = self.submit(request) {
                    requests.push_front(request);
                    break;
                }
            }
            if !requests.is_empty() {
                self.waiting.insert(partition, requests);
            }
        }
    }

    fn fail(&mut self, number: u64, error: CommandError) {
        self.write(&FromOwner::Answer { number, result: Err(error) });
    }

    /// Writes all other completed responses, so that they are sent together.
    fn add_ready_responses(&mut self) {
        while self.out.len() < CHUNK_BYTES
            && let Some(Some(response)) = self.running.next().now_or_never()
        {
            self.write(&response);
        }
    }

    fn write(&mut self, message: &FromOwner) {
        if let Err(error) = write(&mut self.out, message) {
            // The forwarding node gets no response to this command and times out.
            tracing::error!(%error, "cannot write a response to a link");
        }
    }

    /// Sends the buffered messages. Fails if the other end has disconnected or stopped reading.
    async fn flush(
        &mut self,
        responses: &mpsc::Sender<Bytes>,
    ) -> Result<(), mpsc::error::SendTimeoutError<Bytes>> {
        if self.out.is_empty() {
            return Ok(());
        }
        responses.send_timeout(self.out.split().freeze(), SILENCE_MAX).await
    }
}

/// The fields that identify a command in log lines.
struct Traced {
    trace_id: String,
    entity: String,
    command_id: String,
}

/// Waits for a command's response and logs the cause of a failure.
fn response_frame(
    number: u64,
    pending: Pending,
    traced: Option<Traced>,
) -> BoxFuture<'static, FromOwner> {
    Box::pin(async move {
        let result = pending.answer().await;
        if let (Some(Traced { trace_id, entity, command_id }), Err(error)) = (traced, &result)
            && let Some(cause) = fault(error)
        {
            // The forwarding node logs its response. This line records the cause on the node that
            // ran the command.
            tracing::warn!(
                trace_id = Traceparent::trace_id_in(&trace_id),
                entity,
                command_id,
                cause,
                "forwarded command failed"
            );
        }
        FromOwner::Answer { number, result }
    })
}

async fn run_bundle(
    partitions: Partitions,
    BundleRequest { number, timeout, trace_id, commands }: BundleRequest,
) -> FromOwner {
    let sampled = Sampled::elsewhere(trace_id.as_deref());
    let result = partitions.run_bundle_traced(commands, timeout, sampled).await;
    let cause = match &result {
        Err(BundleError::Refused { reason: Refusal::Failed(failure), .. }) => {
            fault(&CommandError::Failed(failure.clone()))
        }
        Err(BundleError::Whole(error)) => fault(error),
        Err(BundleError::Refused { .. } | BundleError::TooLarge | BundleError::TimedOut { .. })
        | Ok(_) => None,
    };
    if let (Some(trace_id), Some(cause)) = (trace_id, cause) {
        let trace_id = Traceparent::trace_id_in(&trace_id);
        tracing::warn!(trace_id, cause, "forwarded bundle failed");
    }
    FromOwner::BundleAnswer { number, result }
}

/// Returns the cause of an error, unless it is a client error.
fn fault(error: &CommandError) -> Option<String> {
    match error {
        CommandError::Failed(Failure::HandlerFailed(fault)) => Some(fault.message.clone()),
        CommandError::Failed(Failure::StateInvalid(_)) => {
            Some("the new state does not match its schema".into())
        }
        CommandError::Failed(Failure::ResponseInvalid(_)) => {
            Some("the response does not match its schema".into())
        }
        CommandError::Unavailable(_) | CommandError::OutcomeUnknown | CommandError::Internal(_) => {
            Some(error.to_string())
        }
        CommandError::Failed(
            Failure::Erased
            | Failure::UnknownCommand
            | Failure::EntityExists { .. }
            | Failure::EntityNotFound
            | Failure::Expired
            | Failure::VersionMismatch { .. }
            | Failure::InvalidRequest(_),
        )
        | CommandError::Reused(_)
        | CommandError::UnknownEntityType
        | CommandError::TaskIsGone
        | CommandError::Overloaded(_)
        | CommandError::ShuttingDown => None,
    }
}
