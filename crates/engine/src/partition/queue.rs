//! The two ends of a queued request: [`Envelope`] at the worker, [`Pending`] at the caller.
//!
//! One atomic decides the race between the caller's timeout and the worker's claim. A command that
//! is abandoned while queued never runs, so its failure is definite. Once the worker has claimed
//! it, a caller that times out gets an unknown outcome.
//!
//! The command's guard ([`HeldUntilResponse`]) is dropped by whichever end finishes first.

use super::admission::Place;
use super::cause::{Outage, Overload};
use super::command::{Command, CommandError, CommandResult, handler_time, was_handled};
use super::deadline::Deadline;
use super::telemetry::trace::Trace;
use parking_lot::Mutex;
use quokka_core::tasks::Firing;
use quokka_core::{CommandId, CommandResponse, EntityId};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::Instant;

/// A guard that is dropped when the command completes or is abandoned, even if the response has not
/// been read yet.
pub(crate) type HeldUntilResponse = Option<Box<dyn Send + Sync>>;

const QUEUED: u8 = 0;
const CLAIMED: u8 = 1;
const ABANDONED: u8 = 2;

/// An entry of a queue.
#[allow(clippy::large_enum_variant, reason = "nearly all entries are commands")]
pub(super) enum Request {
    Command(Envelope),
    LookUp(LookUp),
}

/// A request for a command's recorded response. It is queued like a command, so that all earlier
/// commands are decided first.
pub(super) struct LookUp {
    pub(crate) entity_id: EntityId,
    pub(crate) command_id: CommandId,
    pub(crate) reply: oneshot::Sender<LookupResult>,
}

/// The result of a lookup.
pub(crate) type LookupResult = Result<Option<Arc<CommandResponse>>, CommandError>;

/// What both ends of a command share.
struct Ticket {
    stage: AtomicU8,
    kept: Mutex<HeldUntilResponse>,
}

impl Ticket {
    /// Moves a queued command to this stage. Returns `false` if the other end was first.
    fn leave_queue(&self, stage: u8) -> bool {
        self.stage.compare_exchange(QUEUED, stage, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    fn release_held(&self) {
        let kept = self.kept.lock().take();
        drop(kept);
    }
}

/// A queued command.
pub(super) struct Envelope {
    pub(crate) command: Command,
    /// The time that the handler sees, in milliseconds since 1970. It is the same for all runs.
    pub(crate) now: i64,
    pub(crate) queued_at: Instant,
    pub(crate) deadline: Deadline,
    /// `None` for a command that the worker itself has to wait for.
    pub(crate) place: Option<Place>,
    /// Whether its trial run in quarantine completed, so that it may join a batch.
    pub(crate) is_cleared: bool,
    /// Whether it has waited for the expiry of the holders of its unique values.
    pub(crate) has_awaited_holders: bool,
    /// The fence under which a lookup found the command in no archive file.
    pub(crate) not_archived: Option<u64>,
    /// Set if the request is sampled.
    pub(crate) trace: Option<Arc<Trace>>,
    ticket: Arc<Ticket>,
    reply: oneshot::Sender<CommandResult>,
}

impl Envelope {
    /// Claims the command. Returns `false` if its caller has abandoned it; it must then be dropped.
    pub(super) fn claim(&self) -> bool {
        self.ticket.leave_queue(CLAIMED)
    }

    /// Returns whether the caller stopped waiting before the command was claimed.
    pub(super) fn is_abandoned(&self) -> bool {
        self.ticket.stage.load(Ordering::Acquire) == ABANDONED
    }

    /// Returns whether the caller has stopped waiting, before or after the claim.
    pub(super) fn is_unwanted(&self) -> bool {
        self.reply.is_closed()
    }

    /// Releases the claim. Allowed only if nothing has been sent to the database for the command.
    pub(super) fn release(&self) {
        self.ticket.stage.store(QUEUED, Ordering::Release);
    }

    /// See [`Place::step_aside`].
    pub(super) fn step_aside(&mut self) {
        if let Some(place) = &mut self.place {
            place.step_aside();
        }
    }

    pub(super) fn respond(self, result: CommandResult) {
        if let Some(trace) = &self.trace {
            trace.command_responded(&result);
        }
        if let Some(place) = self.place.filter(|_| was_handled(&result)) {
            place.complete();
        }
        self.ticket.release_held();
        // This fails if the caller has stopped waiting.
        let _ = self.reply.send(result);
    }
}

/// Wakes a worker once its queue has reached a length, instead of at every request.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    /// The length that the worker waits for, or 0.
    wanted: AtomicUsize,
    reached: Notify,
}

impl Arrivals {
    /// Call it after sending a request.
    pub(super) fn note(&self, requests: &mpsc::Sender<Request>) {
        let wanted = self.wanted.load(Ordering::SeqCst);
        if wanted > 0 && requests.max_capacity() - requests.capacity() >= wanted {
            self.reached.notify_one();
        }
    }

    /// Waits until `length` returns at least `wanted`. A missed wakeup only delays running ahead.
    pub(super) async fn wait_for(&self, wanted: usize, length: impl Fn() -> usize) {
        /// Ends the wakeups, also if the wait is cancelled.
        struct Waiting<'a>(&'a AtomicUsize);
        impl Drop for Waiting<'_> {
            fn drop(&mut self) {
                self.0.store(0, Ordering::SeqCst);
            }
        }
        let waiting = Waiting(&self.wanted);
        waiting.0.store(wanted, Ordering::SeqCst);
        while length() < wanted {
            self.reached.notified().await;
        }
    }
}

/// Why a queue makes no progress, shared by the worker and the callers.
#[derive(Debug, Default)]
pub(super) struct WaitsForStorage(AtomicBool);

impl WaitsForStorage {
    /// Records whether the worker is waiting for the database to recover.
    pub(super) fn set(&self, waits_for_storage: bool) {
        self.0.store(waits_for_storage, Ordering::Relaxed);
    }

    /// The error for a command that timed out in the queue.
    pub(super) fn reason(&self, is_fresh_id: bool) -> CommandError {
        match (self.0.load(Ordering::Relaxed), is_fresh_id) {
            (true, true) => {
                Outage::Storage("earlier commands are waiting for the database".into()).into()
            }
            // This attempt had no effect, but an earlier one may be recorded and cannot be looked
            // up.
            (true, false) => CommandError::OutcomeUnknown,
            (false, _) => CommandError::Overloaded(Overload::TimedOutWaiting),
        }
    }
}

/// The caller's end of a queued command. Dropping it abandons the command unless it is claimed.
pub struct Pending {
    deadline: Deadline,
    is_fresh_id: bool,
    ticket: Arc<Ticket>,
    waits_for_storage: Arc<WaitsForStorage>,
    response: oneshot::Receiver<CommandResult>,
}

impl Pending {
    /// Waits for the response, at most until the command's deadline.
    pub async fn answer(mut self) -> CommandResult {
        match self.deadline.run(Duration::ZERO, &mut self.response).await {
            Some(Ok(result)) => result,
            // The worker panicked while it held the command, or the process is ending.
            Some(Err(_)) => Err(CommandError::OutcomeUnknown),
            None if self.ticket.leave_queue(ABANDONED) => {
                Err(self.waits_for_storage.reason(self.is_fresh_id))
            }
            None => self.response.try_recv().unwrap_or(Err(CommandError::OutcomeUnknown)),
        }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.ticket.leave_queue(ABANDONED);
        self.ticket.release_held();
    }
}

/// Creates both ends of a command.
pub(super) fn command(
    command: Command,
    deadline: Deadline,
    waits_for_storage: Arc<WaitsForStorage>,
    kept: HeldUntilResponse,
) -> (Envelope, Pending) {
    let (reply, response) = oneshot::channel();
    let ticket = Arc::new(Ticket { stage: AtomicU8::new(QUEUED), kept: Mutex::new(kept) });
    let now = handler_time();
    let now = Firing::of(&command.command_id).map_or(now, |firing| firing.handler_time(now));
    let pending = Pending {
        deadline: deadline.clone(),
        is_fresh_id: command.is_fresh_id,
        ticket: ticket.clone(),
        waits_for_storage,
        response,
    };
    (
        Envelope {
            command,
            now,
            queued_at: Instant::now(),
            deadline,
            place: None,
            is_cleared: false,
            has_awaited_holders: false,
            not_archived: None,
            trace: None,
            ticket,
            reply,
        },
        pending,
    )
}

/// Creates both ends of a lookup.
pub(super) fn look_up(
    entity_id: EntityId,
    command_id: CommandId,
) -> (Request, oneshot::Receiver<LookupResult>) {
    let (reply, found) = oneshot::channel();
    (Request::LookUp(LookUp { entity_id, command_id, reply }), found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn arrivals_wake_nobody_after_a_cancelled_wait() {
        let (arrivals, (requests, _queue)) = (Arrivals::default(), mpsc::channel(1));
        assert!(arrivals.wait_for(1, || 0).now_or_never().is_none());
        let _permit = requests.try_reserve().unwrap();
        arrivals.note(&requests);
        assert!(arrivals.reached.notified().now_or_never().is_none());
    }
}
