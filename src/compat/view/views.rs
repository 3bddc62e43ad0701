//! The views of a node as they were released.

use super::catalog::Generation;
use super::definition::Definition;
use super::module::Module;
use super::sink::{Sinks, adapt};
use crate::compat::convert::delegate;
use quokka_core::{CollectTree, EntityKey, EntityType, Partition, Position, Version};
use quokka_engine::partition::Partitions;
use quokka_handler::js;
use quokka_storage::log::Tail;
use quokka_storage::store::{Store, StoreError};
use quokka_views::query::scan::ROWS_DEFAULT_MAX;
use quokka_views::sink::{Sink, SinkError};
use quokka_views::status::ViewStatus;
use quokka_views::{
    self as internal, Arrival, Behind, DeadLetter, Owners, ProgressRequest, Settle,
};
use quokka_views::{Generations, QuerySlot, Reads, Stopped};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

pub struct Parts {
    pub store: Arc<dyn Store>,
    pub tail: Arc<Tail>,
    pub partitions: Partitions,
    pub owners: Arc<dyn Owners>,
    pub sinks: Sinks,
    pub js: js::Options,
}

pub struct LiveView {
    pub name: EntityType,
    pub generation: u32,
    pub definition: Arc<Definition>,
    pub sink: Arc<dyn Sink>,
    pub reason: Option<String>,
    pub building: Option<Generation>,
}

impl LiveView {
    fn of(view: &internal::LiveView) -> Arc<LiveView> {
        Arc::new(LiveView {
            name: view.name.clone(),
            generation: view.generation,
            definition: Definition::of(&view.definition),
            sink: view.sink.clone(),
            reason: view.reason.clone(),
            building: view.building.clone().map(Generation::from),
        })
    }

    fn internal(&self) -> internal::LiveView {
        internal::LiveView {
            name: self.name.clone(),
            generation: self.generation,
            definition: Arc::new(self.definition.internal()),
            sink: self.sink.clone(),
            reason: self.reason.clone(),
            building: self.building.clone().map(Generation::into),
        }
    }
}

#[derive(Clone)]
pub struct Views(pub(crate) internal::Views);

impl Views {
    pub fn start(parts: Parts, modules: Vec<Module>) -> Views {
        let Parts { store, tail, partitions, owners, sinks, js } = parts;
        let handlers = partitions.handlers();
        let sinks = sinks.into_iter().map(|(name, factory)| (name, adapt(factory))).collect_tree();
        let (scan_max, poll) = (ROWS_DEFAULT_MAX, Duration::MAX);
        let parts = internal::Parts {
            store,
            tail,
            partitions,
            owners,
            sinks,
            js,
            scan_max,
            queries_max: 4,
            poll,
        };
        let modules = modules.into_iter().map(Module::into).collect();
        Views(internal::Views::start(parts, modules, &handlers, Arrival::StartAlone))
    }

    pub fn replace(&self, modules: Vec<Module>) {
        let modules = modules.into_iter().map(Module::into).collect();
        self.0.serve(modules, &self.0.handlers(), Arrival::Reload);
    }

    delegate! {
        check_erasable(entity_type: &EntityType) -> Result<(), Stopped>;
        behind(partition: &Partition, event_id: u64) -> Result<Vec<(EntityType, bool)>, Stopped>;
        take_out(entity: &EntityKey, last: Version, done: &mut Generations) -> Result<bool,
            Stopped>;
        take_out_again(entity: &EntityKey, done: &Generations) -> Result<(), Stopped>;
        remove_replaced(entity_type: &EntityType, done: &Generations) -> Result<(), Stopped>;
        replace_newer(entity_type: &EntityType, known: &Generations) -> Result<(), StoreError>;
        status() -> Result<Vec<ViewStatus>, StoreError>;
        consumed_up_to(entity_type: &EntityType) -> Result<Option<HashMap<Partition, u64>>, String>;
        answer = confirm_progress(question: &ProgressRequest) -> bool;
        wait_for_sync_views(positions: &[Position]) -> ();
        wait_until_ready(wait_max: Duration) -> ();
        wait_for_view(view: &str, wait_max: Duration) -> ();
        query_place = query_slot(reads: Reads) -> Option<QuerySlot<'_>>;
        stop() -> ();
    }

    pub fn stopped(&self) -> Vec<(EntityType, String)> {
        self.0.stopped()
    }

    pub fn has_code(&self, view: &str) -> bool {
        self.0.has_code(view)
    }

    pub fn live(&self) -> Arc<BTreeMap<EntityType, Arc<LiveView>>> {
        let live = self.0.live();
        Arc::new(live.iter().map(|(name, view)| (name.clone(), LiveView::of(view))).collect_tree())
    }

    pub async fn wait(
        &self,
        view: &EntityType,
        wanted: &[(Partition, u64)],
        until: Instant,
    ) -> Result<Option<Arc<LiveView>>, Behind> {
        Ok(self.0.wait(view, wanted, until).await?.as_deref().map(LiveView::of))
    }

    pub async fn position(&self, view: &LiveView) -> Result<Vec<Position>, SinkError> {
        self.0.position(&view.internal()).await
    }

    pub async fn rebuild(&self, view: &LiveView) -> Result<u32, StoreError> {
        self.0.rebuild(&view.internal()).await
    }

    pub async fn dead_letters(
        &self,
        view: &LiveView,
        limit: usize,
    ) -> Result<Vec<(u32, DeadLetter)>, StoreError> {
        self.0.dead_letters(&view.internal(), limit).await
    }

    pub async fn retry_or_skip(
        &self,
        view: &LiveView,
        entity: Option<&EntityKey>,
        how: Settle,
    ) -> Result<u64, StoreError> {
        self.0.retry_or_skip(&view.internal(), entity, how).await
    }

    pub async fn tell_news(&self, name: &EntityType, news: &watch::Sender<()>) {
        let mut changes = self.0.watch_all(name);
        loop {
            news.send_replace(());
            tokio::select! {
                Ok(()) = changes.changed() => {}
                () = news.closed() => return,
            }
        }
    }
}
