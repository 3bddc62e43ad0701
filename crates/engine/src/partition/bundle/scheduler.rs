//! Serves the queue of bundles: attempts one group after another, and each bundle until it has a
//! result or reaches its deadline.
//!
//! Bundles that would delay others run alone, concurrently with the groups: long ones, those with
//! large states or a command that is likely to hang, and those that need a blocked partition.
//! Groups that only read cannot conflict, so they run concurrently with each other.

use super::address::Address;
use super::attempt::group::{AttemptResult, Group};
use super::blocked::Admission;
use super::context::{BundleContext, READERS_MAX};
use super::indices::FIRST;
use super::queue::Taken;
use super::request::{Bundle, Caller};
use crate::partition::cause::{AttemptError, Outage, Overload};
use crate::partition::command::{BundleError, BundleResult, Bundled, CommandError};
use crate::partition::deadline::{Class, Deadline};
use crate::partition::queue::Envelope;
use crate::partition::telemetry::trace::{Sampled, Trace};
use quokka_core::{EntityType, Partition};
use quokka_platform::backoff::Backoff;
use quokka_platform::supervisor::Component;
use quokka_platform::task;
use quokka_storage::store::StoreError;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

/// How long the caller waits beyond the time limit for the outcome of an append that was sent
/// before it.
pub(crate) const BUNDLE_LATE_MAX: Duration = Duration::from_secs(1);
/// How long the queue waits for a group before it starts the next one. Concurrent groups may
/// conflict, which wastes one run.
const NEXT_GROUP_AFTER: Duration = Duration::from_millis(500);
/// While a group commits, the next one starts when 1/`AHEAD_PART` as many commands are waiting,
/// checked at the interval below. Fewer are not worth their own commit.
const AHEAD_PART: usize = 2;
const AHEAD_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The interval between checks for expired deadlines.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl BundleContext {
    /// Queues a bundle and waits for its result.
    pub(crate) async fn submit(
        self: &Arc<Self>,
        commands: Vec<Bundled>,
        timeout: Duration,
        sampled: Option<Sampled>,
    ) -> BundleResult {
        if self.shared.closing.is_cancelled() {
            return Err(BundleError::Whole(CommandError::ShuttingDown));
        }
        let (caller, response) = oneshot::channel();
        let deadline = Instant::now() + timeout;
        let mut bundle = Bundle::new(commands, Deadline::from(deadline), Caller::Bundle(caller));
        bundle.trace = sampled.map(|sampled| {
            Trace::of_bundle(sampled, &bundle.commands, |name| self.registry.handlers_of(name))
        });
        match self.admit(&bundle.commands, Some(deadline)) {
            Ok(place) => {
                bundle.place = place;
                self.serve(self.queue.put(vec![bundle]));
            }
            Err(error) => self.respond(&mut bundle, Err(BundleError::Whole(error))),
        }
        match timeout_at(deadline + BUNDLE_LATE_MAX, response).await {
            Ok(Ok(result)) => result,
            // Its append was sent, and the outcome is not known yet.
            Ok(Err(_)) | Err(_) => Err(BundleError::Whole(CommandError::OutcomeUnknown)),
        }
    }

    /// Queues the root of a transaction.
    pub(crate) fn submit_transaction(
        self: &Arc<Self>,
        entity_type: EntityType,
        mut envelope: Envelope,
        class: Class,
    ) -> Result<(), CommandError> {
        let root = root_of(entity_type, &envelope);
        let deadline = (class == Class::Single).then(|| envelope.deadline.at());
        envelope.place = self.admit(&root, deadline)?;
        self.queue_transaction(root, envelope);
        Ok(())
    }

    /// Like `submit_transaction`, for a command that was already accepted. Its caller gets any
    /// error.
    pub(crate) fn adopt_transaction(
        self: &Arc<Self>,
        entity_type: EntityType,
        mut envelope: Envelope,
    ) {
        let root = root_of(entity_type, &envelope);
        match self.admit(&root, None) {
            Ok(place) => {
                envelope.place = place;
                self.queue_transaction(root, envelope);
            }
            Err(error) => envelope.respond(Err(error)),
        }
    }

    fn queue_transaction(self: &Arc<Self>, root: Vec<Bundled>, mut envelope: Envelope) {
        // From here on, the caller cannot know that the command had no effect. So it is given up
        // early enough to tell the caller.
        envelope.claim();
        let timeout = envelope.deadline.at().saturating_duration_since(Instant::now());
        let deadline = envelope.deadline.sooner_by((timeout / 10).min(3 * POLL_INTERVAL));
        let trace = envelope.trace.clone();
        let place = envelope.place.take();
        let mut bundle = Bundle::new(root, deadline, Caller::Transaction(Box::new(envelope)));
        bundle.trace = trace;
        bundle.place = place;
        let expected = self.callees.expected(&bundle.root_command(), &bundle.commands[0].command);
        let locate = |(key, expect)| (Address::new(&self.shared.log, &key), expect);
        bundle.transaction.expected = expected.into_iter().map(locate).collect();
        bundle.transaction.prefetch =
            self.prefetcher.start(&self.shared, &bundle.transaction.expected);
        self.serve(self.queue.put(vec![bundle]));
    }

    fn serve(self: &Arc<Self>, must_serve: bool) {
        if must_serve {
            let context = self.clone();
            task::spawn_tracked(
                &self.shared.workers,
                Component::Bundles.run(move || context.clone().serve_queue()),
            );
        }
    }

    /// Attempts one group after another until the queue is empty.
    async fn serve_queue(self: Arc<Self>) {
        loop {
            self.give_up_late();
            // Time out, so that deadlines are enforced even if all groups are blocked.
            let Ok(Ok(permit)) = timeout(POLL_INTERVAL, self.groups.clone().acquire_owned()).await
            else {
                continue;
            };
            let Some(Taken { group, alone, shed }) =
                self.queue.take(&self.costs, |bundle| self.weigh(bundle))
            else {
                return;
            };
            for mut bundle in shed {
                let error = CommandError::Overloaded(Overload::Backlog);
                self.respond(&mut bundle, Err(BundleError::Whole(error)));
            }
            alone.into_iter().for_each(|bundle| self.run_alone(bundle));
            if !group.is_empty() {
                let mut starting = std::pin::pin!(self.start(group, permit));
                while timeout(POLL_INTERVAL, &mut starting).await.is_err() {
                    self.give_up_late();
                }
            }
        }
    }

    /// Starts a group, and waits until the next one may start.
    async fn start(self: &Arc<Self>, group: Vec<Bundle>, permit: OwnedSemaphorePermit) {
        let only_reads = group.iter().all(|bundle| self.is_read_only(bundle));
        // A group that writes waits for all readers, whose results it could invalidate.
        let places = if only_reads { 1 } else { READERS_MAX as u32 };
        let place = self.readers.clone().acquire_many_owned(places).await;
        let commands: usize = group.iter().map(|bundle| bundle.commands.len()).sum();
        let ((next, is_sent), context) = (oneshot::channel(), self.clone());
        let trying = task::spawn_tracked(&self.shared.workers, async move {
            context.try_group(group, next).await;
            drop(permit);
        });
        if only_reads {
            task::spawn(async move {
                let _ = timeout(NEXT_GROUP_AFTER, trying).await;
                drop(place);
            });
            drop(self.readers.acquire().await);
        } else {
            let enough = (commands / AHEAD_PART).max(1);
            let _ = timeout(NEXT_GROUP_AFTER, self.wait_for_next(trying, is_sent, enough)).await;
        }
    }

    fn is_read_only(&self, bundle: &Bundle) -> bool {
        let Bundled { entity_type, command, .. } = &bundle.commands[0];
        let active = || self.registry.handlers_of(entity_type);
        bundle.is_transaction()
            && active().is_some_and(|it| it.handlers.description().reads.contains(&command.name))
    }

    /// Waits until a group has ended, or until `enough` commands wait while it commits.
    async fn wait_for_next(
        &self,
        mut trying: JoinHandle<()>,
        is_sent: oneshot::Receiver<()>,
        enough: usize,
    ) {
        let may_run = is_sent.await.is_ok();
        while !may_run || self.queue.commands() < enough {
            let lookup =
                async { if may_run { sleep(AHEAD_POLL_INTERVAL).await } else { pending().await } };
            tokio::select! {
                _ = &mut trying => return,
                () = lookup => {}
            }
        }
    }

    /// The number of queued bundle commands.
    pub(crate) fn queue_depth(&self) -> usize {
        self.queue.commands()
    }

    fn give_up(&self, bundle: &mut Bundle) {
        let error = bundle.given_up(self.shared.options.bundle_timeout);
        self.respond(bundle, Err(error));
    }

    fn give_up_late(&self) {
        self.queue.take_late().iter_mut().for_each(|bundle| self.give_up(bundle));
    }

    /// Waits, and meanwhile gives up each bundle at its deadline.
    async fn back_off(&self, bundles: &mut [Bundle], mut backoff: Backoff) {
        let end = Instant::now() + backoff.next_delay();
        let is_due = |it: &&mut Bundle| !it.has_responded() && it.deadline <= end;
        let mut due = Vec::from_iter(bundles.iter_mut().filter(is_due));
        due.sort_by_key(|it| it.deadline);
        for bundle in due {
            sleep_until(bundle.deadline).await;
            self.give_up(bundle);
        }
        sleep_until(end).await;
    }

    /// The partitions that a bundle is known to need.
    fn partitions_of(&self, bundle: &Bundle) -> impl Iterator<Item = Partition> {
        let named = bundle.commands.iter().map(|Bundled { entity_type, command, .. }| Partition {
            entity_type: entity_type.clone(),
            shard: self.shared.log.shards().shard_of(&command.entity_id),
        });
        named.chain(
            bundle.transaction.latest.used.iter().map(|key| self.shared.log.partition_of(key)),
        )
    }

    /// Estimates the size of a bundle's states. Returns `None` if the bundle would delay a group.
    fn weigh(&self, bundle: &Bundle) -> Option<usize> {
        if !self.blocked.is_empty()
            && self.partitions_of(bundle).any(|partition| self.blocked.holds(&partition))
        {
            return None;
        }
        let mut bytes = 0;
        for Bundled { entity_type, command, .. } in &bundle.commands {
            let Some(handlers) = self.registry.handlers_of(entity_type) else { continue };
            if handlers.handlers.is_suspect(&command.entity_id, &command.name) {
                return None;
            }
            bytes += handlers.expected_bytes(1);
        }
        Some(bytes)
    }

    /// Attempts a group and reschedules the bundles that get no result.
    async fn try_group(self: Arc<Self>, bundles: Vec<Bundle>, next: oneshot::Sender<()>) {
        let mut group = Group::new(self.clone(), bundles);
        group.next = Some(next);
        let tried = match group.attempt().await {
            Err(AttemptError::Store(StoreError::EntityUnavailable(_))) => Ok(AttemptResult::HeldUp),
            tried => tried,
        };
        // If no bundle got a result, one of them uses up the size limit. Smaller groups isolate it.
        let has_progressed = matches!(tried, Ok(AttemptResult::Done))
            && group.bundles.iter().any(|bundle| bundle.has_responded() || bundle.goes_alone);
        if has_progressed {
            // Those that were left out have only waited for the others.
            group.bundles.iter_mut().for_each(Bundle::end_wait);
        }
        let failure = tried.as_ref().err().and_then(AttemptError::outage);
        for bundle in &mut group.bundles {
            self.note_outage(bundle, failure.as_ref());
        }
        let is_done = has_progressed || matches!(tried, Ok(AttemptResult::Blocked));
        let failures = self.queue.note(is_done, failure);
        let go_alone = match tried {
            Ok(AttemptResult::Done | AttemptResult::TooMany | AttemptResult::Blocked) => false,
            Ok(AttemptResult::Lost) => {
                // Back off before the next read, not after it, or the read would be stale.
                if failures > 1 {
                    self.back_off(&mut group.bundles.raw, Backoff::short()).await;
                }
                false
            }
            Err(
                AttemptError::Outage(_)
                | AttemptError::Store(
                    StoreError::Unavailable(_)
                    | StoreError::EntityUnavailable(_)
                    | StoreError::Dropped(_),
                ),
            ) => {
                self.back_off(&mut group.bundles.raw, Backoff::after(failures)).await;
                false
            }
            Ok(AttemptResult::HeldUp) | Err(AttemptError::Store(_)) => true,
        };
        let left = group.bundles.into_iter().filter(|bundle| !bundle.has_responded());
        let (alone, others): (Vec<Bundle>, Vec<Bundle>) =
            left.partition(|bundle| go_alone || bundle.goes_alone);
        alone.into_iter().for_each(|bundle| self.run_alone(bundle));
        self.serve(self.queue.put(others));
    }

    /// Records why a bundle could not be attempted, and fails it if its deadline has passed. An
    /// attempt that the deadline cut short keeps the previous reason.
    fn note_outage(&self, bundle: &mut Bundle, failure: Option<&Outage>) {
        let is_late = bundle.deadline <= Instant::now();
        if failure.is_some() || !is_late {
            bundle.outage = failure.cloned();
        }
        if is_late {
            self.give_up(bundle);
        }
    }

    fn run_alone(self: &Arc<Self>, bundle: Bundle) {
        drop(task::spawn_tracked(&self.shared.workers, self.clone().retry_alone(bundle)));
    }

    /// Waits until a bundle may run alone. Returns its permit and whether it probes a blocked
    /// partition, or `None` if the deadline passes first.
    async fn wait_for_permit(&self, bundle: &mut Bundle) -> Option<(OwnedSemaphorePermit, bool)> {
        let partitions: Vec<Partition> = self.partitions_of(bundle).collect();
        loop {
            bundle.waiting_since = Instant::now();
            let turn = self.alone.clone().acquire_owned();
            let permit = bundle.turn_deadline.run(Duration::ZERO, turn).await?.ok()?;
            bundle.end_wait();
            match self.blocked.admit(&partitions) {
                Admission::Free => return Some((permit, false)),
                Admission::Probe => return Some((permit, true)),
                Admission::Wait(until) => {
                    drop(permit);
                    timeout_at(
                        bundle.deadline,
                        sleep_until(until.min(Instant::now() + POLL_INTERVAL)),
                    )
                    .await
                    .ok()?;
                }
            }
        }
    }

    /// Retries one bundle until it has a result or its deadline passes.
    async fn retry_alone(self: Arc<Self>, mut bundle: Bundle) {
        bundle.lookup_first = true;
        let mut group = Group::new(self.clone(), vec![bundle]);
        let (mut long, mut short) = (Backoff::new(), Backoff::short());
        loop {
            let Some((permit, is_probe)) = self.wait_for_permit(&mut group.bundles[FIRST]).await
            else {
                return self.give_up(&mut group.bundles[FIRST]);
            };
            group.is_probe = is_probe;
            let tried = group.attempt().await;
            drop(permit);
            let bundle = &mut group.bundles[FIRST];
            let failure = tried.as_ref().err().and_then(AttemptError::outage);
            self.note_outage(bundle, failure.as_ref());
            if bundle.has_responded() {
                return;
            }
            let backoff = match tried {
                Ok(AttemptResult::Done | AttemptResult::Lost | AttemptResult::TooMany)
                | Err(AttemptError::Store(StoreError::TooLarge)) => &mut short,
                Ok(AttemptResult::HeldUp | AttemptResult::Blocked)
                | Err(
                    AttemptError::Outage(_)
                    | AttemptError::Store(
                        StoreError::Unavailable(_)
                        | StoreError::EntityUnavailable(_)
                        | StoreError::Dropped(_),
                    ),
                ) => &mut long,
                // An earlier attempt may be recorded in the unreadable part of the log.
                Err(AttemptError::Store(StoreError::Corrupt(reason))) => {
                    let error = bundle
                        .commit
                        .unreadable(BundleError::Whole(CommandError::Internal(reason)));
                    return self.respond(bundle, Err(error));
                }
            };
            if timeout_at(bundle.deadline, backoff.wait()).await.is_err() {
                return self.give_up(bundle);
            }
        }
    }
}

/// The commands of a transaction, as a bundle.
fn root_of(entity_type: EntityType, envelope: &Envelope) -> Vec<Bundled> {
    vec![Bundled { entity_type, command: envelope.command.clone(), from: Vec::new() }]
}
