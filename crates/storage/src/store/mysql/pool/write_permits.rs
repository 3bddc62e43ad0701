//! Limits the connections that append, so that a locked table cannot take all of them.
//!
//! Most permits go to whichever append comes first. The rest are a reserve, of which the appends to
//! the same tables may hold only one. So one busy type can use most connections, and while its
//! appends wait for a lock, every other type still gets one.

use parking_lot::Mutex;
use quokka_core::EntityType;
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Weak};
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// The tables of events to which a statement appends.
pub(in crate::store::mysql) type Tables<'t> = BTreeSet<&'t EntityType>;

pub(super) struct WritePermits {
    shared: Semaphore,
    reserve: Semaphore,
    /// The right to take from the reserve, for the tables whose appends hold or await it.
    claims: Mutex<HashMap<Vec<EntityType>, Weak<Semaphore>>>,
}

/// Allows one append, until it is dropped.
pub(super) struct WritePermit<'p> {
    _permit: SemaphorePermit<'p>,
    _claim: Option<OwnedSemaphorePermit>,
}

impl WritePermits {
    pub(super) fn new(count: usize) -> WritePermits {
        // The first table may take one permit of the reserve, so it needs at least two.
        let reserved = (count / 3).max(2).min(count - 1);
        WritePermits {
            shared: Semaphore::new(count - reserved),
            reserve: Semaphore::new(reserved),
            claims: Mutex::default(),
        }
    }

    pub(super) async fn acquire(
        &self,
        tables: &Tables<'_>,
    ) -> Result<WritePermit<'_>, AcquireError> {
        tokio::select! {
            biased;
            permit = self.shared.acquire() => Ok(WritePermit { _permit: permit?, _claim: None }),
            permit = self.acquire_from_reserve(tables) => permit,
        }
    }

    async fn acquire_from_reserve(
        &self,
        tables: &Tables<'_>,
    ) -> Result<WritePermit<'_>, AcquireError> {
        let claim = self.claim_of(tables).acquire_owned().await?;
        let permit = self.reserve.acquire().await?;
        Ok(WritePermit { _permit: permit, _claim: Some(claim) })
    }

    fn claim_of(&self, tables: &Tables<'_>) -> Arc<Semaphore> {
        let key = Vec::from_iter(tables.iter().copied().cloned());
        let mut claims = self.claims.lock();
        if let Some(claim) = claims.get(&key).and_then(Weak::upgrade) {
            return claim;
        }
        claims.retain(|_, claim| claim.strong_count() > 0);
        let claim = Arc::new(Semaphore::new(1));
        claims.insert(key, Arc::downgrade(&claim));
        claim
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    /// Takes as many permits for these tables as are available.
    fn take_all<'p>(permits: &'p WritePermits, tables: &[&str]) -> Vec<WritePermit<'p>> {
        let tables = Vec::from_iter(tables.iter().map(|name| EntityType::trusted(name)));
        let tables = Tables::from_iter(&tables);
        Vec::from_iter(std::iter::from_fn(|| permits.acquire(&tables).now_or_never()?.ok()))
    }

    #[test]
    fn the_appends_to_one_table_leave_permits_for_others() {
        for (count, of_first, of_others) in [(1, 1, 0), (3, 2, 1), (6, 5, 1), (12, 9, 3)] {
            let permits = WritePermits::new(count);
            let first = take_all(&permits, &["a"]);
            let others = [&["b"][..], &["a", "b"], &["c"], &["d"]];
            let others = others.map(|tables| take_all(&permits, tables));
            assert_eq!(first.len(), of_first);
            assert_eq!(others.iter().flatten().count(), of_others);
            assert!(others.iter().all(|taken| taken.len() <= 1));
            drop((first, others));
            assert_eq!(take_all(&permits, &["e"]).len(), of_first);
            assert_eq!(permits.claims.lock().len(), 1);
        }
    }
}
