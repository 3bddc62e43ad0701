//! When events are archived: one job at a time, and at a pace that leaves the machine to those who
//! write.

use super::status::{Job, Task};
use async_trait::async_trait;
use parking_lot::Mutex;
use quokka_core::{EntityType, Member, Partition};
use quokka_storage::log::Log;
use quokka_storage::log::archive::Archive;
use quokka_storage::log::archive::folder::FolderError;
use quokka_storage::store::{ServerPin, Store, StoreError};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// How long a run pauses while commands are written, as a multiple of the time that its last step
/// took. Moving an event costs the database about as much as writing one.
const PAUSE_FACTOR: u32 = 2;

/// When to archive.
#[derive(Debug, Clone)]
pub struct Options {
    /// How old an event has to be.
    pub after: Duration,
    /// How often to look for such events.
    pub every: Duration,
}

/// Which events may be archived, and by whom.
#[async_trait]
pub trait ArchivePolicy: Send + Sync + 'static {
    /// Whether this node is to archive a partition by itself. A hint, as with commands.
    fn is_owner(&self, partition: &Partition) -> bool;

    /// Up to which events the views of a type have consumed its partitions; later events are not
    /// archived. None where no view reads the type.
    async fn consumed_up_to(
        &self,
        entity_type: &EntityType,
    ) -> Result<Option<HashMap<Partition, u64>>, String>;

    /// The other nodes of the cluster.
    async fn other_nodes(&self) -> Vec<Member> {
        Vec::new()
    }

    /// Asks a node whether it sees a file; none where it does not say.
    async fn sees(&self, _node: &Member, _probe: Probe) -> Option<bool> {
        None
    }
}

/// A small file that a node has just written, and that the others are to see.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Probe {
    pub(super) number: u64,
}

impl Probe {
    pub(super) fn name(self) -> String {
        format!(".probe-{:016x}", self.number)
    }
}

/// Which events a run archives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// Those of this node's partitions, where there are enough for a file.
    Due,
    /// All that are old enough.
    All,
}

/// Keeps a run from taking the machine from those who write.
pub(super) struct Throttle<'l> {
    log: &'l Log,
    began: Instant,
    /// How often this node had committed something by then.
    commits: u64,
}

impl Throttle<'_> {
    /// Begins a step.
    pub fn start(log: &Log) -> Throttle<'_> {
        Throttle { log, began: Instant::now(), commits: log.published().commits() }
    }

    /// Pauses after the step, where commands were handled meanwhile.
    pub async fn pause(self) {
        if self.log.published().commits() != self.commits {
            sleep(self.began.elapsed() * PAUSE_FACTOR).await;
        }
    }
}

/// Moves events to the archive.
pub struct Archiver {
    pub(super) archive: Arc<Archive>,
    pub(super) log: Log,
    pub(super) store: Arc<dyn Store>,
    pub(super) options: Options,
    pub(super) policy: Arc<dyn ArchivePolicy>,
    /// Held by a job.
    running: tokio::sync::Mutex<()>,
    /// Held while a file is replaced by one without erased events.
    pub(super) rewriting: tokio::sync::Mutex<()>,
    /// See [`Archiver::take_interrupted`].
    pub(super) was_interrupted: AtomicBool,
    job: Mutex<Job>,
    /// The last partition of a run that gave up.
    pub(super) gave_up_at: Mutex<Option<Partition>>,
}

/// Why a run ended early.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Stopped {
    /// The database does not answer.
    #[error("the database: {0}")]
    Store(#[from] StoreError),
    /// A file could not be written, or was read back as something else.
    #[error("the archive: {0}")]
    Folder(String),
    /// A view does not say up to where it has consumed events.
    #[error("{0}")]
    UnknownPosition(String),
    /// What was asked for would be undone by the next run.
    #[error(
        "events that are older than archive.after would be archived again: set it to more than their age (\"100years\") on all servers, and start these again"
    )]
    ArchivedAgain,
}

impl From<FolderError> for Stopped {
    fn from(error: FolderError) -> Stopped {
        Stopped::Folder(error.to_string())
    }
}

impl Archiver {
    /// For the archive of a log.
    pub fn new(
        archive: Arc<Archive>,
        log: Log,
        store: Arc<dyn Store>,
        options: Options,
        policy: Arc<dyn ArchivePolicy>,
    ) -> Archiver {
        Archiver {
            archive,
            log,
            store,
            options,
            policy,
            running: tokio::sync::Mutex::default(),
            rewriting: tokio::sync::Mutex::default(),
            was_interrupted: AtomicBool::new(false),
            job: Mutex::default(),
            gave_up_at: Mutex::default(),
        }
    }

    /// Looks again and again for events that are to be archived.
    pub async fn follow(&self, stop: CancellationToken) {
        tokio::join!(
            self.run_again_and_again(&stop),
            stop.run_until_cancelled(self.check_at_start())
        );
    }

    async fn run_again_and_again(&self, stop: &CancellationToken) {
        let mut is_failing = false;
        while !stop.is_cancelled() {
            let ended = tokio::select! {
                ended = self.run(Scope::Due) => ended,
                () = stop.cancelled() => return,
            };
            match ended {
                Ok(_) => is_failing = false,
                Err(error) if !std::mem::replace(&mut is_failing, true) => {
                    tracing::warn!(%error, "events cannot be archived; retrying")
                }
                Err(_) => {}
            }
            tokio::select! {
                () = sleep(self.options.every) => {}
                () = stop.cancelled() => {}
            }
        }
    }

    /// Logs what would show only once events are old enough, or are read.
    async fn check_at_start(&self) {
        // Earlier versions archived without it.
        let files: Vec<_> = self.archive.known().all().cloned().collect();
        for (entity_type, error) in self.fence_old_writers(&files).await {
            tracing::warn!(%entity_type, %error, "servers from before the archive are not refused yet");
        }
        if let Err(error) = self.find_earlier_files(None).await {
            tracing::error!(%error, "archived events cannot be read on this node");
        }
        if let Err(error) = self.check_shared().await {
            tracing::error!(%error, "events cannot be archived");
        }
    }

    /// What is being done, or was done last.
    pub fn job(&self) -> Job {
        self.job.lock().clone()
    }

    pub(super) fn update_job(&self, update: impl FnOnce(&mut Job)) {
        update(&mut self.job.lock());
    }

    /// Archives all events that are old enough, whoever owns their partitions.
    pub async fn run_all(&self) -> Result<Job, Stopped> {
        self.run(Scope::All).await
    }

    async fn run(&self, scope: Scope) -> Result<Job, Stopped> {
        let running = async {
            self.run_partitions(scope)
                .await
                .inspect_err(|_| self.archive.metrics.failures.increment(1))
        };
        self.as_job(Task::Run, running).await
    }

    /// Does a task once no other is under way, and records how it goes.
    pub(super) async fn as_job(
        &self,
        task: Task,
        work: impl Future<Output = Result<(), Stopped>>,
    ) -> Result<Job, Stopped> {
        let _running = self.running.lock().await;
        self.update_job(|job| *job = Job::begin(task));
        let ended = ServerPin::now().scope(work).await;
        self.update_job(|job| job.end(ended.as_ref().err().map(ToString::to_string)));
        ended.map(|()| self.job())
    }
}
