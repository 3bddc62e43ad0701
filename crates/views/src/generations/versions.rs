//! Decides which version of a view's code gets the next generation.
//!
//! Under a release, that is the version of the release. Otherwise new code wins: a version that was
//! served before, and has been replaced since, starts no generation unless an operator asks for it.
//! The node then runs the code in the catalog.
//!
//! A node confirms the pointer before it adds a generation for the version of a release.

use crate::catalog::{Code, Generation, GenerationStatus, newest};
use crate::code::module::Module;
use crate::collection::documents;
use crate::definition::Definition;
use crate::views::{Modules, Views};
use quokka_core::{CollectTree, EntityType, HandlerVersion};
use quokka_handler::HandlerSet;
use quokka_storage::store::StoreError;
use quokka_storage::store::code::releases::ReleaseId;
use quokka_storage::store::code::{rules, sources};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// The name under which `quokka_handlers` records the versions of views that were served.
const SERVED: &str = "quokka_views_served";

/// How a node got the code of its views.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Arrival {
    /// A standalone server starts. It serves its files, even if they are older.
    StartAlone,
    /// A cluster node starts, or a node returns to its files after a release.
    Join,
    /// An operator reloads. The files that have changed are served, even if they are older.
    Reload,
    /// The code is that of a release.
    Release(ReleaseId),
}

impl Views {
    /// Replaces the code. Changed views are rebuilt while their current generations serve reads.
    /// `handlers` are the types that came with the modules, even if newer ones are served.
    pub fn serve(&self, modules: Vec<Module>, handlers: &HandlerSet, arrival: Arrival) {
        let (before, mut next) = (self.0.modules.load(), Modules::default());
        let mut requested = self.0.requested.lock();
        for module in modules {
            let (name, file) = (module.name.clone(), file_of(&module, handlers));
            match arrival {
                Arrival::Reload if before.files.get(&name) == file.as_ref() => {}
                Arrival::Reload | Arrival::StartAlone => _ = requested.insert(name.clone()),
                Arrival::Join | Arrival::Release(_) => _ = requested.remove(&name),
            }
            next.files.extend(file.map(|file| (name.clone(), file)));
            next.by_name.insert(name, Arc::new(module));
        }
        if let Arrival::Release(id) = arrival {
            next.release = Some(id);
        }
        self.0.superseded.lock().clear();
        self.0.modules.store(Arc::new(next));
        self.0.refresh_now.notify_one();
    }

    /// The entity types that this node serves.
    pub(crate) fn handlers(&self) -> Arc<HandlerSet> {
        self.0.parts.partitions.handlers()
    }

    /// The release of the code, or `None` if it is the node's own.
    pub fn release(&self) -> Option<ReleaseId> {
        self.0.modules.load().release
    }

    /// The version that each view has, or is being rebuilt with.
    pub fn versions(&self) -> BTreeMap<EntityType, String> {
        let (modules, superseded) = (self.0.modules.load(), self.0.superseded.lock());
        let version =
            |module: &Module| superseded.get(&module.name).unwrap_or(&module.version).clone();
        modules.by_name.iter().map(|(name, module)| (name.clone(), version(module))).collect_tree()
    }

    /// Inserts a generation for each view whose newest one has other code, unless that code is
    /// newer. This runs only after code is loaded, because otherwise nodes of two versions would
    /// replace each other's views forever. Returns whether it is done.
    pub(crate) async fn insert_changed(&self, modules: &Modules) -> Result<bool, StoreError> {
        let generations = self.0.catalog.generations().await?;
        let (served, mut is_done) = (EntityType::trusted(SERVED), Ok(true));
        let files = Vec::from_iter(modules.files.values().map(|file| (&served, file)));
        let revisions = sources::revisions(&*self.0.parts.store, &files).await?;
        let were_served: HashSet<&EntityType> =
            modules.files.keys().zip(revisions).filter_map(|(view, at)| at.map(|_| view)).collect();
        for (view, module) in &modules.by_name {
            let known = generations.get(view).map(Vec::as_slice).unwrap_or_default();
            // A failure for one view does not block the others.
            let inserted =
                self.insert_if_new(modules, module, known, were_served.contains(view)).await;
            is_done = inserted.and_then(|is_inserted| Ok(is_done? && is_inserted));
        }
        is_done
    }

    async fn insert_if_new(
        &self,
        modules: &Modules,
        module: &Module,
        known: &[Generation],
        was_served: bool,
    ) -> Result<bool, StoreError> {
        let (store, served) = (&*self.0.parts.store, EntityType::trusted(SERVED));
        let (view, file) = (&module.name, modules.files.get(&module.name));
        if newest(known).is_none_or(|newest| newest.version != module.version) {
            let is_old = was_served && !known.is_empty() && modules.release.is_none();
            if is_old && !self.0.requested.lock().contains(view) {
                tracing::warn!(
                    %view,
                    "newer code has replaced this node's version of the view, and is served \
                     instead; to activate this version anyway, change its file"
                );
                return Ok(true);
            }
            if !self.insert_own(modules, module, known).await? {
                return Ok(false);
            }
            if is_old {
                tracing::warn!(%view, "the view returns to an earlier version of its code");
            }
        }
        self.0.requested.lock().remove(view);
        // After the generation, so that no crash or failover leaves only this record.
        if let Some(file) = file.filter(|_| !was_served)
            && let Err(error) = sources::add(store, &served, file, None).await
        {
            // The database user may lack the permission to create the table, which is optional.
            tracing::warn!(%view, %error, "cannot record the version in quokka_handlers");
        }
        Ok(true)
    }

    /// Inserts the generation after the `known` ones, with this node's code. Returns `false` if
    /// that code is not of the active release, or if a generation was prepared for it. The pointer
    /// is read after the generations, so an outdated node cannot replace a generation of a later
    /// release.
    pub(crate) async fn insert_own(
        &self,
        modules: &Modules,
        module: &Module,
        known: &[Generation],
    ) -> Result<bool, StoreError> {
        let is_own = |it: &&Generation| it.version == module.version;
        let is_handed_over = known.iter().filter(is_own).any(Generation::is_prepared)
            && newest(known).filter(is_own).is_none();
        if is_handed_over || rules::pointer(&*self.0.parts.store).await?.id != modules.release {
            return Ok(false);
        }
        let log = self.0.parts.partitions.log();
        if log.catalog().release.id != modules.release {
            log.refresh_catalog().await?;
        }
        // A rollback keeps the current generation if it could not be built again.
        let current = known.iter().find(|it| it.status == GenerationStatus::Current);
        if let Some(current) = current.filter(is_own)
            && newest(known).filter(is_own).is_none()
            && self.cannot_build(&module.name, &module.definition).is_some()
        {
            self.0.catalog.abandon_builds(&module.name).await?;
            self.0.own_generations.lock().insert(module.name.clone(), current.number);
            return Ok(true);
        }
        let number = self.0.catalog.next_number(&module.name, known).await?;
        let status =
            if known.is_empty() { GenerationStatus::Current } else { GenerationStatus::Building };
        let generation = Generation {
            number,
            version: module.version.clone(),
            status,
            definition: self.with_spare_columns(module, module.definition.clone()),
            reason: None,
            shapes: Some(self.active_shapes(&module.definition)),
            may_keep_rows: self.may_keep_rows(module, known),
        };
        if known.is_empty() {
            // Only a user who may delete can have dropped a view, so this may fail.
            let _ = self.0.catalog.delete_orphaned_offsets(&module.name).await;
        }
        self.0
            .catalog
            .insert_generation(&module.name, &generation, module.files.as_deref())
            .await?;
        self.0.own_generations.lock().insert(module.name.clone(), number);
        Ok(true)
    }

    /// Whether the generation of this node's code is missing: a failover has lost it, or the view
    /// does not have the version of the release.
    pub(crate) fn is_missing(
        &self,
        modules: &Modules,
        module: &Module,
        known: &[Generation],
    ) -> bool {
        let Some(newest) = newest(known) else { return true };
        let (mut own, mut superseded) = (self.0.own_generations.lock(), self.0.superseded.lock());
        superseded.remove(&module.name);
        if newest.version == module.version {
            own.insert(module.name.clone(), newest.number);
        } else if modules.release.is_some()
            || own.get(&module.name).is_some_and(|own| *own > known[0].number)
        {
            return true;
        } else {
            own.remove(&module.name);
            superseded.insert(module.name.clone(), newest.version.clone());
        }
        false
    }

    /// This node's definition of a type's index, if a generation of the same version has other
    /// columns. A release fixes the version, but each version of quokka derives the columns from
    /// the schema. Returns `None` while an earlier one runs, which may be unable to read them.
    pub(super) fn changed_columns(
        &self,
        view: &EntityType,
        generation: &Generation,
    ) -> Option<Arc<Definition>> {
        let module = self.0.modules.load().by_name.get(view).cloned()?;
        let own = &module.definition;
        let is_same_index = module.is_generated() && module.version == generation.version;
        let differs = !own.has_same_columns(&generation.definition);
        (is_same_index && differs && self.0.parts.owners.has_no_earlier_version())
            .then(|| own.clone())
    }

    /// Inserts a generation after this one if there is none yet, with the same code. Returns the
    /// number of the newest.
    pub(crate) async fn replace_generation(
        &self,
        view: &EntityType,
        number: u32,
    ) -> Result<u32, StoreError> {
        let generations = self.0.catalog.generations().await?;
        let known = generations.get(view).map(Vec::as_slice).unwrap_or_default();
        let Some(newest) = newest(known) else { return Ok(number) };
        let is_due = (newest.number..=known[0].number).contains(&number);
        let modules = self.0.modules.load_full();
        let Some(module) = modules.by_name.get(view).filter(|_| is_due) else {
            return Ok(newest.number);
        };
        let next_number = self.0.catalog.next_number(view, known).await?;
        let code: Option<Code> = self.0.catalog.code(view, newest.number).await?;
        if code.is_some() || module.is_generated() {
            let shapes = self.active_shapes(&newest.definition);
            let mut next = newest.rebuilt_as(next_number, Some(shapes));
            if let Some(definition) = self.changed_columns(view, newest) {
                next.definition = definition;
            }
            next.definition = self.with_spare_columns(module, next.definition);
            self.0.catalog.insert_generation(view, &next, code.as_ref()).await?;
        } else if !self.insert_own(&modules, module, known).await? {
            // The code of a view in Rust is not stored, so only this node's can run here.
            return Ok(number);
        }
        self.0.refresh_now.notify_one();
        Ok(next_number)
    }
}

/// The file of a generated view is that of its type, so that any edit there makes it new code.
fn file_of(module: &Module, handlers: &HandlerSet) -> Option<HandlerVersion> {
    let Module { name, version, .. } = module;
    let of_type = match documents::type_of(name.as_str()) {
        Some(entity_type) => {
            let handlers = handlers.get(entity_type)?;
            handlers.module_source().map(|_| handlers.version().to_string())?
        }
        None => module.files.as_deref().map(|_| String::new())?,
    };
    let hash = Sha256::digest(format!("{name} {version} {of_type}"));
    Some(HandlerVersion(format!("view-{}", data_encoding::HEXLOWER.encode(&hash[..16])).into()))
}
