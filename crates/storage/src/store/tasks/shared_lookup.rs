//! Concurrent lookups of keys share one read, and one read is in flight at a time.
//!
//! A lookup never waits for others to arrive. A group is closed before its read begins, so each
//! lookup sees everything that was committed before it began. One of the callers runs the read, and
//! another takes over if that one is dropped.

use crate::store::StoreError;
use parking_lot::Mutex;
use quokka_core::EntityKey;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::OnceCell;

pub(super) type Keys = BTreeSet<EntityKey>;

#[derive(Default)]
pub(super) struct SharedLookup {
    /// The group that further lookups join.
    open: Mutex<Arc<Group>>,
    turn: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Group {
    wanted: Mutex<Keys>,
    found: OnceCell<Result<Keys, StoreError>>,
}

impl SharedLookup {
    /// Whether any of the keys exists. `read` returns the existing ones among those that it gets.
    pub(super) async fn has_any<F: Future<Output = Result<Keys, StoreError>>>(
        &self,
        keys: &Keys,
        read: impl FnOnce(Keys) -> F,
    ) -> Result<bool, StoreError> {
        let group = self.join(keys);
        let read_for_all = || async {
            let _turn = self.turn.lock().await;
            read(self.close(&group)).await
        };
        match group.found.get_or_init(read_for_all).await {
            Ok(found) => Ok(!found.is_disjoint(keys)),
            Err(error) => Err(error.clone()),
        }
    }

    fn join(&self, keys: &Keys) -> Arc<Group> {
        let open = self.open.lock();
        open.wanted.lock().extend(keys.iter().cloned());
        Arc::clone(&open)
    }

    /// Returns the keys of a group, which no lookup can join from now on.
    fn close(&self, group: &Arc<Group>) -> Keys {
        let mut open = self.open.lock();
        if Arc::ptr_eq(&open, group) {
            *open = Arc::default();
        }
        group.wanted.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use quokka_core::{EntityId, EntityType};
    use std::time::Duration;
    use tokio::time::{sleep, timeout};

    const READ: Duration = Duration::from_millis(10);

    fn keys(ids: &[&str]) -> Keys {
        let key = |id: &&str| EntityKey {
            entity_type: EntityType::trusted("t"),
            entity_id: EntityId::trusted(id),
        };
        ids.iter().map(key).collect()
    }

    /// Only `b` exists, and a read of `broken` fails.
    #[derive(Default)]
    struct Table {
        lookup: SharedLookup,
        reads: Mutex<Vec<Keys>>,
    }

    impl Table {
        async fn has(&self, id: &str) -> Option<bool> {
            let read = |wanted: Keys| async move {
                self.reads.lock().push(wanted.clone());
                sleep(READ).await;
                if wanted.is_disjoint(&keys(&["broken"])) {
                    Ok(&wanted & &keys(&["b"]))
                } else {
                    Err(StoreError::Unavailable("away".into()))
                }
            };
            self.lookup.has_any(&keys(&[id]), read).await.ok()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn lookups_during_a_read_share_the_next_one() {
        let table = Table::default();
        let found = join_all(["a", "a", "b", "c"].map(|id| table.has(id))).await;
        assert_eq!(found, [false, false, true, false].map(Some));
        assert_eq!(*table.reads.lock(), [keys(&["a"]), keys(&["a", "b", "c"])]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_ends_only_its_group() {
        let table = Table::default();
        let found = join_all(["a", "broken", "b"].map(|id| table.has(id))).await;
        assert_eq!(found, [Some(false), None, None]);
        assert_eq!(table.has("b").await, Some(true));
    }

    #[tokio::test(start_paused = true)]
    async fn another_caller_repeats_an_abandoned_read() {
        let table = Table::default();
        let abandoned = timeout(READ * 3 / 2, table.has("c"));
        let (_, abandoned, other) = tokio::join!(table.has("a"), abandoned, table.has("b"));
        assert!(abandoned.is_err());
        assert_eq!(other, Some(true));
        assert_eq!(table.reads.lock()[1..], [keys(&["b", "c"]), keys(&["b", "c"])]);
    }
}
