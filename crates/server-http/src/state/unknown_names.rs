//! Confirms that this node serves the active release, before it reports a name as unknown.
//!
//! A node learns of a deploy from the deploying node, or from the fence when it appends. If both
//! miss, only the database can tell it. Concurrent requests share one read, and reads are spaced,
//! so any number of unknown names costs the database a constant rate of small queries. Unknown
//! commands are confirmed by the engine, like all failures that depend on the code.

use super::app::Shared;
use crate::policy::{LongIds, Types};
use crate::protocol::{Code, Problem};
use quokka_core::{EntityId, EntityKey};
use quokka_platform::access::Access;
use quokka_storage::store::StoreError;
use quokka_views::offload::offload;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How often a request checks whether the node has loaded the active release.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Shared {
    /// Whether a request that has this problem may succeed under newer code.
    pub(crate) fn depends_on_code(problem: &Problem) -> bool {
        matches!(
            problem.code(),
            Code::UnknownEntityType | Code::EntityTypeRetired | Code::UnknownView
        )
    }

    /// Waits until this node serves the release that was active at `since`, or a later one.
    pub(crate) async fn confirm_code(&self, since: Instant) -> Result<(), Problem> {
        let (partitions, views) = (&self.app.partitions, &self.app.views);
        let is_served = || {
            let active = partitions.log().catalog().release.id;
            partitions.release() == active && views.release() == active
        };
        let confirmed = async {
            self.catalog_reads.after(since, partitions.log().refresh_catalog()).await?;
            while !is_served() {
                sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        match timeout(partitions.timeout(), confirmed).await {
            Ok(confirmed) => confirmed.map_err(Problem::store),
            Err(_) => Err(Problem::unavailable("cannot confirm that the active release is served")),
        }
    }

    /// Runs `attempt` for a request that had arrived at `since`, and once more with the active
    /// release if it finds a name unknown.
    pub(crate) async fn with_active_code<T, F: Future<Output = Result<T, Problem>>>(
        &self,
        since: Instant,
        attempt: impl Fn() -> F,
    ) -> Result<T, Problem> {
        match attempt().await {
            Err(problem) if Shared::depends_on_code(&problem) => {}
            outcome => return outcome,
        }
        self.confirm_code(since).await?;
        attempt().await
    }

    /// Resolves the types and entities of a request that had arrived at `since`. If one is unknown
    /// or its id is too long, `find` runs again, with the active release and the stored entities.
    pub(crate) async fn resolve<T>(
        &self,
        access: &Access,
        since: Instant,
        find: impl Fn(&Types<'_>) -> Result<T, Problem> + Sync,
    ) -> Result<T, Problem> {
        self.resolve_in_body(access, since, 0, find).await
    }

    /// Like [`Shared::resolve`], if `find` parses a body of this size.
    pub(crate) async fn resolve_in_body<T>(
        &self,
        access: &Access,
        since: Instant,
        bytes: usize,
        find: impl Fn(&Types<'_>) -> Result<T, Problem> + Sync,
    ) -> Result<T, Problem> {
        {
            let types = self.app.types(access);
            let found = offload(bytes, || find(&types)).await;
            if found.is_ok() || !types.has_missed() {
                return found;
            }
        }
        // Boxed, because every command would otherwise pay for their size.
        Box::pin(self.confirm_code(since)).await?;
        let long_ids = {
            let types = self.app.types(access).with(LongIds::Any);
            let found = offload(bytes, || find(&types)).await;
            let long_ids = types.into_long_ids();
            if long_ids.is_empty() {
                return found;
            }
            long_ids
        };
        let stored = Box::pin(self.stored(long_ids)).await.map_err(Problem::store)?;
        let types = self.app.types(access).with(LongIds::Of(stored));
        offload(bytes, || find(&types)).await
    }

    /// Those of the entities that have events.
    async fn stored(&self, all: BTreeSet<EntityKey>) -> Result<BTreeSet<EntityKey>, StoreError> {
        let (all, mut stored) = (Vec::from_iter(all), BTreeSet::new());
        let by_type = Vec::from_iter(all.chunk_by(|a, b| a.entity_type == b.entity_type));
        for entities in by_type {
            let ids: Vec<EntityId> = entities.iter().map(|one| one.entity_id.clone()).collect();
            let log = self.app.partitions.log();
            let newest = log.newest_places_seen(&entities[0].entity_type, &ids).await?;
            let found = entities.iter().zip(newest).filter(|(_, newest)| newest.is_some());
            stored.extend(found.map(|(entity, _)| entity.clone()));
        }
        Ok(stored)
    }
}
