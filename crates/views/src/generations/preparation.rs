//! Builds views on migrated states before a reload or a deploy activates the migration, so that
//! queries continue.
//!
//! Only the activating node has the new code, so it updates these generations, whichever node owns
//! their views. If it dies, their leases end and they are abandoned. Correctness never depends on
//! any of this: without a prepared generation, queries wait for a build after the switch.

use super::kept_rows::check_kept_rows;
use super::schema_versions::shapes_of;
use crate::catalog::{Generation, GenerationStatus, newest};
use crate::code::module::Module;
use crate::views::Views;
use crate::waiting::{Offsets, missing_events};
use quokka_core::{EntityType, Partition};
use quokka_engine::rules::RulesError;
use quokka_handler::HandlerSet;
use quokka_platform::clock::now_micros;
use quokka_platform::task::BoxFuture;
use quokka_storage::store::StoreError;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a lease lasts.
const LEASE_SECONDS: u64 = 15;
const POLL_EVERY: Duration = Duration::from_millis(100);
/// A generation is ready once it has caught up from a lag of at most this many events.
const NEAR: u64 = 1000;
/// How long a build may be stopped before the code is refused.
const STOPPED_MAX: Duration = Duration::from_secs(10);
/// How many dead letters are searched for one to name.
const LETTERS_MAX: usize = 500;

/// The generations that were built for new code. If it is dropped, their leases end.
pub struct Preparation {
    views: Views,
    id: u64,
    generations: Vec<Prepared>,
}

struct Prepared {
    view: EntityType,
    generation: Generation,
    /// A source type that the code migrates.
    migrated: EntityType,
}

fn now_seconds() -> u64 {
    u64::try_from(now_micros() / 1_000_000).unwrap_or_default()
}

impl Views {
    /// Those of the types that have a new migration, and a view.
    pub fn migrated_sources(&self, handlers: &HandlerSet) -> HandlerSet {
        let (log, live) = (self.0.parts.partitions.log(), self.live());
        let mut migrated = handlers.clone();
        migrated.retain(|name, code| {
            code.description().shape > log.rules(name).shape
                && live.values().any(|view| view.definition.is_from(name))
        });
        migrated
    }

    /// Builds the views whose sources this code migrates, until they are as far as their current
    /// generations. Refuses the code if one of them could not replace its current generation.
    pub fn prepare_migrations<'a>(
        &'a self,
        handlers: &'a HandlerSet,
        modules: &'a [Module],
    ) -> BoxFuture<'a, Result<Preparation, RulesError>> {
        Box::pin(async move {
            let mut preparation =
                Preparation { views: self.clone(), id: rand::random(), generations: Vec::new() };
            match preparation.build(handlers, modules).await {
                Ok(()) => Ok(preparation),
                Err(error) => {
                    preparation.finish(false).await;
                    Err(error)
                }
            }
        })
    }

    /// Whether this node builds a generation for code that it is about to activate.
    pub(super) fn prepares(&self, generation: &Generation) -> bool {
        generation.preparation().is_some_and(|id| self.0.migrations.has(id))
    }

    /// Renews this node's leases on a view, and abandons the generations whose lease has ended.
    /// Returns whether there were any.
    pub(super) async fn check_leases(
        &self,
        view: &EntityType,
        known: &[Generation],
    ) -> Result<bool, StoreError> {
        let (catalog, mut has_abandoned) = (&self.0.catalog, false);
        for generation in known {
            if !generation.is_prepared() {
                continue;
            }
            let until = catalog.leases(view).await?.remove(&generation.number).unwrap_or(0);
            let left = until.saturating_sub(now_seconds());
            if self.prepares(generation) {
                if left < LEASE_SECONDS {
                    catalog
                        .set_lease(view, generation.number, now_seconds() + LEASE_SECONDS)
                        .await?;
                }
            } else if left == 0 {
                catalog.abandon(view, generation).await?;
                has_abandoned = true;
            }
        }
        Ok(has_abandoned)
    }

    pub(super) async fn generations_now(
        &self,
        view: &EntityType,
    ) -> Result<Vec<Generation>, StoreError> {
        Ok(self.0.catalog.generations().await?.remove(view).unwrap_or_default())
    }

    /// The offsets of a generation. There are none while its sink is unavailable or not created.
    async fn offsets_of(&self, view: &EntityType, generation: &Generation) -> Offsets {
        let Ok(sink) = self.sink(view, generation) else { return Offsets::new() };
        self.reached(view, generation.number, &*sink).await.unwrap_or_default()
    }
}

impl Preparation {
    /// Hands the generations over to the owners of their views if the code was activated, and
    /// abandons them otherwise.
    pub async fn finish(self, is_active: bool) {
        let catalog = &self.views.0.catalog;
        for Prepared { view, generation, .. } in &self.generations {
            let finished = if is_active {
                catalog.activate(view, generation).await
            } else {
                catalog.abandon(view, generation).await
            };
            if let Err(error) = finished {
                tracing::warn!(%view, %error, "a prepared generation is lost when its lease ends");
            }
        }
    }

    async fn build(&mut self, handlers: &HandlerSet, modules: &[Module]) -> Result<(), RulesError> {
        let views = self.views.clone();
        if views.migrated_sources(handlers).is_empty() {
            return Ok(());
        }
        let log = views.0.parts.partitions.log();
        // Another node may be activating the same code.
        while views.0.catalog.generations().await?.iter().any(|(view, known)| {
            views.has_code(view.as_str()) && known.iter().any(Generation::is_prepared)
        }) {
            sleep(POLL_EVERY).await;
        }
        log.refresh_catalog().await?;
        let migrated = views.migrated_sources(handlers);
        check_kept_rows(&views.0.parts.store, log, &migrated, modules).await?;
        views.0.migrations.add(self.id, migrated.clone());
        for module in modules {
            let prepared = self.insert(&migrated, module).await?;
            self.generations.extend(prepared);
        }
        views.0.refresh_now.notify_one();
        for prepared in &self.generations {
            self.wait_for(prepared).await?;
        }
        Ok(())
    }

    /// Inserts the generation of a view, if it needs one.
    async fn insert(
        &self,
        migrated: &HandlerSet,
        module: &Module,
    ) -> Result<Option<Prepared>, StoreError> {
        let (views, view) = (&self.views, &module.name);
        let source = migrated.keys().find(|name| module.definition.is_from(name));
        let Some(source) = source else { return Ok(None) };
        let Some(served) = views.0.modules.load().by_name.get(view).cloned() else {
            return Ok(None);
        };
        let known = views.generations_now(view).await?;
        let current = known.iter().find(|it| it.status == GenerationStatus::Current);
        let Some((current, newest)) = current.zip(newest(&known)) else { return Ok(None) };
        let keeps_rows = views.lacks_events(view, &module.definition)
            && (current.version == module.version || !module.definition.partial);
        if keeps_rows || views.has_outdated_tokens(current) {
            return Ok(None);
        }
        let catalog = &views.0.catalog;
        let number = catalog.next_number(view, &known).await?;
        let mut generation = newest.rebuilt_as(number, None);
        // An unchanged file does not replace the code that another node has activated since.
        let code = if served.version == module.version && newest.version != module.version {
            catalog.code(view, newest.number).await?
        } else {
            generation.version.clone_from(&module.version);
            generation.definition = views.with_spare_columns(module, module.definition.clone());
            module.files.as_deref().cloned()
        };
        let active = views.active_shapes(&generation.definition);
        let shape_of = |name: &str| match migrated.get(name) {
            Some(code) => code.description().shape,
            None => active.get(name).copied().unwrap_or(0),
        };
        generation.shapes = Some(shapes_of(&generation.definition, shape_of));
        generation.status = GenerationStatus::Prepared(self.id);
        catalog.set_lease(view, number, now_seconds() + LEASE_SECONDS).await?;
        catalog.insert_generation(view, &generation, code.as_ref()).await?;
        tracing::info!(%view, generation = number, "building a view before a migration");
        Ok(Some(Prepared { view: view.clone(), generation, migrated: source.clone() }))
    }

    /// Waits until a generation is close behind the current one, or gets no closer.
    async fn wait_for(&self, prepared: &Prepared) -> Result<(), RulesError> {
        let Prepared { view, generation, .. } = prepared;
        let mut previous_lag = u64::MAX;
        loop {
            let known = self.views.generations_now(view).await?;
            let current = known.iter().find(|it| it.status == GenerationStatus::Current);
            let Some(current) = current else { return Ok(()) };
            let mut wanted = Vec::from_iter(self.views.offsets_of(view, current).await);
            wanted.retain(|(partition, _)| generation.definition.is_from(&partition.entity_type));
            let lag = missing_events(&wanted, &self.views.offsets_of(view, generation).await);
            if !self.reach(prepared, current, &wanted).await? {
                return Ok(());
            }
            self.refuse_dead_letters(prepared, current).await?;
            if lag <= NEAR || lag >= previous_lag {
                return Ok(());
            }
            previous_lag = lag;
        }
    }

    /// Waits until a generation has these offsets. Returns false if it was replaced or lost, or has
    /// stopped like the current one.
    async fn reach(
        &self,
        prepared: &Prepared,
        current: &Generation,
        wanted: &[(Partition, u64)],
    ) -> Result<bool, RulesError> {
        let Prepared { view, generation, .. } = prepared;
        let mut running_at = Instant::now();
        while missing_events(wanted, &self.views.offsets_of(view, generation).await) > 0 {
            sleep(POLL_EVERY).await;
            let known = self.views.generations_now(view).await?;
            let own = known.iter().find(|it| it.status == generation.status);
            let Some(own) = own else { return Ok(false) };
            let is_stopped = |it: &Generation| it.number == current.number && it.reason.is_some();
            match &own.reason {
                None => running_at = Instant::now(),
                Some(_) if known.iter().any(is_stopped) => return Ok(false),
                Some(reason) => {
                    self.refuse_dead_letters(prepared, current).await?;
                    if running_at.elapsed() > STOPPED_MAX {
                        return Err(prepared.refusal(reason));
                    }
                }
            }
        }
        Ok(true)
    }

    /// Fails if an entity has dead letters only in the prepared generation.
    async fn refuse_dead_letters(
        &self,
        prepared: &Prepared,
        current: &Generation,
    ) -> Result<(), RulesError> {
        let (catalog, view) = (&self.views.0.catalog, &prepared.view);
        let number = prepared.generation.number;
        let mut failed = catalog.waiting_entities(view, number).await?;
        let before = catalog.waiting_entities(view, current.number).await?;
        failed.retain(|entity| !before.contains(entity));
        if failed.is_empty() {
            return Ok(());
        }
        let letters = catalog.dead_letters(view, number, None, LETTERS_MAX).await?;
        let first = letters.into_iter().find(|letter| failed.contains(&letter.entity));
        let example = first.map_or_else(String::new, |letter| {
            let reason = letter.reason.unwrap_or_default();
            format!(", such as that of {} in version {}: {reason}", letter.entity, letter.version)
        });
        Err(prepared.refusal(&format!("let reshape and map handle all stored states{example}")))
    }
}

impl Prepared {
    fn refusal(&self, cause: &str) -> RulesError {
        let reason = format!("the view {} cannot be built on migrated states: {cause}", self.view);
        RulesError::Refused(self.migrated.clone(), vec![reason])
    }
}

impl Drop for Preparation {
    fn drop(&mut self) {
        if self.views.0.migrations.remove(self.id) {
            self.views.0.refresh_now.notify_one();
        }
    }
}
