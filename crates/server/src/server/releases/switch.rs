//! Serves the code that the pointer names: a release, or else the node's own files.

use super::error::CodeError;
use super::loader::{Code, Loader};
use super::manifest::Manifest;
use super::peers::Peers;
use super::shared_checks;
use super::shared_checks::{Finding, Served};
use crate::config::Config;
use parking_lot::Mutex;
use quokka_core::{EntityType, HandlerVersion};
use quokka_engine::cluster::Cluster;
use quokka_engine::partition::Partitions;
use quokka_engine::rules::{Occasion, RuleActivator};
use quokka_engine::tasks::{Tasks, check_pending};
use quokka_handler::js::LoadError;
use quokka_platform::backoff::Backoff;
use quokka_platform::hooks::Hooks;
use quokka_platform::opaque::Opaque;
use quokka_platform::task;
use quokka_server_http::releases::{OwnFiles, ServedCode};
use quokka_storage::store::code::releases::{Pointer, ReleaseId};
use quokka_views::{Arrival, Preparation, Views};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// How long a node that has switched waits until its views show that.
const VIEWS_WITHIN: Duration = Duration::from_secs(3);
/// How long the handler processes of a draft are kept. If it is activated later, it is loaded
/// again.
const PREPARED_FOR: Duration = Duration::from_secs(60);
/// The pauses between attempts to load the active code. An attempt may read all documents.
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(60);

/// The components that code is loaded into.
pub(crate) struct Parts {
    pub(crate) loader: Loader,
    pub(crate) activator: Arc<RuleActivator>,
    pub(crate) cluster: Cluster,
    pub(crate) views: Views,
    pub(crate) tasks: Tasks,
    pub(crate) hooks: Arc<Hooks>,
    /// Whether the entity types are in Rust. They cannot be replaced.
    pub(crate) is_compiled: bool,
}

/// The code of a node.
pub(crate) struct Serving {
    pub(crate) parts: Opaque<Parts>,
    pub(super) peers: Peers,
    /// Held while the node follows the pointer.
    following: tokio::sync::Mutex<()>,
    /// Held during a reload, which may take minutes.
    reloading: tokio::sync::Mutex<()>,
    /// The pointer that was followed last.
    pointer: Mutex<Pointer>,
    /// The digest of the node's own files when they were last loaded. Empty if they do not load.
    files: Mutex<Option<String>>,
    /// Whether it has never seen a release, not even one that the database has lost since.
    before_releases: AtomicBool,
    /// The pointer of a `releases off` that was sent to this node. It then activates its files as a
    /// reload does, while the other nodes only join in.
    pub(super) requested_off: Mutex<Option<Pointer>>,
    /// The draft that is about to be activated.
    prepared: Mutex<Option<(ReleaseId, Instant, Code)>>,
}

impl Serving {
    /// The parts already serve what `pointer` names. `digest` is that of their code.
    pub(crate) fn new(parts: Parts, pointer: Pointer, digest: String) -> Serving {
        Serving {
            peers: Peers::new(parts.cluster.clone()),
            parts: Opaque::new(parts),
            following: Default::default(),
            reloading: Default::default(),
            pointer: Mutex::new(pointer),
            files: Mutex::new(pointer.id.is_none().then_some(digest)),
            before_releases: AtomicBool::new(pointer.revision == 0),
            requested_off: Mutex::default(),
            prepared: Mutex::default(),
        }
    }

    pub(crate) fn partitions(&self) -> &Partitions {
        self.parts.cluster.router().partitions()
    }

    /// The pointer as this node last read it.
    pub(super) fn known_pointer(&self) -> Pointer {
        self.partitions().log().catalog().release
    }

    /// The number of the release that this node serves.
    pub(crate) fn release(&self) -> Option<u64> {
        self.pointer.lock().active()
    }

    pub(super) fn manifest(&self) -> Manifest {
        Manifest::of(&self.partitions().handlers(), self.parts.views.versions())
    }

    fn has_files(&self) -> bool {
        let Config { entities, views, .. } = &*self.parts.loader.config;
        entities.path.is_some() || views.path.is_some()
    }

    pub(super) fn report(&self) -> (ServedCode, OwnFiles) {
        let code = ServedCode { release: self.release(), digest: self.manifest().digest() };
        let differs = self.files.lock().as_ref().is_some_and(|files| *files != code.digest);
        let files = match code.release {
            None if differs => OwnFiles::Behind,
            Some(_) if differs && self.has_files() => OwnFiles::Ignored,
            None | Some(_) => OwnFiles::Served,
        };
        (code, files)
    }

    /// Follows the pointer. Never returns.
    pub(crate) async fn follow(&self) {
        if self.release().is_some() {
            self.compare_files().await;
        }
        let mut backoff = Backoff::between(RETRY_MIN, RETRY_MAX);
        // The pointer whose code did not load, why, and when to try again.
        let mut failed: Option<(Pointer, String, Instant)> = None;
        loop {
            self.parts.activator.polled().await;
            self.prepared.lock().take_if(|(_, since, _)| since.elapsed() > PREPARED_FOR);
            let pointer = self.known_pointer();
            failed.take_if(|(of, ..)| *of != pointer);
            match &failed {
                Some((.., retry_at)) if Instant::now() < *retry_at => continue,
                Some(_) => {}
                None => backoff.reset(),
            }
            let before = failed.take();
            let Err(error) = self.catch_up().await else { continue };
            let reason = error.to_string();
            if before.is_none_or(|(_, logged, _)| logged != reason) {
                tracing::error!(reason, "cannot load the active code; accepting no commands");
            }
            let is_lasting =
                matches!(error, CodeError::Load(_, LoadError::Sources(_)) | CodeError::Refused(_));
            let pause = if is_lasting { backoff.next_delay() } else { RETRY_MIN };
            failed = Some((pointer, reason, Instant::now() + pause));
        }
    }

    /// Serves what the pointer names, as this node last read it.
    pub(super) async fn catch_up(&self) -> Result<Pointer, CodeError> {
        let _following = self.following.lock().await;
        let (pointer, Parts { activator, views, tasks, .. }) = (self.known_pointer(), &*self.parts);
        self.before_releases.fetch_and(pointer.revision == 0, Ordering::Relaxed);
        let is_served = self.partitions().release() == pointer.id && views.release() == pointer.id;
        if !is_served {
            if let Some(id) = pointer.id {
                let prepared = self.prepared.lock().take_if(|(draft, ..)| *draft == id);
                let code = match prepared {
                    Some((.., code)) => code,
                    None => self.load_release(id, false).await?,
                };
                let found = self.findings(&code);
                activator.serve_release(code.handlers.clone(), id).await;
                views.serve(code.views, &code.handlers, Arrival::Release(id));
                shared_checks::report(found);
            } else if *self.requested_off.lock() == Some(pointer) {
                self.serve_files(Occasion::Reload, Arrival::Reload).await?;
                *self.requested_off.lock() = None;
            } else {
                self.serve_files(Occasion::Join, Arrival::Join).await?;
            }
            self.peers.forget();
        }
        let before = std::mem::replace(&mut *self.pointer.lock(), pointer);
        if !is_served {
            let (release, before_release) = (pointer.active(), before.active());
            if pointer != before && pointer.revision <= before.revision {
                tracing::error!(
                    lost = before_release,
                    release,
                    "the database has lost a deploy; serving the code that it names now"
                );
            }
            tracing::info!(release, digest = self.manifest().digest(), "the code was switched");
            let tasks = tasks.clone();
            task::spawn(async move { tasks.retry_stuck().await });
        }
        Ok(pointer)
    }

    /// Compares code with the hooks, and with the code that is served.
    pub(super) fn findings(&self, code: &Code) -> Vec<Finding> {
        let (handlers, views) = (self.partitions().handlers(), self.parts.views.live());
        let views = views.iter().map(|(name, view)| (name, &*view.definition)).collect();
        let served = Served { handlers: &handlers, views };
        shared_checks::find(&code.handlers, &code.views, &self.parts.hooks, Some(&served))
    }

    /// Why this node cannot serve any release.
    pub(super) fn refusal(&self) -> Option<CodeError> {
        let reason = "its entity types are written in Rust, so it cannot serve a release";
        self.parts.is_compiled.then(|| CodeError::refused([reason.to_owned()]))
    }

    pub(super) async fn load_release(
        &self,
        id: ReleaseId,
        is_strict: bool,
    ) -> Result<Code, CodeError> {
        if let Some(refusal) = self.refusal() {
            return Err(refusal);
        }
        let loader = &self.parts.loader;
        loader.with_tables(loader.release(id, is_strict).await?).await
    }

    /// Keeps a loaded draft, so that commands need not wait for it when it is activated.
    pub(super) fn keep_prepared(&self, id: ReleaseId, code: Code) {
        *self.prepared.lock() = Some((id, Instant::now(), code));
    }

    pub(super) async fn load_files(&self) -> Result<Code, CodeError> {
        self.parts.loader.files(None, self.before_releases.load(Ordering::Relaxed)).await
    }

    /// Loads and activates the node's own files. Returns warnings.
    async fn serve_files(
        &self,
        occasion: Occasion,
        arrival: Arrival,
    ) -> Result<Vec<String>, CodeError> {
        let Parts { loader, activator, views, .. } = &*self.parts;
        let code = loader.with_tables(self.load_files().await?).await?;
        // In `quokka dev`, most saves change what callers see, and lints are shown with the tests.
        let (found, lints) = match loader.options.dev {
            true => (shared_checks::find(&code.handlers, &[], &self.parts.hooks, None), Vec::new()),
            false => (self.findings(&code), shared_checks::lints(&code).collect()),
        };
        let tables = Vec::from_iter(code.handlers.keys().cloned());
        let mut unfit = Vec::new();
        let mut preparation = None;
        if matches!(arrival, Arrival::Reload) {
            unfit = Box::pin(self.unfit_documents(&code, &tables)).await?;
            for (name, trial) in Box::pin(self.try_expiry(&code, &tables, false)).await? {
                Box::pin(self.refuse_new_failures(&name, &trial)).await?;
                let held =
                    trial.deletions.map(|it| format!("{it}, if entities.allow_expiry allows it"));
                unfit.extend(held.into_iter().chain(trial.failures.into_values().next()));
            }
            preparation = Box::pin(self.prepare_reload(&code, &tables)).await?;
        }
        // Boxed, or the futures that contain it would exceed the compiler's recursion limit.
        let served = Box::pin(activator.serve(&code.handlers, &occasion)).await;
        if let Some(preparation) = preparation {
            preparation.finish(served.is_ok()).await;
        }
        let mut warnings =
            served.map_err(|error| CodeError::of_rules(error, &code.handlers, ""))?;
        *self.files.lock() = Some(code.manifest().digest());
        views.serve(code.views, &code.handlers, arrival);
        warnings.extend(shared_checks::report(found).into_iter().chain(lints).chain(unfit));
        Ok(warnings)
    }

    /// Builds views for the migrations of a reload. After `releases off`, commands are waiting for
    /// the files, so the views are built later.
    async fn prepare_reload(
        &self,
        code: &Code,
        tables: &[EntityType],
    ) -> Result<Option<Preparation>, CodeError> {
        let Parts { activator, views, .. } = &*self.parts;
        if self.partitions().release().is_some() {
            return Ok(None);
        }
        let refused = |error| CodeError::of_rules(error, &code.handlers, "");
        // The build may take long, so the quick checks come first.
        activator.check(&views.migrated_sources(&code.handlers), tables).await.map_err(refused)?;
        views.prepare_migrations(&code.handlers, &code.views).await.map(Some).map_err(refused)
    }

    /// Notes whether the node's files differ from the release that it serves.
    pub(crate) async fn compare_files(&self) {
        if self.has_files() {
            let digest = match self.load_files().await {
                Ok(code) => code.manifest().digest(),
                Err(error) if error.is_transient() => return,
                Err(_) => String::new(),
            };
            *self.files.lock() = Some(digest);
        }
    }

    /// Reloads handlers and views, one reload at a time. On any error, the active ones remain.
    /// Returns the active versions, and warnings.
    pub(crate) async fn reload(
        &self,
    ) -> Result<(Vec<(EntityType, HandlerVersion)>, Vec<String>), CodeError> {
        let _reloading = self.reloading.lock().await;
        self.refuse_reload().await?;
        let served = self.serve_files(Occasion::Reload, Arrival::Reload).await;
        if matches!(served, Err(CodeError::Overtaken)) {
            self.refuse_reload().await?;
        }
        let mut warnings = served?;
        self.wait_for_views().await;
        warnings.extend(self.pending_warnings().await);
        self.parts.tasks.retry_stuck().await;
        let handlers = self.partitions().handlers();
        let with_code = handlers.iter().filter(|(_, code)| !code.is_retired());
        let versions =
            Vec::from_iter(with_code.map(|(name, code)| (name.clone(), code.version().clone())));
        tracing::info!(entity_types = versions.len(), "handlers reloaded");
        Ok((versions, warnings))
    }

    /// Waits until the status of the views shows the code that is served, and its rebuilds.
    pub(super) async fn wait_for_views(&self) {
        self.parts.views.wait_until_ready(VIEWS_WITHIN).await;
    }

    async fn refuse_reload(&self) -> Result<(), CodeError> {
        if self.known_pointer().id.is_some() {
            self.partitions().log().refresh_catalog().await?;
        }
        let Some(number) = self.known_pointer().active() else { return Ok(()) };
        self.compare_files().await;
        Err(CodeError::refused([format!(
            "release {number} is active, so files are not served: use `quokka deploy`, or return \
             to files with `quokka releases off`"
        )]))
    }

    /// Checks the pending tasks against the code that the node has started with, unless a deploy
    /// has done so.
    pub(crate) async fn check_tasks_at_startup(&self) {
        if self.release().is_none() {
            self.pending_warnings().await;
        }
    }

    /// Logs and returns why pending tasks cannot run under the code that is served.
    pub(super) async fn pending_warnings(&self) -> Vec<String> {
        let warnings =
            check_pending(&*self.parts.loader.store, &self.partitions().handlers()).await;
        for warning in &warnings {
            tracing::warn!(warning, "pending tasks need attention");
        }
        warnings
    }
}
