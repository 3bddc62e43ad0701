//! The event store on Vitess. Each statement goes to the database shard of its entities, and
//! results from several shards are merged.

use super::shards::{Layout, Shards, grouped};
use super::{fence, vindexes};
use crate::store::error::{AppendError, StoreError};
use crate::store::events::event_weight;
use crate::store::mysql::append::append_all::{fence_of, tables_of};
use crate::store::mysql::append::cross_shard;
use crate::store::mysql::append::task_lookup::needed_effects;
use crate::store::mysql::failures::append_error;
use crate::store::mysql::newest;
use crate::store::mysql::store::MysqlStore;
use crate::store::{
    Content, End, EventStore, Heads, KeptState, Listing, LogNow, StateChain, Timing, WithChain,
};
use async_trait::async_trait;
use futures_util::future::try_join_all;
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use quokka_core::tasks::{Effects, Firing};
use quokka_core::{
    CommandId, EntityId, EntityType, Event, EventPosition, Head, LogIdentity, Partition,
    ShardCount, ShardId, StoredEvent, Version,
};
use quokka_platform::supervisor::Component;
use std::ops::RangeInclusive;
use std::sync::Arc;
use tokio_util::task::AbortOnDropHandle;

/// The number of database shards queried concurrently when results may be large.
const AT_ONCE: usize = 8;

/// A store on a keyspace of Vitess.
pub(in crate::store::mysql) struct VitessStore {
    pub(super) shards: Arc<Shards>,
    /// A fence that every database shard is known to have reached.
    pub(super) copied_fence: Mutex<Option<u64>>,
    /// Whether the store was opened for reading only.
    pub(super) changes_nothing: bool,
    _watching: AbortOnDropHandle<()>,
}

impl VitessStore {
    pub(super) fn new(shards: Shards, changes_nothing: bool) -> VitessStore {
        let shards = Arc::new(shards);
        let watching = Component::DatabaseShards
            .spawn(shards.clone(), |shards| async move { shards.watch().await });
        VitessStore { shards, copied_fence: Mutex::default(), changes_nothing, _watching: watching }
    }

    /// Queries the database shard of each item, and returns the results in the order of the items.
    /// Fails if results from several shards exceed `bytes_max` together.
    async fn gather<I, A, F>(
        &self,
        items: &[I],
        id: fn(&I) -> &EntityId,
        (weight, bytes_max): (fn(&A) -> usize, usize),
        request: impl Fn(Arc<MysqlStore>, Vec<I>) -> F + Sync,
    ) -> Result<Vec<A>, StoreError>
    where
        I: Clone + Send + Sync,
        A: Send,
        F: Future<Output = Result<Vec<A>, StoreError>> + Send,
    {
        let request = &request;
        let gather = |layout: Arc<Layout>| async move {
            let groups = grouped(items, |item| layout.index_of_entity(id(item)));
            let are_several = groups.len() > 1;
            let mut requests = Vec::with_capacity(groups.len());
            for (index, members) in groups {
                let own = members.iter().map(|at| items[*at].clone()).collect();
                let pending = request(layout.stores[index].clone(), own);
                requests
                    .push(async move { pending.await.map(|found| members.into_iter().zip(found)) });
            }
            let mut results = stream::iter(requests).buffer_unordered(AT_ONCE);
            let (mut responses, mut bytes) = (Vec::with_capacity(items.len()), 0);
            while let Some(found) = results.next().await {
                responses.extend(found?.inspect(|(_, response)| bytes += weight(response)));
                if are_several && bytes > bytes_max {
                    return Err(StoreError::TooLarge);
                }
            }
            responses.sort_unstable_by_key(|(at, _)| *at);
            Ok(responses.into_iter().map(|(_, response)| response).collect())
        };
        self.shards.repeating(gather).await
    }

    /// Runs an append of `events` to the database shards at `indexes`, and interprets a fence
    /// mismatch.
    async fn outcome<T>(
        &self,
        layout: &Arc<Layout>,
        (events, indexes): (&[Event], &[usize]),
        append: impl Future<Output = Result<T, AppendError>>,
    ) -> Result<T, AppendError> {
        // A transaction can write to any database shard, but its connection checks only one.
        for store in &layout.stores {
            store.pool.refuse_known_weak().await.map_err(append_error)?;
        }
        let outcome = self.shards.on(layout, append).await;
        match outcome.unwrap_or_else(|| Err(AppendError::Unknown("the shards have changed".into())))
        {
            Err(AppendError::Outdated) => {
                if !fence::current(layout).await.is_ok_and(|now| now == fence_of(events)) {
                    return Err(AppendError::Outdated);
                }
                // The writer's fence is current, so a copy is stale or a row that it needs is gone.
                let _ = try_join_all(indexes.iter().map(|at| fence::follow(layout, *at))).await;
                Err(AppendError::KeyTaken)
            }
            outcome => outcome,
        }
    }
}

/// No size limit, for small results.
fn unweighed<A>() -> (fn(&A) -> usize, usize) {
    (|_| 0, 0)
}

/// Merges the pages of all database shards, up to the lowest id at which any of them stopped.
fn merged(pages: Vec<Listing>, limit: usize) -> Listing {
    let stop = |page: &Listing| {
        let last = page.entities.last().filter(|_| page.entities.len() >= limit);
        page.next.clone().or_else(|| last.map(|(id, _)| id.clone()))
    };
    let stop = pages.iter().filter_map(stop).min();
    let mut entities: Vec<_> = pages.into_iter().flat_map(|page| page.entities).collect();
    entities.retain(|(id, _)| stop.as_ref().is_none_or(|stop| id <= stop));
    entities.sort();
    entities.truncate(limit);
    Listing { next: stop.filter(|_| entities.len() < limit), entities }
}

#[async_trait]
impl EventStore for VitessStore {
    fn identity(&self) -> &LogIdentity {
        &self.shards.identity
    }

    fn shards(&self) -> ShardCount {
        self.shards.count
    }

    fn server_of(&self, shard: ShardId) -> usize {
        self.shards.now().index_of(shard)
    }

    fn may_repeat_appends(&self) -> bool {
        true
    }

    fn append_bytes_max(&self) -> usize {
        self.shards.now().first().append_bytes_max()
    }

    async fn create_type(&self, entity_type: &EntityType) -> Result<(), StoreError> {
        let create = |layout: Arc<Layout>| async move {
            // The first shard comes last, because it is the one queried for the list of tables.
            let others = layout.stores[1..].iter();
            try_join_all(others.map(|store| store.create_type(entity_type))).await?;
            layout.first().create_type(entity_type).await?;
            vindexes::keep(&self.shards.gateway, &layout.first().pool).await
        };
        self.shards.repeating(create).await
    }

    async fn tables(&self) -> Result<Vec<EntityType>, StoreError> {
        self.shards.repeating(|layout| async move { layout.first().tables().await }).await
    }

    async fn head(&self, partition: &Partition) -> Result<u64, StoreError> {
        let read =
            |layout: Arc<Layout>| async move { layout.of(partition.shard).head(partition).await };
        self.shards.repeating(read).await
    }

    async fn append(
        &self,
        partition: &Partition,
        events: &[Event],
        _: Timing,
    ) -> Result<Option<i64>, AppendError> {
        let layout = self.shards.now();
        let index = layout.index_of(partition.shard);
        let mut fired = events.iter().filter_map(|event| Firing::of(&event.command_id));
        if fired.any(|firing| layout.index_of_entity(&firing.task.entity.entity_id) != index) {
            return self.append_all(&[(partition.clone(), events.to_vec())], Timing::Untimed).await;
        }
        let append = layout.stores[index].append(partition, events, Timing::Untimed);
        self.outcome(&layout, (events, &[index]), append).await
    }

    async fn append_all(
        &self,
        appends: &[(Partition, Vec<Event>)],
        _: Timing,
    ) -> Result<Option<i64>, AppendError> {
        let Some((partition, events)) = appends.first() else { return Ok(None) };
        let layout = self.shards.now();
        let groups = grouped(appends, |(partition, _)| layout.index_of(partition.shard));
        let indexes: Vec<usize> = groups.into_keys().collect();
        let store = layout.of(partition.shard);
        let effects = Effects::of_all(appends).in_database(self.identity());
        let lookup_of = |index: &usize| layout.stores[*index].combiner.task_lookup();
        let lookups = Vec::from_iter(indexes.iter().map(lookup_of));
        let effects = needed_effects(effects, &lookups).await?;
        let steps = cross_shard::steps(appends, &layout.names, layout.count, &effects);
        let tables = tables_of(appends);
        let append = cross_shard::send(&store.pool, &tables, &steps, store.statement_max());
        self.outcome(&layout, (events, &indexes), append).await.map(|()| None)
    }

    async fn are_pending(&self, firings: &[Firing]) -> Result<Vec<bool>, StoreError> {
        crate::store::tasks::are_pending(self, firings).await
    }

    async fn newest(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
        bytes_max: usize,
    ) -> Result<Vec<Option<WithChain>>, StoreError> {
        let read = |store: Arc<MysqlStore>, ids: Vec<_>| async move {
            store.newest(entity_type, &ids, bytes_max).await
        };
        let weight = |found: &Option<WithChain>| found.as_ref().map_or(0, |it| it.0.event.weight());
        self.gather(ids, |id| id, (weight, bytes_max), read).await
    }

    async fn newest_places(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
    ) -> Result<Vec<Option<EventPosition>>, StoreError> {
        let read = |store: Arc<MysqlStore>, ids: Vec<_>| async move {
            store.newest_places(entity_type, &ids).await
        };
        self.gather(ids, |id| id, unweighed(), read).await
    }

    async fn newest_since(
        &self,
        entity_type: &EntityType,
        versions: &[(EntityId, Version)],
    ) -> Result<Vec<Option<(Head, i64)>>, StoreError> {
        let read = |store: Arc<MysqlStore>, versions: Vec<_>| async move {
            newest::since(&store.pool, entity_type, &versions).await
        };
        self.gather(versions, |(id, _)| id, unweighed(), read).await
    }

    async fn have_begun(
        &self,
        entity_type: &EntityType,
        ids: &[EntityId],
    ) -> Result<Vec<bool>, StoreError> {
        let read = |store: Arc<MysqlStore>, ids: Vec<_>| async move {
            store.have_begun(entity_type, &ids).await
        };
        self.gather(ids, |id| id, unweighed(), read).await
    }

    async fn places(
        &self,
        entity_type: &EntityType,
        id: &EntityId,
        versions: &[Version],
    ) -> Result<Vec<EventPosition>, StoreError> {
        let read = |layout: Arc<Layout>| async move {
            layout.of_entity(id).places(entity_type, id, versions).await
        };
        self.shards.repeating(read).await
    }

    async fn find(
        &self,
        entity_type: &EntityType,
        commands: &[(EntityId, CommandId)],
        bytes_max: usize,
    ) -> Result<Vec<Option<StoredEvent>>, StoreError> {
        let read = |store: Arc<MysqlStore>, commands: Vec<_>| async move {
            store.find(entity_type, &commands, bytes_max).await
        };
        self.gather(commands, |(id, _)| id, (event_weight, bytes_max), read).await
    }

    async fn versions(
        &self,
        entity_type: &EntityType,
        id: &EntityId,
        after: Version,
        limit: usize,
        bytes_max: usize,
        content: Content,
    ) -> Result<Vec<StoredEvent>, StoreError> {
        let read = |layout: Arc<Layout>| async move {
            layout.of_entity(id).versions(entity_type, id, after, limit, bytes_max, content).await
        };
        self.shards.repeating(read).await
    }

    async fn states(
        &self,
        entity_type: &EntityType,
        wanted: &[(EntityId, RangeInclusive<Version>)],
        bytes_max: usize,
    ) -> Result<Vec<Vec<KeptState>>, StoreError> {
        let weight = |kept: &Vec<KeptState>| kept.iter().map(KeptState::bytes).sum();
        let read = |store: Arc<MysqlStore>, wanted: Vec<_>| async move {
            store.states(entity_type, &wanted, bytes_max).await
        };
        self.gather(wanted, |(id, _)| id, (weight, bytes_max), read).await
    }

    async fn list(
        &self,
        entity_type: &EntityType,
        after: Option<&EntityId>,
        limit: usize,
        bytes_max: usize,
    ) -> Result<(Listing, Vec<StateChain>), StoreError> {
        let read = |layout: Arc<Layout>| async move {
            let (stores, bytes_max) = (layout.stores.iter(), bytes_max / layout.stores.len());
            let pages = stores.map(|it| it.list(entity_type, after, limit, bytes_max));
            let (pages, chains): (_, Vec<_>) = try_join_all(pages).await?.into_iter().unzip();
            Ok((merged(pages, limit), chains.into_iter().flatten().collect()))
        };
        self.shards.repeating(read).await
    }

    async fn heads(&self, entity_types: &[EntityType]) -> Result<Heads, StoreError> {
        let read = |layout: Arc<Layout>| async move {
            let found = layout.stores.iter().map(|store| store.heads(entity_types));
            let found = try_join_all(found).await?;
            let log = found[0].log;
            let mut partitions: Vec<_> = found.into_iter().flat_map(|of| of.partitions).collect();
            partitions.sort();
            Ok(Heads { partitions, log })
        };
        self.shards.repeating(read).await
    }

    async fn ends(&self, wanted: &[(Partition, u64)]) -> Result<(Vec<End>, LogNow), StoreError> {
        let read = |layout: Arc<Layout>| async move {
            let mut groups = grouped(wanted, |(partition, _)| layout.index_of(partition.shard));
            // The first shard has the state of the log.
            groups.entry(0).or_default();
            let mut requests = Vec::with_capacity(groups.len());
            for (index, members) in &groups {
                let own: Vec<_> = members.iter().map(|at| wanted[*at].clone()).collect();
                let store = &layout.stores[*index];
                requests.push(async move { store.ends(&own).await });
            }
            let found = try_join_all(requests).await?;
            let (log, mut ends) = (found[0].1, vec![End::default(); wanted.len()]);
            for (members, (own, _)) in groups.values().zip(found) {
                members.iter().zip(own).for_each(|(at, end)| ends[*at] = end);
            }
            Ok((ends, log))
        };
        self.shards.repeating(read).await
    }

    async fn raise_restored(&self, expected: u64, next: u64) -> Result<u64, StoreError> {
        let raise = |layout: Arc<Layout>| async move {
            layout.first().raise_restored(expected, next).await
        };
        self.shards.repeating(raise).await
    }

    async fn read(
        &self,
        partition: &Partition,
        after: u64,
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<StoredEvent>, StoreError> {
        let read = |layout: Arc<Layout>| async move {
            layout.of(partition.shard).read(partition, after, limit, bytes_max).await
        };
        self.shards.repeating(read).await
    }

    async fn read_ranges(
        &self,
        entity_type: &EntityType,
        ranges: &[(ShardId, RangeInclusive<u64>)],
        bytes_max: usize,
    ) -> Result<Vec<(ShardId, StoredEvent)>, StoreError> {
        let read = |layout: Arc<Layout>| async move {
            let mut requests = Vec::new();
            for (index, members) in grouped(ranges, |(shard, _)| layout.index_of(*shard)) {
                let own: Vec<_> = members.iter().map(|at| ranges[*at].clone()).collect();
                let store = &layout.stores[index];
                requests.push(async move { store.read_ranges(entity_type, &own, bytes_max).await });
            }
            let mut found = Vec::from_iter(try_join_all(requests).await?.into_iter().flatten());
            found.sort_by_key(|(shard, stored)| (*shard, stored.event.event_id));
            Ok(found)
        };
        self.shards.repeating(read).await
    }

    /// Counts server changes instead, because connections to vtgate outlive the servers behind it.
    fn connections_lost(&self) -> u64 {
        self.shards.now().stores.iter().map(|store| store.pool.server_changes()).sum()
    }

    async fn barrier(&self) -> Result<(), StoreError> {
        let pass = |layout: Arc<Layout>| async move {
            // Nothing was read from a shard that was never connected.
            let needs_one = |store: &&Arc<MysqlStore>| {
                store.pool.server().is_some_and(|server| !server.shows_only_durable_rows())
            };
            let stores = layout.stores.iter().filter(needs_one);
            try_join_all(stores.map(|store| store.barrier())).await.map(drop)
        };
        self.shards.repeating(pass).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(ids: &str, next: Option<&str>) -> Listing {
        let entities = ids.split_whitespace().map(|id| (EntityId::trusted(id), 1)).collect();
        Listing { entities, next: next.map(EntityId::trusted) }
    }

    #[test]
    fn a_listing_skips_no_id_that_a_shard_has_not_scanned() {
        for (pages, expected) in [
            (vec![page("a c", None), page("b", None)], page("a b c", None)),
            (vec![page("a c e", None), page("b d f", None)], page("a b c", None)),
            (vec![page("a", Some("c")), page("b d f", None)], page("a b", Some("c"))),
            (vec![page("", Some("m")), page("", Some("k")), page("l", None)], page("", Some("k"))),
            (vec![page("", None), page("", None)], page("", None)),
        ] {
            assert_eq!(merged(pages, 3), expected);
        }
    }
}
