//! Serves the code that the pointer names: a release, or else the node's own files.

use super::error::CodeError;
use super::loader::{Code, Loader};
use super::manifest::Manifest;
use super::peers::Peers;
use crate::config::{Config, Topology};
use crate::http::deployment::{OwnFiles, ServedCode};
use parking_lot::Mutex;
use quokka_core::{EntityType, HandlerVersion};
use quokka_engine::cluster::Cluster;
use quokka_engine::partition::Partitions;
use quokka_engine::rules::{Keeper, Occasion};
use quokka_engine::tasks::{Tasks, check_pending};
use quokka_platform::backoff::Backoff;
use quokka_storage::store::releases::{Pointer, ReleaseId};
use quokka_views::{Arrival, Views};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long the handler processes of a draft are kept. If it is activated later, it is loaded
/// again.
const PREPARED_FOR: Duration = Duration::from_secs(60);
/// The pauses between attempts to load the active code.
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(5);

/// The components that code is loaded into.
pub struct Parts {
    pub loader: Loader,
    pub keeper: Arc<Keeper>,
    pub cluster: Cluster,
    pub views: Views,
    pub tasks: Tasks,
    /// Whether the entity types are in Rust. They cannot be replaced.
    pub is_compiled: bool,
}

/// The code of a node.
pub struct Serving {
    pub(super) parts: Parts,
    pub(super) peers: Peers,
    /// Held while the node follows the pointer.
    following: tokio::sync::Mutex<()>,
    /// Held during a reload, which may take minutes.
    reloading: tokio::sync::Mutex<()>,
    /// The pointer that was followed last.
    pointer: Mutex<Pointer>,
    /// The digest of the node's own files when they were last loaded. Empty if they do not load.
    files: Mutex<Option<String>>,
    /// The draft that is about to be activated.
    prepared: Mutex<Option<(ReleaseId, Instant, Code)>>,
}

impl Serving {
    /// The parts already serve what `pointer` names. `digest` is that of their code.
    pub fn new(parts: Parts, pointer: Pointer, digest: String) -> Serving {
        Serving {
            peers: Peers::new(parts.cluster.clone()),
            parts,
            following: Default::default(),
            reloading: Default::default(),
            pointer: Mutex::new(pointer),
            files: Mutex::new(pointer.id.is_none().then_some(digest)),
            prepared: Mutex::default(),
        }
    }

    /// How a node treats its own files when it starts to serve them.
    pub fn at_start(config: &Config) -> (Occasion, Arrival) {
        match config.cluster.topology {
            Topology::Single => (Occasion::StartAlone, Arrival::StartAlone),
            Topology::Static | Topology::Elected => (Occasion::Join, Arrival::Join),
        }
    }

    pub(super) fn partitions(&self) -> &Partitions {
        self.parts.cluster.router().partitions()
    }

    /// The pointer as this node last read it.
    pub(super) fn known_pointer(&self) -> Pointer {
        self.partitions().log().catalog().release
    }

    /// The number of the release that this node serves.
    pub fn release(&self) -> Option<u64> {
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
    pub async fn follow(&self) {
        if self.release().is_some() {
            self.compare_files().await;
        }
        let (mut backoff, mut logged) = (Backoff::between(RETRY_MIN, RETRY_MAX), None);
        loop {
            self.parts.keeper.polled().await;
            self.prepared.lock().take_if(|(_, since, _)| since.elapsed() > PREPARED_FOR);
            let error = self.catch_up().await.err().map(|error| error.to_string());
            match &error {
                None => backoff.reset(),
                Some(reason) => {
                    if error != logged {
                        tracing::error!(
                            reason,
                            "cannot load the active code; accepting no commands"
                        );
                    }
                    backoff.wait().await;
                }
            }
            logged = error;
        }
    }

    /// Reads the pointer from the database, and serves what it names.
    pub(super) async fn refresh(&self) -> Result<Pointer, CodeError> {
        self.partitions().log().refresh_catalog().await?;
        Box::pin(self.catch_up()).await
    }

    async fn catch_up(&self) -> Result<Pointer, CodeError> {
        let _following = self.following.lock().await;
        let (pointer, Parts { keeper, views, tasks, .. }) = (self.known_pointer(), &self.parts);
        let is_served = self.partitions().release() == pointer.id && views.release() == pointer.id;
        if !is_served {
            if let Some(id) = pointer.id {
                let prepared = self.prepared.lock().take_if(|(draft, ..)| *draft == id);
                let code = match prepared {
                    Some((.., code)) => code,
                    None => self.load_release(id, false).await?,
                };
                keeper.serve_release(code.handlers, id).await;
                views.serve(code.views, Arrival::Release(id));
            } else {
                let (occasion, arrival) = Serving::at_start(&self.parts.loader.config);
                self.serve_files(occasion, arrival).await?;
            }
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
            tokio::spawn(async move { tasks.retry_stuck().await });
        }
        Ok(pointer)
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

    /// Loads and activates the node's own files. Returns warnings.
    async fn serve_files(
        &self,
        occasion: Occasion,
        arrival: Arrival,
    ) -> Result<Vec<String>, CodeError> {
        let Parts { loader, keeper, views, .. } = &self.parts;
        let code = loader.with_tables(loader.files(None).await?).await?;
        // Boxed, or the futures that contain it would exceed the compiler's recursion limit.
        let served = Box::pin(keeper.serve(&code.handlers, &occasion)).await;
        let mut warnings =
            served.map_err(|error| CodeError::of_rules(error, &code.handlers, ""))?;
        *self.files.lock() = Some(code.manifest().digest());
        views.serve(code.views, arrival);
        // Loading has logged these, and `quokka dev` has printed them with its tests.
        if !loader.options.dev {
            warnings.extend(code.handlers.values().flat_map(|one| one.warnings()).cloned());
        }
        Ok(warnings)
    }

    /// Notes whether the node's files differ from the release that it serves.
    pub async fn compare_files(&self) {
        if self.has_files() {
            let digest = match self.parts.loader.files(None).await {
                Ok(code) => code.manifest().digest(),
                Err(error) if error.is_transient() => return,
                Err(_) => String::new(),
            };
            *self.files.lock() = Some(digest);
        }
    }

    /// Reloads handlers and views, one reload at a time. On any error, the active ones remain.
    /// Returns the active versions, and warnings.
    pub async fn reload(
        &self,
    ) -> Result<(Vec<(EntityType, HandlerVersion)>, Vec<String>), CodeError> {
        let _reloading = self.reloading.lock().await;
        self.refuse_reload().await?;
        let old_nodes = self.parts.cluster.nodes_without_rules().await;
        let served = self.serve_files(Occasion::Reload { old_nodes }, Arrival::Reload).await;
        if matches!(served, Err(CodeError::Overtaken)) {
            self.refuse_reload().await?;
        }
        let mut warnings = served?;
        warnings.extend(self.pending_warnings().await);
        self.parts.tasks.retry_stuck().await;
        let handlers = self.partitions().handlers();
        let with_code = handlers.iter().filter(|(_, code)| !code.is_retired());
        let versions =
            Vec::from_iter(with_code.map(|(name, code)| (name.clone(), code.version().clone())));
        tracing::info!(entity_types = versions.len(), "handlers reloaded");
        Ok((versions, warnings))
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

    /// Logs and returns why pending tasks cannot run under the code that is served.
    pub(super) async fn pending_warnings(&self) -> Vec<String> {
        let warnings =
            check_pending(&*self.parts.loader.store, &self.partitions().handlers()).await;
        for warning in &warnings {
            tracing::warn!(warning, "pending tasks need attention after a reload");
        }
        warnings
    }
}
