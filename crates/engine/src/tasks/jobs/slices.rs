//! Runs the task of a job for a moment, stores its progress, and makes the task due again.
//!
//! A node runs one slice at a time, so its jobs take turns.

use super::selection::{Selection, Verdict};
use super::survey::{Starter, Survey};
use super::window::Window;
use crate::failures::Kind;
use crate::tasks::poller::Work;
use crate::tasks::runner::Tasks;
use async_trait::async_trait;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join, try_join_all};
use quokka_core::tasks::{JobId, JobOptions, JobReport};
use quokka_platform::clock::now_micros;
use quokka_platform::metrics::count_failed_task_command;
use quokka_platform::pacing::Background;
use quokka_storage::store::tasks::jobs::{self, Candidates, Job, Progress};
use quokka_storage::store::tasks::{self, Retry, Row};
use quokka_storage::store::{StoreError, deliveries, scan};
use std::time::Duration;
use tokio::time::Instant;

/// No window begins after a slice has taken this long.
const SLICE: Duration = Duration::from_millis(500);
/// The most documents in a window.
const WINDOW_MAX: usize = 2000;
/// At most this many documents without a command count as one item of a step.
const SPACING_MAX: usize = 4;
/// After this many milliseconds, another node may take over a slice.
const CLAIM: i64 = 5000;
/// The pause after an error grows by the first with each attempt, in milliseconds.
const RETRY_STEP: i64 = 500;
const RETRY_MAX: i64 = 10_000;
/// This many errors in a row count as a failure.
const REPORTED_FROM: u32 = 3;
/// After this many, a job no longer waits for its index, and passes over all ids.
const INDEX_ATTEMPTS_MAX: u32 = REPORTED_FROM - 1;
/// The maximum size of the requests of a window.
const REQUESTS_BYTES_MAX: usize = 4 << 20;
/// A window is read in at most this many concurrent parts, each of at least that many documents.
const READS_MAX: usize = 4;
const READ_MIN: usize = 32;

pub(in crate::tasks) struct Jobs(pub Tasks);

#[async_trait]
impl Work for Jobs {
    async fn concurrency(&self) -> Result<usize, StoreError> {
        Ok(usize::from(!self.0.0.calling.is_closed()))
    }

    async fn begin(&self, row: Row) -> BoxFuture<'static, Result<(), StoreError>> {
        let tasks = self.0.clone();
        let slice = async move {
            match tasks.run_slice(&row).await {
                Err(error) => tasks.continue_later(&row, Some(error.to_string())).await,
                done => done,
            }
        };
        slice.boxed()
    }
}

impl Tasks {
    async fn run_slice(&self, row: &Row) -> Result<(), StoreError> {
        let (store, id) = (self.store(), JobId(row.task.clone()));
        let mut new = Job::new(id, row.options.clone(), row.now);
        let options = JobOptions::parse(&row.options).ok();
        new.progress.shape = options.map(|options| self.shape_of(&options));
        let mut job = jobs::ensure(store, &new).await?;
        let claimed = Instant::now();
        if !tasks::take(store, row, CLAIM).await? {
            // Its entity may have been erased since the task was read.
            let is_gone = self.find(&row.task).await?.is_none();
            return if is_gone { jobs::discard(store, &job.id).await } else { Ok(()) };
        }
        self.follow_life(&mut job, new, row).await?;
        if job.ended_at.is_none() {
            let options = JobOptions::parse(&job.options).map_err(StoreError::Corrupt)?;
            let reason = match job.is_cancelled {
                true => self.recount(&mut job).await.err().map(|error| error.to_string()),
                false => self.advance(&mut job, &options, (claimed, row.attempts)).await.err(),
            };
            if job.progress.is_complete || (job.is_cancelled && job.progress.is_exact) {
                job.end(now_micros() / 1000);
            }
            if !jobs::save(store, &job).await? || job.ended_at.is_none() {
                return self.continue_later(row, reason).await;
            }
        }
        self.report(row, &job).await
    }

    /// Binds a job to its claimed task. A name runs once in each life of an entity, so a task of a
    /// later life replaces the job with `new`.
    async fn follow_life(&self, job: &mut Job, mut new: Job, row: &Row) -> Result<(), StoreError> {
        let (task, owner) = ((row.version, row.first_at), &row.task.entity);
        if job.progress.task == task {
            return Ok(());
        }
        let is_of_entity = job.id.owner().is_some();
        if is_of_entity && self.is_of_later_life(row, &job.progress).await? {
            new.progress.earlier_lives = job.progress.earlier_lives + 1;
            new.revision = job.revision;
            if !jobs::replace(self.store(), &new).await? {
                return Err(StoreError::Unavailable("another node has changed the job".into()));
            }
            new.revision += 1;
            *job = new;
        }
        if job.ended_at.is_none() {
            job.progress.task = task;
            job.progress.is_of_deletion =
                is_of_entity && self.was_deleted(owner, row.version..row.version + 1).await?;
        }
        Ok(())
    }

    /// Whether the entity was deleted between the task that has worked on a job, if any, and `row`.
    async fn is_of_later_life(&self, row: &Row, progress: &Progress) -> Result<bool, StoreError> {
        let (owner, (earlier, _)) = (&row.task.entity, progress.task);
        if progress.is_of_deletion {
            // A version recurs if a failover has lost its event, or retention the whole entity.
            let has_dropped = self.partitions().log().catalog().has_dropped(&owner.entity_type);
            return Ok(row.version > earlier || has_dropped);
        }
        Ok(earlier > 0 && self.was_deleted(owner, earlier..row.version).await?)
    }

    async fn continue_later(&self, row: &Row, reason: Option<String>) -> Result<(), StoreError> {
        let attempts = if reason.is_some() { row.attempts.saturating_add(1) } else { 0 };
        if attempts == 1 {
            tracing::warn!(job = %JobId(row.task.clone()), reason, "a job cannot continue; will retry");
        }
        if attempts >= REPORTED_FROM {
            count_failed_task_command();
            self.record_failure(row, "job-blocked", "cannot continue: its status has the reason");
        }
        let after = Some((RETRY_STEP * i64::from(attempts)).min(RETRY_MAX));
        let next = Retry { after, attempts, reason: reason.as_deref(), answer: None };
        tasks::retry(self.store(), row, next).await.map(drop)
    }

    fn record_failure(&self, row: &Row, cause: &str, message: &str) {
        let Ok(JobOptions { entity_type, run, .. }) = JobOptions::parse(&row.options) else {
            return;
        };
        let (id, command) = (JobId(row.task.clone()), format!("{entity_type}.{run}"));
        let kind = Kind { command, sender: "job".into(), cause: cause.into(), ..Kind::default() };
        let owner = Vec::from_iter(id.owner().cloned());
        self.partitions().failures().record(kind, &format!("the job {id} {message}"), owner);
    }

    /// The newest schema version of a job's type that this node knows of.
    pub(super) fn shape_of(&self, JobOptions { entity_type, .. }: &JobOptions) -> u32 {
        let served = self.partitions().handlers().get(entity_type).map(|it| it.description().shape);
        self.partitions().log().rules(entity_type).shape.max(served.unwrap_or(0))
    }

    /// Fails unless the type still has the schema version that the job's options are meant for.
    fn check_shape(&self, id: &JobId, selection: &Selection<'_>, own: u32) -> Result<(), String> {
        match self.shape_of(selection.options) {
            shape if shape != own => Err(format!(
                "it began under schema version {own}, and its type now has {shape}: if its filter \
                 and request still fit, run `quokka jobs resume {id}`, and otherwise cancel it"
            )),
            shape if shape != selection.shape() => Err("this node lacks the newest code".into()),
            _ => Ok(()),
        }
    }

    /// Runs windows. The progress covers those that are complete, even after an error.
    /// `claimed` is when the statement began that has just claimed the task, after as many failed
    /// `attempts`.
    async fn advance(
        &self,
        job: &mut Job,
        options: &JobOptions,
        (claimed, attempts): (Instant, u32),
    ) -> Result<(), String> {
        let selection = Selection::new(self, options)?.with_handoff();
        let work = async {
            self.prepare(job, &selection, attempts).await?;
            self.run_windows(job, &selection, claimed).await
        };
        let ended = work.await;
        job.progress.warnings = selection.warnings(&mut job.progress.observed);
        ended
    }

    /// Fixes the bounds of the job, and stores its next candidates if it has used them up.
    async fn prepare(
        &self,
        job: &mut Job,
        selection: &Selection<'_>,
        attempts: u32,
    ) -> Result<(), String> {
        let (Job { id, progress, started_at, .. }, options) = (&mut *job, selection.options);
        let text = |it: StoreError| it.to_string();
        // Nothing shows which migrations a job without one has missed, so it may have missed all.
        let shape = *progress.shape.get_or_insert(0);
        self.check_servers(options, *started_at, progress).await?;
        let last = match progress.last.take() {
            Some(last) => last,
            None => scan::last_id(self.store(), &options.entity_type).await.map_err(text)?,
        };
        let last = progress.last.insert(last);
        self.check_shape(id, selection, shape)?;
        if options.filter.is_none() {
            progress.candidates = None;
        }
        if progress.candidates.as_ref().is_none_or(|it| it.are_last || !it.ids.is_empty()) {
            return Ok(());
        }
        progress.candidates = match selection.candidates(progress.after.as_ref(), last).await {
            Err(reason) if attempts < INDEX_ATTEMPTS_MAX => return Err(reason),
            found => found.unwrap_or_default(),
        };
        if progress.candidates.as_ref().is_none_or(|it| !it.ids.is_empty()) {
            self.save_midway(job).await?;
        }
        Ok(())
    }

    async fn save_midway(&self, job: &mut Job) -> Result<(), String> {
        let is_saved = jobs::save(self.store(), job).await.map_err(|it| it.to_string())?;
        is_saved.then_some(()).ok_or("another node has changed its progress")?;
        job.revision += 1;
        Ok(())
    }

    async fn run_windows(
        &self,
        job: &mut Job,
        selection: &Selection<'_>,
        claimed: Instant,
    ) -> Result<(), String> {
        let (options, deadline) =
            (selection.options, claimed + Duration::from_millis(CLAIM as u64));
        let (Some(shape), Some(last)) = (job.progress.shape, job.progress.last.clone()) else {
            return Ok(());
        };
        let text = |it: StoreError| it.to_string();
        let room = self.partitions().spare_places().min(REQUESTS_BYTES_MAX / options.request.len());
        // The documents after `progress.after` that have been read.
        let indexed = job.progress.candidates.iter().flat_map(|it| &it.ids);
        let mut ahead = Vec::from_iter(indexed.map(|id| (id.clone(), None)));
        let is_full_pass = job.progress.candidates.is_none();
        let slice_end = Instant::now() + SLICE;
        let mut last_window = Duration::ZERO;
        let is_cascade =
            job.progress.is_of_deletion && options.refuses_later_life(&job.progress.allowed);
        let cascade = is_cascade.then(|| job.id.clone());
        let was_exact = job.progress.is_exact;
        let mut is_stored_as_exact = was_exact;
        while Instant::now() < slice_end {
            let Job { id, progress, started_at, .. } = &mut *job;
            self.check_shape(id, selection, shape)?;
            if progress.candidates.as_ref().is_some_and(|it| it.ids.is_empty() && !it.are_last) {
                break;
            }
            let throttle = self.partitions().log().throttle(Background::Job);
            let began = Instant::now();
            let size = progress.window.min(room).clamp(1, WINDOW_MAX);
            progress.window = size / 2;
            if ahead.is_empty() && is_full_pass {
                ahead = selection.page(progress.after.as_ref(), &last, size).await.map_err(text)?;
            }
            let count = size.min(ahead.len());
            if options.filter.is_some() {
                let parts = ahead[..count].chunks_mut(count.div_ceil(READS_MAX).max(READ_MIN));
                let reads = Vec::from_iter(parts.map(|part| selection.decide(part)));
                try_join_all(reads).await.map_err(text)?;
                let has_commands = ahead[..count].iter().any(|it| it.1 != Some(Verdict::Excluded));
                let starter = match id.owner() {
                    Some(_) => Starter::Handler { has_commands },
                    None => Starter::Operator,
                };
                match selection.survey(progress, starter, 0).await.map_err(text)? {
                    Survey::Passed => {}
                    Survey::Unfinished => break,
                    Survey::Refused { reason, codes } => {
                        return Err(format!(
                            "{reason}; if that is intended, run `quokka jobs resume {id} --allow \
                             {codes}`, and otherwise cancel the job"
                        ));
                    }
                }
            }
            let candidates = Vec::from_iter(ahead.drain(..count));
            let Some((after, _)) = candidates.last().cloned() else {
                progress.is_complete = true;
                return self.check_servers(options, *started_at, progress).await;
            };
            let commands = candidates.iter().filter(|it| it.1 != Some(Verdict::Excluded)).count();
            // A crash or an error would leave commands that the progress does not cover.
            progress.is_exact = false;
            if commands > 0 && is_stored_as_exact {
                self.save_midway(job).await?;
                is_stored_as_exact = false;
            }
            let (command_id, progress) = (job.command_id(), &mut job.progress);
            let report = progress.report.clone();
            let window =
                Window { selection, command_id, report, cascade: cascade.clone(), deadline };
            let expects_next_window = Instant::now() + last_window < slice_end;
            let read_ahead = async {
                if ahead.is_empty() && is_full_pass && expects_next_window {
                    // After an error, the next window reads again, and reports it.
                    ahead = selection.page(Some(&after), &last, size).await.unwrap_or_default();
                }
            };
            progress.report = join(read_ahead, window.run(candidates)).await.1?;
            progress.is_exact = was_exact;
            (progress.after, progress.examined) = (Some(after), progress.examined + count as u64);
            if let Some(candidates) = &mut progress.candidates {
                candidates.ids.drain(..count);
            }
            // The pace counts commands, because it is their statements that must not be too small.
            let spacing = (count / commands.max(1)).min(SPACING_MAX);
            progress.window = throttle.next_size(size / spacing, count / spacing) * spacing;
            throttle.pause().await;
            last_window = began.elapsed();
        }
        Ok(())
    }

    /// Starts over if a database shard may have lost events while another kept the progress.
    async fn check_servers(
        &self,
        options: &JobOptions,
        started_at: i64,
        progress: &mut Progress,
    ) -> Result<(), String> {
        let (store, is_complete) = (self.store(), std::mem::take(&mut progress.is_complete));
        let servers = match store.has_several_servers() {
            true => deliveries::servers(store).await.map_err(|it| it.to_string())?,
            false => String::new(),
        };
        if servers != progress.servers && progress.after.is_some() {
            self.check_remembered(options, started_at).await.map_err(|it| it.to_string())?;
        }
        progress.is_complete = is_complete;
        if servers != progress.servers {
            // Only a full pass would count the commands that a shard has kept.
            let is_new = |it: &Candidates| it.ids.is_empty() && progress.after.is_none();
            let candidates = progress.candidates.clone().filter(is_new);
            let is_exact = progress.is_exact && progress.after.is_none();
            *progress = Progress {
                servers,
                candidates,
                is_exact,
                after: None,
                is_complete: false,
                examined: 0,
                report: JobReport::default(),
                window: 0,
                ..std::mem::take(progress)
            };
        }
        Ok(())
    }

    /// Ends the task of a job that has ended, with its `then` if it has one.
    async fn report(&self, row: &Row, Job { id, progress, .. }: &Job) -> Result<(), StoreError> {
        let options = JobOptions::parse(&row.options).map_err(StoreError::Corrupt)?;
        let is_repeated = progress.task != (row.version, row.first_at);
        if is_repeated && id.owner().is_some() {
            self.record_failure(
                row,
                "job-name-reused",
                "has already run: give each run its own name",
            );
        }
        let Some(then) = options.then else {
            return tasks::remove(self.store(), row).await.map(drop);
        };
        let request = progress.report.request(!progress.is_complete, is_repeated);
        let sent = self.send_result(row, then, request.clone(), None).await;
        self.settle(row, sent, Some(&request)).await
    }
}
