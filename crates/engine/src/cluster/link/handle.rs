//! The callers' end of a session: forwards commands, look-ups and bundles, and waits for answers.

use super::bundle::ForwardedBundle;
use super::forwarded::{Forwarded, LookUpResult, PATIENCE};
use super::outcome::Handled;
use super::wire::{BundleRequest, CommandRequest, have_callers};
use crate::partition::{
    BUNDLE_LATE_MAX, BundleError, BundleResult, Bundled, Command, CommandError, HeldUntilAnswered,
    WhenFull,
};
use quokka_core::{CommandId, EntityKey, EntityType};
use std::time::Duration;
use tokio::sync::mpsc::error::{SendTimeoutError, TrySendError};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

/// Sends into one session with an owner; a clone sends into the same one.
#[derive(Clone)]
pub struct SessionHandle {
    pub(super) requests: mpsc::Sender<Forwarded>,
    pub(super) takes_bundles: bool,
    pub(super) takes_callers: bool,
    /// Cancelled once all commands that the owner did not answer have their place in a queue here.
    pub(super) drained: CancellationToken,
}

/// What became of an attempt to forward a command.
pub enum Sent {
    /// It is on its way.
    Forwarded(RemotePending),
    /// The owner cannot be reached: to be handled here.
    Returned {
        /// As it was given.
        command: Command,
        /// What was to be kept until the command is answered.
        kept: HeldUntilAnswered,
    },
}

/// A command that was forwarded and is not answered yet.
pub struct RemotePending {
    deadline: Instant,
    reply: oneshot::Receiver<Handled>,
}

impl RemotePending {
    /// Waits for the answer; hardly longer than the command's time.
    pub async fn answer(self) -> Handled {
        match timeout_at(self.deadline + PATIENCE, self.reply).await {
            Ok(Ok(handled)) => handled,
            Ok(Err(_)) | Err(_) => Handled { result: Err(CommandError::OutcomeUnknown), by: None },
        }
    }
}

impl PartialEq for SessionHandle {
    fn eq(&self, other: &SessionHandle) -> bool {
        self.requests.same_channel(&other.requests)
    }
}

impl SessionHandle {
    /// Whether the owner takes commands with their callers. One that does not must get none that
    /// has a caller.
    pub fn takes_callers(&self) -> bool {
        self.takes_callers
    }

    /// Forwards a command. Returns once the command has its place in the order of all that go this
    /// way. `kept` is dropped once it is answered.
    pub async fn send(
        &self,
        entity_type: &EntityType,
        command: Command,
        when_full: WhenFull,
        timeout: Duration,
        trace_id: Option<&str>,
        kept: HeldUntilAnswered,
    ) -> Result<Sent, CommandError> {
        let deadline = Instant::now() + timeout;
        let (reply, answer) = oneshot::channel();
        let request = CommandRequest {
            number: 0,
            timeout,
            when_full,
            trace_id: trace_id.map(str::to_owned),
            entity_type: entity_type.clone(),
            command,
        };
        let forwarded = Forwarded::Command { request: Box::new(request), deadline, reply, kept };
        let unsent = match when_full {
            WhenFull::Refuse => match self.requests.try_send(forwarded) {
                Ok(()) => None,
                Err(TrySendError::Full(_)) => {
                    return Err(CommandError::Overloaded { retry_after: Duration::from_secs(1) });
                }
                Err(TrySendError::Closed(unsent)) => Some(unsent),
            },
            WhenFull::Wait => match self.requests.send_timeout(forwarded, timeout).await {
                Ok(()) => None,
                Err(SendTimeoutError::Timeout(_)) => {
                    return Err(CommandError::Overloaded { retry_after: Duration::from_secs(1) });
                }
                Err(SendTimeoutError::Closed(unsent)) => Some(unsent),
            },
        };
        match unsent {
            Some(Forwarded::Command { request, kept, .. }) => {
                // Those before it get their places first.
                self.drained.cancelled().await;
                Ok(Sent::Returned { command: request.command, kept })
            }
            Some(Forwarded::LookUp { .. } | Forwarded::Bundle(_)) | None => {
                Ok(Sent::Forwarded(RemotePending { deadline, reply: answer }))
            }
        }
    }

    /// Asks the owner what a command was answered; none where it does not say.
    pub async fn look_up(
        &self,
        entity: &EntityKey,
        command_id: &CommandId,
        timeout: Duration,
    ) -> Option<LookUpResult> {
        let (reply, found) = oneshot::channel();
        let deadline = Instant::now() + timeout;
        let look_up = Forwarded::LookUp {
            entity: entity.clone(),
            command_id: command_id.clone(),
            deadline,
            reply,
        };
        self.requests.send(look_up).await.ok()?;
        timeout_at(deadline + PATIENCE, found).await.ok()?.ok()
    }

    /// Forwards a bundle and waits for its result. Gives the commands back where the owner takes
    /// none, or none with callers.
    pub async fn run_bundle(
        &self,
        commands: Vec<Bundled>,
        timeout: Duration,
        trace_id: Option<&str>,
    ) -> Result<Handled<BundleResult>, Vec<Bundled>> {
        if !self.takes_bundles || (!self.takes_callers && have_callers(&commands)) {
            return Err(commands);
        }
        let (reply, answer) = oneshot::channel();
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
        Ok(timeout_at(deadline + BUNDLE_LATE_MAX + PATIENCE, answer)
            .await
            .ok()
            .and_then(Result::ok)
            .unwrap_or_else(unknown))
    }
}
