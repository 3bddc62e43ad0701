//! Forwarded requests: commands, lookups and bundles. A request that gets no response from the
//! owner is handled locally.

use super::LinkContext;
use super::bundle::ForwardedBundle;
use super::outcome::{Handled, WasSent, certain_result};
use super::wire::{CommandRequest, ToOwner, write};
use crate::partition::{Deadline, HeldUntilResponse, LookupResult, Sampled};
use bytes::BytesMut;
use quokka_core::{CommandId, EntityKey, ShardCount, ShardId};
use quokka_platform::metrics::Fallback;
use quokka_platform::task;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// How long past a command's deadline its caller waits for the owner's response.
pub(super) const RESPONSE_GRACE: Duration = Duration::from_millis(500);

/// A request sent through a session, with the channel for its response.
pub(super) enum Forwarded {
    Command {
        request: Box<CommandRequest>,
        deadline: Deadline,
        reply: oneshot::Sender<Handled>,
        kept: HeldUntilResponse,
    },
    LookUp {
        entity: EntityKey,
        command_id: CommandId,
        deadline: Instant,
        reply: oneshot::Sender<LookupResult>,
    },
    Bundle(Box<ForwardedBundle>),
}

impl Forwarded {
    /// Returns `None` for a bundle, which may span several shards.
    pub(super) fn shard(&self, shards: ShardCount) -> Option<ShardId> {
        match self {
            Forwarded::Command { request, .. } => Some(shards.shard_of(&request.command.entity_id)),
            Forwarded::LookUp { entity, .. } => Some(shards.shard_of(&entity.entity_id)),
            Forwarded::Bundle(_) => None,
        }
    }

    /// The deadline for the owner's response.
    pub(super) fn deadline(&self) -> Instant {
        match self {
            Forwarded::Command { deadline, .. } => deadline.at(),
            Forwarded::LookUp { deadline, .. } => *deadline,
            Forwarded::Bundle(bundle) => bundle.owner_deadline(),
        }
    }

    /// The approximate size in bytes.
    pub(super) fn weight(&self) -> usize {
        match self {
            Forwarded::Command { request, .. } => {
                let command = &request.command;
                command.documents_len()
                    + command.command_id.as_str().len()
                    + size_of::<CommandRequest>()
            }
            Forwarded::LookUp { .. } => size_of::<Forwarded>(),
            Forwarded::Bundle(bundle) => bundle.weight(),
        }
    }

    /// Appends the request to a chunk as message `number`.
    pub(super) fn write(
        &mut self,
        number: u64,
        chunk: &mut BytesMut,
    ) -> Result<(), postcard::Error> {
        match self {
            Forwarded::Command { request, .. } => {
                request.number = number;
                write(chunk, &ToOwner::Command(Cow::Borrowed(request)))
            }
            Forwarded::LookUp { entity, command_id, deadline, .. } => {
                let EntityKey { entity_type, entity_id } = entity.clone();
                let look_up = ToOwner::LookUp {
                    number,
                    timeout: deadline.saturating_duration_since(Instant::now()),
                    entity_type,
                    entity_id,
                    command_id: command_id.clone(),
                };
                write(chunk, &look_up)
            }
            Forwarded::Bundle(bundle) => {
                bundle.request.number = number;
                write(chunk, &ToOwner::Bundle(Cow::Borrowed(&bundle.request)))
            }
        }
    }

    /// Handles the request locally because the owner did not respond. For a command, returns once
    /// it is queued.
    pub(super) async fn handle_here(self, context: &Arc<LinkContext>, was_sent: WasSent) {
        match self {
            Forwarded::Command { request, deadline, reply, kept } => {
                context.metrics.fell_back(Fallback::HandedBack);
                let CommandRequest { entity_type, when_full, mut command, trace_id, .. } = *request;
                let sampled = Sampled::here(trace_id.as_deref());
                // The owner may have recorded an attempt.
                command.is_fresh_id &= was_sent == WasSent::No;
                let timeout = deadline.at().saturating_duration_since(Instant::now());
                let precondition = command.precondition;
                let handled = move |result| Handled {
                    result: match was_sent {
                        WasSent::Yes => certain_result(result, precondition),
                        WasSent::No => result,
                    },
                    by: None,
                };
                let partitions = &context.partitions;
                match partitions
                    .submit_traced(&entity_type, command, when_full, timeout, kept, sampled)
                    .await
                {
                    Ok(pending) => {
                        task::spawn(async move {
                            let _ = reply.send(handled(pending.answer().await));
                        });
                    }
                    Err(error) => {
                        let _ = reply.send(handled(Err(error)));
                    }
                }
            }
            Forwarded::LookUp { entity, command_id, deadline, reply } => {
                let partitions = context.partitions.clone();
                task::spawn(async move {
                    let _ =
                        reply.send(partitions.look_up_until(&entity, &command_id, deadline).await);
                });
            }
            Forwarded::Bundle(bundle) => bundle.run_here(context, was_sent),
        }
    }
}
