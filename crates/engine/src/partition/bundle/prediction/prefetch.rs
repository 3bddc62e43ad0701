//! Reads the predicted callees of queued transactions into the cache, while earlier groups run.
//! A read that fails or is too large has no effect, because a run finds its entities anyway.

use crate::partition::bundle::address::{Address, Expect};
use crate::partition::bundle::plan;
use crate::partition::shared::Shared;
use crate::partition::snapshot::{HandlersByType, Snapshot};
use futures_util::future::join_all;
use parking_lot::Mutex;
use quokka_core::{EntityId, EntityType};
use quokka_platform::task;
use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The limits of one read: the number of entities of a type, and their total size. That many fit if
/// they are as small as those from which the predictions were learned.
const ENTITIES_MAX: usize = 1000;
const BYTES_MAX: usize = 16 << 20;

/// One batch is read at a time, and the next one is collected meanwhile.
#[derive(Default)]
pub(crate) struct Prefetcher {
    next: Mutex<Option<Batch>>,
    reading: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Batch {
    entities: BTreeMap<EntityType, BTreeMap<EntityId, Address>>,
    ended: CancellationToken,
}

fn is_cold(shared: &Shared, snapshot: &Snapshot<HandlersByType>, address: &Address) -> bool {
    shared.cached(&address.partition, &address.id, snapshot).is_none()
}

impl Prefetcher {
    /// Starts to read those of the entities that probably exist and are not cached, if there are
    /// any. The token is cancelled when that has ended.
    pub(crate) fn start(
        self: &Arc<Self>,
        shared: &Arc<Shared>,
        entities: &[(Address, Expect)],
    ) -> Option<CancellationToken> {
        let snapshot = LazyCell::new(|| Snapshot::take(&shared.log, HandlersByType::new()));
        let existing = entities.iter().filter(|(_, expect)| *expect == Expect::Existing);
        let cold = Vec::from_iter(existing.filter(|(it, _)| is_cold(shared, &snapshot, it)));
        if cold.is_empty() {
            return None;
        }
        let mut next = self.next.lock();
        let batch = next.get_or_insert_with(|| {
            let (prefetcher, shared_by_task) = (self.clone(), shared.clone());
            task::spawn_tracked(&shared.workers, async move {
                let shared = &shared_by_task;
                shared.closing.run_until_cancelled(prefetcher.read_next(shared)).await;
            });
            Batch::default()
        });
        for (address, _) in cold {
            let of_type = batch.entities.entry(address.partition.entity_type.clone()).or_default();
            if of_type.len() < ENTITIES_MAX {
                of_type.insert(address.id.clone(), address.clone());
            }
        }
        Some(batch.ended.clone())
    }

    async fn read_next(&self, shared: &Shared) {
        let _reading = self.reading.lock().await;
        let Some(Batch { entities, ended }) = self.next.lock().take() else { return };
        let _ended = ended.drop_guard();
        let snapshot = Snapshot::take(&shared.log, HandlersByType::new());
        let read = async |of_type: BTreeMap<EntityId, Address>| {
            // The previous batch may have read some of them.
            let cold = of_type.into_values().filter(|it| is_cold(shared, &snapshot, it));
            let (cold, source) = (Vec::from_iter(cold), (shared, &snapshot));
            let _ = plan::read_into_cache(&cold, Expect::Existing, source, BYTES_MAX).await;
        };
        join_all(entities.into_values().map(read)).await;
    }
}
