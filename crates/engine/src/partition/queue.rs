//! The two ends of a queued request: [`Envelope`] at the worker, [`Pending`] at the caller.
//!
//! One atomic decides between the caller's giving up and the worker's claim: a command that is
//! abandoned while it is queued is never run, so the caller may be told that it did not happen;
//! once the worker has claimed it, its outcome is unknown to a caller that gives up.
//!
//! A value that the caller wants kept while its command is under way ([`HeldUntilAnswered`]) is
//! dropped by whichever end is done first.

use super::command::{Command, CommandError, CommandResult, handler_time};
use super::trace::Trace;
use parking_lot::Mutex;
use quokka_core::tasks::Firing;
use quokka_core::{Answer, CommandId, EntityId};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// After what time a caller who met a full queue should try again.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A value that is dropped when the command is answered, or given up by its caller; an answer that
/// has not been read yet does not keep it.
pub type HeldUntilAnswered = Option<Box<dyn Send + Sync>>;

const QUEUED: u8 = 0;
const CLAIMED: u8 = 1;
const ABANDONED: u8 = 2;

/// An entry of a queue.
pub(super) enum Request {
    Command(Envelope),
    LookUp(LookUp),
}

/// Asks for the recorded answer of a command. It is queued like a command, so that all commands
/// before it are decided first.
pub(super) struct LookUp {
    pub entity_id: EntityId,
    pub command_id: CommandId,
    pub reply: oneshot::Sender<Found>,
}

/// The answer of a look-up.
pub(super) type Found = Result<Option<Arc<Answer>>, CommandError>;

/// What both ends of a command share.
struct Ticket {
    place: AtomicU8,
    kept: Mutex<HeldUntilAnswered>,
}

impl Ticket {
    fn release_held(&self) {
        let kept = self.kept.lock().take();
        drop(kept);
    }
}

/// A queued command.
pub(super) struct Envelope {
    pub command: Command,
    /// The time that the handler sees, in milliseconds since 1970; the same whenever the command is
    /// run again.
    pub now: i64,
    pub queued_at: Instant,
    pub deadline: Instant,
    /// Whether its handler came to an end when it was tried in quarantine, so that it goes into a
    /// batch.
    pub is_cleared: bool,
    /// The fence under which a lookup found the command in no archive file.
    pub not_archived: Option<u64>,
    /// None unless its request is sampled.
    pub trace: Option<Arc<Trace>>,
    ticket: Arc<Ticket>,
    reply: oneshot::Sender<CommandResult>,
}

impl Envelope {
    /// Claims the command for running. False where its caller has abandoned it; then it has to be
    /// dropped.
    pub fn claim(&self) -> bool {
        self.ticket
            .place
            .compare_exchange(QUEUED, CLAIMED, Ordering::AcqRel, Ordering::Acquire)
            .is_ok()
    }

    /// Whether its caller has gone before it was claimed.
    pub fn is_abandoned(&self) -> bool {
        self.ticket.place.load(Ordering::Acquire) == ABANDONED
    }

    /// Whether its caller has gone, also after it was claimed.
    pub fn is_unwanted(&self) -> bool {
        self.reply.is_closed()
    }

    /// Takes the claim back. Allowed only while nothing of the command was sent to the database.
    pub fn release(&self) {
        self.ticket.place.store(QUEUED, Ordering::Release);
    }

    pub fn answer(self, result: CommandResult) {
        if let Some(trace) = &self.trace {
            trace.command_answered(&result);
        }
        self.ticket.release_held();
        // The receiver is gone where the caller has given up.
        let _ = self.reply.send(result);
    }
}

/// Why a queue makes no progress, shared by the worker and the callers.
#[derive(Debug, Default)]
pub(super) struct WaitsForStorage(AtomicBool);

impl WaitsForStorage {
    /// Notes whether the worker is waiting for the database to come back.
    pub fn set(&self, waits_for_storage: bool) {
        self.0.store(waits_for_storage, Ordering::Relaxed);
    }

    /// What the caller of a command that was never begun is told.
    fn reason(&self, is_fresh_id: bool) -> CommandError {
        match (self.0.load(Ordering::Relaxed), is_fresh_id) {
            (true, true) => {
                CommandError::Unavailable("the commands before it wait for the database".into())
            }
            // This try did nothing; but an earlier one may be recorded, and nobody could look.
            (true, false) => CommandError::OutcomeUnknown,
            (false, _) => CommandError::Overloaded { retry_after: RETRY_AFTER },
        }
    }
}

/// A queued command, at the caller. Dropping it abandons the command where it has not been claimed.
pub struct Pending {
    deadline: Instant,
    is_fresh_id: bool,
    ticket: Arc<Ticket>,
    waits_for_storage: Arc<WaitsForStorage>,
    answer: oneshot::Receiver<CommandResult>,
}

impl Pending {
    /// Waits for the answer; never longer than the command's deadline.
    pub async fn answer(mut self) -> CommandResult {
        match tokio::time::timeout_at(self.deadline, &mut self.answer).await {
            Ok(Ok(result)) => result,
            // The worker panicked while it held the command, or the process is ending.
            Ok(Err(_)) => Err(CommandError::OutcomeUnknown),
            Err(_) if self.abandon() => Err(self.waits_for_storage.reason(self.is_fresh_id)),
            Err(_) => self.answer.try_recv().unwrap_or(Err(CommandError::OutcomeUnknown)),
        }
    }

    fn abandon(&self) -> bool {
        self.ticket
            .place
            .compare_exchange(QUEUED, ABANDONED, Ordering::AcqRel, Ordering::Acquire)
            .is_ok()
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.abandon();
        self.ticket.release_held();
    }
}

/// A command's two ends.
pub(super) fn command(
    command: Command,
    deadline: Instant,
    waits_for_storage: Arc<WaitsForStorage>,
    kept: HeldUntilAnswered,
) -> (Request, Pending) {
    let (reply, answer) = oneshot::channel();
    let ticket = Arc::new(Ticket { place: AtomicU8::new(QUEUED), kept: Mutex::new(kept) });
    let now = handler_time();
    let now = Firing::of(&command.command_id).map_or(now, |firing| firing.handler_time(now));
    let pending = Pending {
        deadline,
        is_fresh_id: command.is_fresh_id,
        ticket: ticket.clone(),
        waits_for_storage,
        answer,
    };
    (
        Request::Command(Envelope {
            command,
            now,
            queued_at: Instant::now(),
            deadline,
            is_cleared: false,
            not_archived: None,
            trace: None,
            ticket,
            reply,
        }),
        pending,
    )
}

/// A look-up's two ends.
pub(super) fn look_up(
    entity_id: EntityId,
    command_id: CommandId,
) -> (Request, oneshot::Receiver<Found>) {
    let (reply, found) = oneshot::channel();
    (Request::LookUp(LookUp { entity_id, command_id, reply }), found)
}
