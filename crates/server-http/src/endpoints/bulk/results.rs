//! Collects the results of a bulk request's lines, and bounds their memory until they are written.
//!
//! The size of a response is unknown when its line is submitted, so the window cannot limit it. If
//! too many wait for the client or for an earlier line, large ones are dropped, and read from the
//! log when their turn comes. Those of read-only commands are not recorded, and so are kept.

use super::window::Share;
use crate::protocol::Problem;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use quokka_core::{CommandId, CommandName, CommandResponse, EntityId, EntityType, Json, Replay};
use quokka_engine::cluster::Pending;
use quokka_engine::partition::CommandError;
use quokka_storage::log::Log;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::sleep;

/// The total size of the large responses that wait in memory, and the size from which one is large.
const HELD_BYTES_MAX: usize = 8 << 20;
const LARGE_BYTES_MIN: usize = 4 << 10;
/// Results are awaited one by one, which is cheaper, until one takes this long.
const STUCK_AFTER: Duration = Duration::from_millis(20);

type CommandResult = Result<(Arc<CommandResponse>, Replay), CommandError>;

/// One line, with its [`Pending`] response and later its [`Held`] result.
pub(super) struct Slot<R> {
    /// The line number, starting at 1. Blank lines count.
    pub(crate) line: u64,
    /// An error if the line failed before it was submitted.
    pub(crate) outcome: Result<(Box<Submitted>, R), Box<Problem>>,
    /// The line's share of the window. The final slot of a body that ends early has none.
    pub(crate) share: Option<Share>,
}

/// The command of a line.
pub(super) struct Submitted {
    pub(crate) name: CommandName,
    pub(crate) entity_type: EntityType,
    pub(crate) entity_id: EntityId,
    pub(crate) command_id: CommandId,
}

/// A result that has not been written yet.
pub(super) struct Held {
    result: CommandResult,
    /// Whether its request and its response were dropped.
    is_dropped: bool,
    _memory: Option<OwnedSemaphorePermit>,
}

/// Passes on the slots in order, each once it has its result. Ends when either channel does.
pub(super) async fn collect(
    mut submitted: mpsc::UnboundedReceiver<Slot<Pending>>,
    completed: mpsc::UnboundedSender<Slot<Held>>,
) {
    let memory = Arc::new(Semaphore::new(HELD_BYTES_MAX));
    let mut awaited = FuturesOrdered::new();
    let mut is_open = true;
    let mut is_stuck = false;
    while is_open || !awaited.is_empty() {
        tokio::select! {
            biased;
            Some(slot) = awaited.next() => {
                is_stuck = false;
                if completed.send(slot).is_err() {
                    return;
                }
            }
            slot = submitted.recv(), if is_open && (is_stuck || awaited.is_empty()) => match slot {
                Some(slot) => awaited.push_back(complete(slot, &memory)),
                None => is_open = false,
            },
            () = completed.closed() => return,
            () = async { sleep(STUCK_AFTER).await }, if !is_stuck && !awaited.is_empty() => {
                is_stuck = true;
            }
        }
    }
}

async fn complete(slot: Slot<Pending>, memory: &Arc<Semaphore>) -> Slot<Held> {
    let Slot { line, outcome, share } = slot;
    let outcome = match outcome {
        Ok((command, pending)) => Ok((command, Held::new(pending.answer().await.result, memory))),
        Err(problem) => Err(problem),
    };
    Slot { line, outcome, share }
}

impl Held {
    fn new(result: CommandResult, memory: &Arc<Semaphore>) -> Held {
        let mut held = Held { result, is_dropped: false, _memory: None };
        let Some(response) = held.recorded() else { return held };
        let bytes = response.request.len() + response.response.len();
        if bytes < LARGE_BYTES_MIN {
            return held;
        }
        match memory.clone().try_acquire_many_owned(bytes.min(HELD_BYTES_MAX) as u32) {
            Ok(permit) => held._memory = Some(permit),
            Err(_) => {
                let mut empty = response.clone();
                empty.request = Json::null();
                empty.response = Json::null();
                held.replace(empty);
                held.is_dropped = true;
            }
        }
        held
    }

    /// Returns the result. If its response cannot be read again, the outcome is unknown.
    pub(super) async fn take(mut self, log: &Log) -> CommandResult {
        if let Some(empty) = self.recorded().filter(|_| self.is_dropped) {
            let found = Box::pin(read_again(empty, log)).await;
            self.replace(found.ok_or(CommandError::OutcomeUnknown)?);
        }
        self.result
    }

    fn recorded(&self) -> Option<&CommandResponse> {
        let response: &CommandResponse = match &self.result {
            Ok((response, _)) => response,
            Err(CommandError::Reused(response)) => response,
            Err(_) => return None,
        };
        response.is_recorded().then_some(response)
    }

    fn replace(&mut self, new: CommandResponse) {
        match &mut self.result {
            Ok((response, _)) => *response = Arc::new(new),
            Err(CommandError::Reused(response)) => **response = new,
            Err(_) => {}
        }
    }
}

async fn read_again(empty: &CommandResponse, log: &Log) -> Option<CommandResponse> {
    let partition = &empty.position.partition;
    let keys = [(empty.entity_id.clone(), empty.command_id.clone())];
    let found = log.find(&partition.entity_type, &keys, usize::MAX).await;
    let found =
        found.inspect_err(|error| tracing::warn!(%error, "cannot read a bulk result again"));
    let response = CommandResponse::of(partition, &found.ok()?.pop()??.event);
    let is_same = response.position == empty.position && response.handled_at == empty.handled_at;
    is_same.then_some(response)
}
