//! A program's implementation of each released trait, with only the methods that were required.

use super::checks::any;
use async_trait::async_trait;
use quokka::archive::ArchivePolicy;
use quokka::cluster::election::{Candidacy, Election, Leadership};
use quokka::core::batch::{Call, Creates, Decision, Execute, Failure};
use quokka::core::ids::CommandName;
use quokka::core::{
    CommandId, EntityId, EntityType, Event, LogIdentity, Partition, Place, ShardCount, StoredEvent,
    Version, Work,
};
use quokka::handler::{Description, Handlers, HandlersUnavailable, Ran};
use quokka::log::Entry;
use quokka::store::sql::{Cells, Dialect, Sql};
use quokka::store::{
    AppendError, Content, End, EventStore, Heads, KeptState, Lease, LeaseStore, Listing, LogNow,
    SqlStore, Store, StoreError,
};
use quokka::view::definition::Definition;
use quokka::view::document::Document;
use quokka::view::module::{Map, Mapped};
use quokka::view::query::{GroupQuery, Query};
use quokka::view::sink::{Documents, Groups, Offset, Read, Sink, SinkError, SinkFactory, Written};
use quokka::view::{Owners, Question};
use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use tokio::sync::watch::{Receiver, Sender};
use tokio_util::sync::CancellationToken;

struct Custom;

#[async_trait]
impl ArchivePolicy for Custom {
    fn is_owner(&self, _: &Partition) -> bool {
        any()
    }
    async fn consumed_up_to(
        &self,
        _: &EntityType,
    ) -> Result<Option<HashMap<Partition, u64>>, String> {
        any()
    }
}

#[async_trait]
impl Election for Custom {
    async fn take_part(&self, _: Sender<Leadership>, _: Receiver<Candidacy>, _: CancellationToken) {
        any()
    }
}

impl Execute for Custom {
    fn creates(&self, _: &CommandName) -> Option<Creates> {
        any()
    }
    fn execute(&mut self, _: Call<'_>) -> Result<Decision, Failure> {
        any()
    }
}

#[async_trait]
impl Handlers for Custom {
    fn description(&self) -> &Description {
        any()
    }
    async fn run(&self, _: Work) -> Result<Ran, HandlersUnavailable> {
        any()
    }
}

#[async_trait]
impl LeaseStore for Custom {
    async fn lease(&self) -> Result<Option<Lease>, StoreError> {
        any()
    }
    async fn swap_lease(&self, _: Option<&Lease>, _: &Lease) -> Result<bool, StoreError> {
        any()
    }
}

#[async_trait]
impl SqlStore for Custom {
    fn dialect(&self) -> Dialect {
        any()
    }
    fn write_bytes_max(&self) -> usize {
        any()
    }
    async fn execute(&self, _: Vec<Sql>) -> Result<u64, StoreError> {
        any()
    }
    async fn select(&self, _: Sql, _: usize) -> Result<Vec<Cells>, StoreError> {
        any()
    }
}

#[async_trait]
impl Store for Custom {
    async fn ready(&self) -> Result<(), StoreError> {
        any()
    }
    fn engine(&self) -> String {
        any()
    }
}

#[async_trait]
impl EventStore for Custom {
    fn identity(&self) -> &LogIdentity {
        any()
    }
    fn shards(&self) -> ShardCount {
        any()
    }
    fn append_bytes_max(&self) -> usize {
        any()
    }
    async fn create_type(&self, _: &EntityType) -> Result<(), StoreError> {
        any()
    }
    async fn tables(&self) -> Result<Vec<EntityType>, StoreError> {
        any()
    }
    async fn head(&self, _: &Partition) -> Result<u64, StoreError> {
        any()
    }
    async fn append(&self, _: &Partition, _: &[Event]) -> Result<(), AppendError> {
        any()
    }
    async fn append_all(&self, _: &[(Partition, Vec<Event>)]) -> Result<(), AppendError> {
        any()
    }
    async fn newest(
        &self,
        _: &EntityType,
        _: &[EntityId],
        _: usize,
    ) -> Result<Vec<Option<StoredEvent>>, StoreError> {
        any()
    }
    async fn newest_places(
        &self,
        _: &EntityType,
        _: &[EntityId],
    ) -> Result<Vec<Option<Place>>, StoreError> {
        any()
    }
    async fn have_begun(&self, _: &EntityType, _: &[EntityId]) -> Result<Vec<bool>, StoreError> {
        any()
    }
    async fn places(
        &self,
        _: &EntityType,
        _: &EntityId,
        _: &[Version],
    ) -> Result<Vec<Place>, StoreError> {
        any()
    }
    async fn find(
        &self,
        _: &EntityType,
        _: &[(EntityId, CommandId)],
    ) -> Result<Vec<Option<StoredEvent>>, StoreError> {
        any()
    }
    async fn versions(
        &self,
        _: &EntityType,
        _: &EntityId,
        _: Version,
        _: usize,
        _: usize,
        _: Content,
    ) -> Result<Vec<StoredEvent>, StoreError> {
        any()
    }
    async fn states(
        &self,
        _: &EntityType,
        _: &[(EntityId, RangeInclusive<Version>)],
        _: usize,
    ) -> Result<Vec<Vec<KeptState>>, StoreError> {
        any()
    }
    async fn list(
        &self,
        _: &EntityType,
        _: Option<&EntityId>,
        _: usize,
    ) -> Result<Listing, StoreError> {
        any()
    }
    async fn heads(&self, _: &[EntityType]) -> Result<Heads, StoreError> {
        any()
    }
    async fn ends(&self, _: &[(Partition, u64)]) -> Result<(Vec<End>, LogNow), StoreError> {
        any()
    }
    async fn raise_restored(&self, _: u64, _: u64) -> Result<u64, StoreError> {
        any()
    }
    async fn read(
        &self,
        _: &Partition,
        _: u64,
        _: usize,
        _: usize,
    ) -> Result<Vec<StoredEvent>, StoreError> {
        any()
    }
    fn connections_lost(&self) -> u64 {
        any()
    }
    async fn barrier(&self) -> Result<(), StoreError> {
        any()
    }
}

#[async_trait]
impl Map for Custom {
    async fn map(&self, _: &[Arc<Entry>]) -> Result<Mapped, HandlersUnavailable> {
        any()
    }
}

#[async_trait]
impl Owners for Custom {
    fn is_own(&self, _: &EntityType) -> bool {
        any()
    }
    async fn ask(&self, _: &Question) -> Option<bool> {
        any()
    }
}

impl SinkFactory for Custom {
    fn sink(&self, _: &EntityType, _: u32, _: Arc<Definition>) -> Arc<dyn Sink> {
        any()
    }
}

#[async_trait]
impl Sink for Custom {
    async fn prepare(&self) -> Result<(), SinkError> {
        any()
    }
    async fn read(&self, _: &[&str]) -> Result<Read, SinkError> {
        any()
    }
    async fn write(&self, _: &[Document]) -> Result<Written, SinkError> {
        any()
    }
    async fn forget(&self, _: &Document) -> Result<bool, SinkError> {
        any()
    }
    async fn offsets(&self) -> Result<HashMap<Partition, Offset>, SinkError> {
        any()
    }
    async fn save(&self, _: &[(Partition, Offset)]) -> Result<(), SinkError> {
        any()
    }
    async fn find(&self, _: &Query) -> Result<Documents, SinkError> {
        any()
    }
    async fn group(&self, _: &GroupQuery) -> Result<Groups, SinkError> {
        any()
    }
    async fn show(&self) -> Result<(), SinkError> {
        any()
    }
    async fn remove(&self) -> Result<(), SinkError> {
        any()
    }
}
