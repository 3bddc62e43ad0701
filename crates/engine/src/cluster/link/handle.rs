//! The callers' handle to a session: forwards commands, lookups and bundles, and awaits responses.

use super::bundle::ForwardedBundle;
use super::forwarded::{Forwarded, RESPONSE_GRACE};
use super::outcome::Handled;
use super::wire::{BundleRequest, CommandRequest};
use crate::partition::{
    BUNDLE_LATE_MAX, BundleError, BundleResult, Bundled, Class, Command, CommandError, Deadline,
    HeldUntilResponse, LookupResult, Overload, Progress, WhenFull,
};
use quokka_core::{CommandId, EntityKey, EntityType};
use std::time::Duration;
use tokio::sync::mpsc::error::{SendTimeoutError, TrySendError};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

/// A handle to one session with an owner. Clones share the session.
#[derive(Clone)]
pub(crate) struct SessionHandle {
    pub(super) requests: mpsc::Sender<Forwarded>,
    /// Cancelled once all commands that got no response are queued locally.
    pub(super) drained: CancellationToken,
    /// The owner's responses to commands.
    pub(super) progress: Progress,
}

/// The result of an attempt to forward a command.
pub(crate) enum Sent {
    /// The command is in flight.
    Forwarded(RemotePending),
    /// The owner is unreachable, so the command must be handled locally.
    Returned {
        /// The unchanged command.
        command: Command,
        /// The guard to hold until the command completes.
        kept: HeldUntilResponse,
    },
}

/// A forwarded command that has no response yet.
pub(crate) struct RemotePending {
    deadline: Deadline,
    reply: oneshot::Receiver<Handled>,
}

impl RemotePending {
    /// Waits for the response, at most slightly past the command's deadline.
    pub(crate) async fn answer(self) -> Handled {
        match self.deadline.run(RESPONSE_GRACE, self.reply).await {
            Some(Ok(handled)) => handled,
            Some(Err(_)) | None => Handled { result: Err(CommandError::OutcomeUnknown), by: None },
        }
    }
}

impl PartialEq for SessionHandle {
    fn eq(&self, other: &SessionHandle) -> bool {
        self.requests.same_channel(&other.requests)
    }
}

impl SessionHandle {
    /// Forwards a command. Returns once its position in the session's order is fixed. `kept` is
    /// dropped when the command completes.
    pub(crate) async fn send(
        &self,
        entity_type: &EntityType,
        command: Command,
        when_full: WhenFull,
        timeout: Duration,
        trace_id: Option<&str>,
        kept: HeldUntilResponse,
    ) -> Result<Sent, CommandError> {
        let deadline = Deadline::new(timeout, Class::of(&command, when_full), &self.progress);
        let (reply, response) = oneshot::channel();
        let request = CommandRequest {
            number: 0,
            timeout,
            when_full,
            trace_id: trace_id.map(str::to_owned),
            entity_type: entity_type.clone(),
            command,
        };
        let forwarded = Forwarded::Command {
            request: Box::new(request),
            deadline: deadline.clone(),
            reply,
            kept,
        };
        let sent = match when_full {
            WhenFull::Refuse => self.requests.try_send(forwarded),
            WhenFull::Wait => {
                self.requests.send_timeout(forwarded, timeout).await.map_err(|error| match error {
                    SendTimeoutError::Timeout(unsent) => TrySendError::Full(unsent),
                    SendTimeoutError::Closed(unsent) => TrySendError::Closed(unsent),
                })
            }
        };
        match sent {
            Err(TrySendError::Full(_)) => Err(CommandError::Overloaded(Overload::QueueFull)),
            Err(TrySendError::Closed(Forwarded::Command { request, kept, .. })) => {
                // Earlier commands must be queued first.
                self.drained.cancelled().await;
                Ok(Sent::Returned { command: request.command, kept })
            }
            Ok(()) | Err(TrySendError::Closed(_)) => {
                Ok(Sent::Forwarded(RemotePending { deadline, reply: response }))
            }
        }
    }

    /// Requests a command's recorded response from the owner. Returns `None` if the owner does not
    /// respond.
    pub(crate) async fn look_up(
        &self,
        entity: &EntityKey,
        command_id: &CommandId,
        timeout: Duration,
    ) -> Option<LookupResult> {
        let (reply, found) = oneshot::channel();
        let deadline = Instant::now() + timeout;
        let look_up = Forwarded::LookUp {
            entity: entity.clone(),
            command_id: command_id.clone(),
            deadline,
            reply,
        };
        self.requests.send(look_up).await.ok()?;
        timeout_at(deadline + RESPONSE_GRACE, found).await.ok()?.ok()
    }

    /// Forwards a bundle and waits for its result. Returns the commands if the session is full or
    /// closed.
    pub(crate) async fn run_bundle(
        &self,
        commands: Vec<Bundled>,
        timeout: Duration,
        trace_id: Option<&str>,
    ) -> Result<Handled<BundleResult>, Vec<Bundled>> {
        let (reply, response) = oneshot::channel();
        let deadline = Instant::now() + timeout;
        let trace_id = trace_id.map(str::to_owned);
        let request = BundleRequest { number: 0, timeout, trace_id, commands };
        let bundle = Forwarded::Bundle(Box::new(ForwardedBundle { request, deadline, reply }));
        match self.requests.try_send(bundle).map_err(TrySendError::into_inner) {
            Err(Forwarded::Bundle(bundle)) => return Err(bundle.request.commands),
            Ok(()) | Err(Forwarded::Command { .. } | Forwarded::LookUp { .. }) => {}
        }
        let unknown =
            || Handled { result: Err(BundleError::Whole(CommandError::OutcomeUnknown)), by: None };
        Ok(timeout_at(deadline + BUNDLE_LATE_MAX + RESPONSE_GRACE, response)
            .await
            .ok()
            .and_then(Result::ok)
            .unwrap_or_else(unknown))
    }
}
