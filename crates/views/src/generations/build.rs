//! The tasks that update views, one for each generation that this node owns.
//!
//! A new generation replaces the current one once it has caught up: the current one is paused, the
//! new one passes its offsets, and then readers are switched. Readers therefore never see older
//! data than before.

use super::backups::EarlierSnapshots;
use super::publisher::Publisher;
use crate::catalog::{Generation, GenerationStatus};
use crate::collection::documents;
use crate::migrations::Migrated;
use crate::readiness::Epoch;
use crate::rows::journal::Journal;
use crate::sink::Sink;
use crate::turns::{Awaited, Pace};
use crate::update_task::{PauseGuard, Progress, UpdateTask};
use crate::updating::error::Stopped;
use crate::updating::updater::{self, Updater};
use crate::views::{LiveView, Views};
use quokka_core::{EntityType, Partition};
use quokka_platform::backoff::Backoff;
use quokka_platform::metrics::ViewMetrics;
use quokka_platform::pacing::Background;
use quokka_platform::supervisor::{Component, Supervisor};
use quokka_platform::task;
use quokka_storage::store::ServerPin;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The initial and maximum backoff before a stopped view is retried.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(5);
/// How long an idle view waits before it checks whether to save its offsets.
const IDLE: Duration = Duration::from_millis(500);
/// A generation may replace the current one when it lags by at most this many events.
const NEAR: u64 = 200;
/// How long the current generation may be paused for one that replaces it.
const PAUSED_MAX: Duration = Duration::from_secs(5);
/// How long the rows of a replaced generation are kept, because other nodes may still read them.
const KEPT_FOR: Duration = Duration::from_secs(10);
/// The maximum length, in characters, of the reason why a view has stopped.
const REASON_MAX: usize = 300;

/// The state of the switch from the current generation to this one.
struct Switch {
    /// The offsets to pass, or `None` while the current generation is still advancing.
    point: Option<SwitchPoint>,
    next_try: Instant,
}

/// The offsets of the current generation. If this node updates it, it is paused there.
struct SwitchPoint {
    reached: HashMap<Partition, u64>,
    since: Instant,
    _pause: Option<PauseGuard>,
}

/// Starts the task of a generation under the caller's `ServerPin`: after a change of the database
/// server its writes fail, and the registry starts a new task.
pub(crate) fn start(views: Views, view: EntityType, generation: Generation) -> UpdateTask {
    let (status, current_status) = watch::channel(generation.status);
    let (reason, stored_reason) = watch::channel(generation.reason.clone());
    let (reported, progress) = watch::channel(Progress::default());
    let (pause, stop) = (Arc::new(watch::Sender::new(false)), views.0.stop.child_token());
    let (journal, awaited) = (Arc::new(Journal::new()), Awaited::default());
    let builder = Builder {
        journal: journal.clone(),
        awaited: awaited.clone(),
        views: views.clone(),
        metrics: ViewMetrics::new(&view),
        publisher: Publisher::new(views.clone(), view.clone()),
        view: view.clone(),
        generation,
        status: current_status,
        stored_reason,
        progress: reported,
        pause: pause.subscribe(),
    };
    let run = ServerPin::current().scope(builder.run(stop.clone()));
    let running = views.0.running.clone();
    running.send_modify(|views| views.push(view.clone()));
    task::spawn_tracked(&views.0.tasks, async move {
        // After a panic, the registry starts a new task.
        let _ = Supervisor::new(Component::Views).attempt(run).await;
        running.send_modify(|views| {
            if let Some(at) = views.iter().position(|other| *other == view) {
                views.swap_remove(at);
            }
        });
    });
    UpdateTask { status, reason, progress, pause, journal, awaited, _stop: stop.drop_guard() }
}

/// Updates one generation, makes it the current one, and removes it once it has been replaced.
struct Builder {
    views: Views,
    view: EntityType,
    generation: Generation,
    status: watch::Receiver<GenerationStatus>,
    /// The reason in the catalog, as the registry last read it.
    stored_reason: watch::Receiver<Option<String>>,
    progress: watch::Sender<Progress>,
    pause: watch::Receiver<bool>,
    metrics: ViewMetrics,
    publisher: Publisher,
    journal: Arc<Journal>,
    awaited: Awaited,
}

impl Builder {
    async fn run(mut self, stop: CancellationToken) {
        stop.run_until_cancelled(Box::pin(self.try_in_place())).await;
        let mut reason = self.generation.reason.clone();
        let mut backoff = Backoff::between(RETRY_MIN, RETRY_MAX);
        while !stop.is_cancelled() {
            let started = Instant::now();
            let Err(stopped) = self.follow(&stop, &mut reason).await else { break };
            if stop.is_cancelled() {
                // Another node may be updating it by now, and that node's reason takes precedence.
                break;
            }
            if self.views.0.parts.store.has_server_changed(ServerPin::current()) {
                self.views.0.refresh_now.notify_one();
                break;
            }
            if started.elapsed() > RETRY_MAX {
                backoff.reset();
            }
            let cause = one_line(&stopped.to_string());
            if let Stopped::OtherLog(position) = &stopped
                && reason.as_ref() != Some(&cause)
            {
                tracing::warn!(view = %self.view, position, "the log differs from that of a view");
            }
            let needs_rebuild = stopped.needs_rebuild();
            self.progress.send_modify(|progress| {
                progress.stopped = Some(cause.clone());
                if needs_rebuild {
                    progress.epoch = None;
                }
            });
            self.set_reason(&mut reason, Some(cause)).await;
            self.progress.send_modify(|progress| progress.is_paused = true);
            self.journal.trim();
            if *self.status.borrow() == GenerationStatus::Current {
                // The lag keeps growing while the view is stopped.
                let _ = timeout(RETRY_MAX, self.measure_lag()).await;
            }
            if needs_rebuild {
                self.rebuild().await;
            }
            stop.run_until_cancelled(backoff.wait()).await;
        }
        // Another node may update it from now on, and report its lag.
        self.metrics.set(0, Duration::ZERO, 0);
    }

    /// Returns once the generation is known to be abandoned, or if it must be built.
    async fn try_in_place(&mut self) {
        let is_building = |status: &GenerationStatus| *status == GenerationStatus::Building;
        let may_try = self.generation.may_keep_rows && is_building(&self.generation.status);
        if may_try && self.views.index_in_place(&self.view, &self.generation).await {
            let _ = self.status.wait_for(|status| !is_building(status)).await;
        }
    }

    /// Logs and stores why the view has stopped, or that it has resumed, if that has changed.
    async fn set_reason(&mut self, known: &mut Option<String>, reason: Option<String>) {
        // A former updater may have overwritten it.
        let is_overwritten = self.stored_reason.has_changed().unwrap_or(false)
            && *self.stored_reason.borrow_and_update() != reason;
        if *known == reason && !is_overwritten {
            return;
        }
        match &reason {
            _ if *known == reason => {}
            Some(reason) => {
                tracing::warn!(view = %self.view, generation = self.generation.number, reason, "a view has stopped; retrying")
            }
            None => {
                tracing::info!(view = %self.view, generation = self.generation.number, "a view is running again")
            }
        }
        // If the database is unavailable, the next call tries again.
        if self
            .views
            .0
            .catalog
            .set_reason(&self.view, self.generation.number, reason.as_deref())
            .await
            .is_ok()
        {
            *known = reason;
        }
    }

    /// Sets the metrics of a view that has stopped.
    async fn measure_lag(&self) {
        let Ok(sink) = self.views.sink(&self.view, &self.generation) else { return };
        let lag = self
            .views
            .lag(&self.view, self.generation.number, &self.generation.definition, &*sink)
            .await;
        let dead_letters =
            self.views.0.catalog.count_dead_letters(&self.view, self.generation.number).await;
        if let (Ok((events, seconds)), Ok(dead_letters)) = (lag, dead_letters) {
            let age = Duration::try_from_secs_f64(seconds).unwrap_or_default();
            self.metrics.set(events, age, dead_letters);
        }
    }

    async fn rebuild(&self) {
        if let Err(error) = self.views.replace_generation(&self.view, self.generation.number).await
        {
            tracing::warn!(view = %self.view, %error, "a view cannot be rebuilt");
        }
    }

    /// Updates the generation until the task is cancelled or the generation is removed.
    async fn follow(
        &mut self,
        stop: &CancellationToken,
        reason: &mut Option<String>,
    ) -> Result<(), Stopped> {
        let sink = match self.views.sink(&self.view, &self.generation) {
            // Its sink was removed from the configuration, and it has no readers.
            Err(_) if *self.status.borrow() == GenerationStatus::Old => {
                let catalog = &self.views.0.catalog;
                return Ok(catalog.delete_generation(&self.view, self.generation.number).await?);
            }
            sink => sink?,
        };
        loop {
            if *self.status.borrow() != GenerationStatus::Old {
                let updated = self.update(stop, reason, &sink).await;
                // A late attempt could publish rows that were replaced or dropped.
                self.publisher.reset().await;
                updated?;
            }
            if stop.is_cancelled() {
                return Ok(());
            }
            // Another generation has replaced it.
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                () = sleep(KEPT_FOR) => {}
            }
            if self
                .views
                .0
                .catalog
                .status(&self.view, self.generation.number)
                .await?
                .is_none_or(|status| status == GenerationStatus::Old)
            {
                break;
            }
            // A failover has undone the replacement, as the next refresh will show.
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                _ = self.status.wait_for(|status| *status != GenerationStatus::Old) => {}
            }
        }
        // An updater that has not yet noticed the switch may have published this generation again.
        let current = self.views.live().get(&self.view).cloned();
        let mut is_unpublished = true;
        if let Some(current) = current.filter(|it| it.generation > self.generation.number) {
            let publisher = Publisher::new(self.views.clone(), self.view.clone());
            is_unpublished = publisher.publish_once(&current.sink, stop).await;
        }
        let unneeded = self.views.wait_for_backups(&self.view, &self.generation, is_unpublished);
        if stop.run_until_cancelled(Box::pin(unneeded)).await.transpose()?.is_none() {
            return Ok(());
        }
        sink.remove().await?;
        self.views.0.catalog.delete_generation(&self.view, self.generation.number).await?;
        Ok(())
    }

    /// Updates the generation until the task is cancelled or the generation is replaced.
    async fn update(
        &mut self,
        stop: &CancellationToken,
        reason: &mut Option<String>,
        sink: &Arc<dyn Sink>,
    ) -> Result<(), Stopped> {
        sink.prepare().await?;
        if !self.migrate(stop, &**sink).await? {
            return Ok(());
        }
        let module = self.views.module(&self.view, &self.generation).await?;
        let tail = self.views.0.parts.tail.clone();
        let mut interest = tail.follow_types(&updater::types_of(&module.definition));
        let current = self.views.live().get(&self.view).cloned();
        let parts = updater::Parts {
            previous: current
                .filter(|current| !current.definition.has_same_rows(&module.definition)),
            module,
            generation: self.generation.number,
            sink: sink.clone(),
            journal: self.journal.clone(),
            store: self.views.0.parts.store.clone(),
            catalog: self.views.0.catalog.clone(),
            migrations: self.views.0.migrations.clone(),
            tail,
            cached_under: self.views.0.cached_under.clone(),
            partitions: self.views.0.parts.partitions.clone(),
            is_current: *self.status.borrow() == GenerationStatus::Current,
        };
        let mut epoch = Epoch::begin(self.views.0.parts.tail.log());
        let mut updater = Updater::new(parts).await?;
        // The sink may have lost rows, or a write that timed out may have arrived.
        self.journal.add_gap();
        let is_building = *self.status.borrow() != GenerationStatus::Current;
        let is_new = is_building || updater.reached().values().all(|event_id| *event_id == 0);
        let mut snapshots = EarlierSnapshots::new(is_new);
        snapshots.poll(&self.views, &self.view, &self.generation).await;
        self.report(&updater, epoch, false);
        let mut switch = Switch { point: None, next_try: Instant::now() };
        let mut pace = Pace::new();
        while !stop.is_cancelled() && *self.status.borrow() != GenerationStatus::Old {
            // It cannot apply the events of a later schema version, so it waits for its successor.
            let is_outdated = self.views.is_outdated(&self.view, self.generation.number);
            let is_paused = *self.pause.borrow() || is_outdated;
            let count = if is_paused {
                updater.save().await?;
                0
            } else {
                // A step succeeds only if the offsets are still those of this log.
                epoch = Epoch::begin(self.views.0.parts.tail.log());
                let count = self.step(&mut updater, &mut pace).await?;
                let stopped = updater.pause_reason();
                self.progress.send_modify(|progress| progress.stopped = stopped);
                count
            };
            snapshots.poll(&self.views, &self.view, &self.generation).await;
            // The SQL view must not show only some rows, but should exist once a query succeeds.
            let is_current = *self.status.borrow() == GenerationStatus::Current;
            if is_current && updater.is_whole() && snapshots.have_ended() {
                self.publisher.publish(sink).await;
            }
            self.report(&updater, epoch, is_paused);
            let (events, age) = updater.lag();
            let status = *self.status.borrow();
            if status == GenerationStatus::Old {
                break;
            } else if status == GenerationStatus::Current {
                self.set_reason(reason, updater.pause_reason()).await;
                self.metrics.set(events, age, updater.dead_letters());
            } else if status != GenerationStatus::Building
                || events > NEAR
                || !updater.is_whole()
                || !snapshots.have_ended()
            {
                self.set_reason(reason, updater.pause_reason()).await;
            } else if self.has_caught_up(&mut switch, &updater, reason).await {
                updater.save().await?;
                self.replace_current(sink, stop).await?;
                switch.point = None;
                continue;
            }
            if count == 0 {
                self.journal.trim();
                tokio::select! {
                    () = interest.changed(), if !is_paused => {}
                    () = sleep(IDLE) => {}
                    () = stop.cancelled() => {}
                    _ = self.pause.changed() => {}
                    _ = self.status.changed() => {}
                }
            }
        }
        updater.save().await
    }

    /// Runs the migrations, and returns whether the generation can be updated. If not, it returns
    /// only when the task is cancelled or the generation is replaced.
    async fn migrate(
        &mut self,
        stop: &CancellationToken,
        sink: &dyn Sink,
    ) -> Result<bool, Stopped> {
        loop {
            let migrated = self.views.migrate(&self.view, &self.generation, sink, &self.progress);
            match stop.run_until_cancelled(Box::pin(migrated)).await.transpose()? {
                Some(Migrated::InPlace) => return Ok(true),
                Some(Migrated::ToSuccessor) => {}
                None => return Ok(false),
            }
            tokio::select! {
                _ = self.status.wait_for(|status| *status == GenerationStatus::Old) => return Ok(false),
                () = stop.cancelled() => return Ok(false),
                // The successor may be abandoned, or lost in a failover.
                () = sleep(RETRY_MAX) => {}
            }
        }
    }

    /// Commands wait for a sync view, so it takes no turn.
    async fn step(&self, updater: &mut Updater, pace: &mut Pace) -> Result<usize, Stopped> {
        let events = if self.generation.definition.sync { 0 } else { updater.lag().0 };
        let is_index = documents::type_of(self.view.as_str()).is_some()
            && *self.status.borrow() == GenerationStatus::Current;
        if events > 0 && is_index && !updater.is_seeding() && !self.journal.has_readers() {
            pace.wait(events, &self.awaited).await;
        }
        let turn = if events > 0 { self.views.0.turns.take(&self.awaited).await } else { None };
        // Waiting for a turn is no work, so it must not lengthen the pause.
        let is_building = events > NEAR && *self.status.borrow() == GenerationStatus::Building;
        let log = self.views.0.parts.partitions.log();
        let throttle =
            (is_building || updater.is_seeding()).then(|| log.throttle(Background::ViewBuild));
        let began = Instant::now();
        let count = updater.step().await?;
        drop(turn);
        if events > 0 {
            pace.note(began, count);
        }
        // A build pauses only while it is much faster than the log grows, or it would never end.
        let gained = events.saturating_sub(updater.lag().0);
        let may_pause = updater.is_seeding() || gained > count as u64 * 7 / 8;
        if let Some(throttle) = throttle.filter(|_| may_pause) {
            throttle.pause().await;
        }
        Ok(count)
    }

    fn report(&self, updater: &Updater, epoch: Epoch, is_paused: bool) {
        let reached = Arc::new(updater.reached());
        self.progress.send_modify(|progress| {
            progress.reached = Some(reached);
            progress.is_paused = is_paused;
            progress.is_complete = updater.waiting().is_empty();
            progress.epoch = Some(epoch);
        });
    }

    /// Whether this generation has reached the offsets of the current one, without dead letters for
    /// any additional entity.
    async fn has_caught_up(
        &mut self,
        switch: &mut Switch,
        updater: &Updater,
        reason: &mut Option<String>,
    ) -> bool {
        if switch.point.as_ref().is_some_and(|point| point.since.elapsed() > PAUSED_MAX) {
            // This generation could not catch up within the pause.
            *switch = Switch { point: None, next_try: Instant::now() + PAUSED_MAX };
        }
        if switch.point.is_none() && Instant::now() >= switch.next_try {
            let Some(shown) = self.views.live().get(&self.view).cloned() else {
                // Do not wait for a current generation whose sink is no longer configured.
                return self.views.0.unavailable.load().contains_key(&self.view);
            };
            if shown.generation == self.generation.number {
                return false;
            }
            let catalog = &self.views.0.catalog;
            let Ok(before) = catalog.waiting_entities(&self.view, shown.generation).await else {
                return false;
            };
            let stuck = updater.waiting().keys().filter(|entity| !before.contains(*entity)).count();
            // A generation that waits for its successor is no better than one with dead letters.
            if stuck > 0 && !self.views.is_outdated(&self.view, shown.generation) {
                let problem = format!(
                    "cannot apply events of {stuck} entities that the previous version applied: \
                     fix the view, or skip them"
                );
                self.set_reason(reason, Some(problem)).await;
                switch.next_try = Instant::now() + IDLE;
                return false;
            }
            self.set_reason(reason, None).await;
            switch.point = self.pause_current(&shown).await;
        }
        let reached = updater.reached();
        let is_past = |point: &SwitchPoint| {
            point.reached.iter().all(|(partition, event_id)| {
                reached.get(partition).is_some_and(|reached| reached >= event_id)
            })
        };
        switch.point.as_ref().is_some_and(is_past)
    }

    /// Pauses the current generation if this node updates it. Returns its offsets, or `None` if
    /// they are unknown.
    async fn pause_current(&self, shown: &LiveView) -> Option<SwitchPoint> {
        let current = self
            .views
            .update_tasks()
            .get(&(self.view.clone(), shown.generation))
            .map(|current| (current.pause.clone(), current.progress()));
        let paused = match current {
            Some((pause, mut progress)) => {
                pause.send_replace(true);
                let guard = PauseGuard(pause);
                let is_paused = progress.wait_for(|progress| progress.is_paused);
                timeout(PAUSED_MAX, is_paused).await.ok()?.ok()?;
                Some(guard)
            }
            None => None,
        };
        let mut reached =
            self.views.reached(&self.view, shown.generation, &*shown.sink).await.ok()?;
        reached.retain(|partition, event_id| {
            // It may have been built from a different, longer log.
            *event_id = self.views.0.parts.tail.recent().head(partition).min(*event_id);
            *event_id > 0 && self.generation.definition.is_from(&partition.entity_type)
        });
        Some(SwitchPoint { reached, since: Instant::now(), _pause: paused })
    }

    /// Switches readers to this generation.
    async fn replace_current(
        &mut self,
        sink: &Arc<dyn Sink>,
        stop: &CancellationToken,
    ) -> Result<(), Stopped> {
        sink.refresh().await?;
        self.views.0.catalog.make_current(&self.view, self.generation.number).await?;
        self.publisher.reset().await;
        self.publisher.publish(sink).await;
        tracing::info!(view = %self.view, generation = self.generation.number, "a view was rebuilt");
        self.views.0.refresh_now.notify_one();
        let known = self.status.wait_for(|status| *status != GenerationStatus::Building);
        tokio::select! {
            _ = known => {}
            () = stop.cancelled() => {}
        }
        Ok(())
    }
}

/// Shortens a reason to one line. A sink may repeat its error for each of a thousand rows.
fn one_line(reason: &str) -> String {
    let line = reason.split_whitespace().collect::<Vec<_>>().join(" ");
    match line.char_indices().nth(REASON_MAX) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_one_short_line() {
        assert_eq!(one_line("no\r\n  memory\n"), "no memory");
        assert_eq!(one_line(&"ü".repeat(9500)), "ü".repeat(REASON_MAX) + "…");
        let known = Stopped::TooManyDeadLetters.to_string();
        assert_eq!(one_line(&known), known, "erasures match this exact text");
    }

    #[test]
    fn a_stored_reason_keeps_whether_the_view_needs_a_rebuild() {
        for (cause, needs_rebuild) in [
            (Stopped::OtherLog("a/0, event 1".into()), true),
            (Stopped::NoCut, true),
            (Stopped::TooManyDeadLetters, false),
            (Stopped::Unavailable("the view is being rebuilt".into()), false),
        ] {
            let stored = one_line(&cause.to_string());
            assert_eq!(cause.needs_rebuild(), needs_rebuild, "{stored}");
            assert_eq!(Stopped::from_reason(&stored).needs_rebuild(), needs_rebuild, "{stored}");
        }
    }
}
