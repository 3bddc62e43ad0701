//! Holds calls after a restore. A restored backup contains calls that were already sent, so calls
//! wait until an operator releases them. After a failover, which quokka detects automatically, they
//! continue.

use crate::store::table::{self, IfExists, number};
use crate::store::{Reader, Sql, SqlStore, StoreError};

const TABLE: &str = "quokka_tasks_released";
const ON_SERVERS: &str = include_str!("../../../assets/schema/mysql/quokka_tasks_released.sql");
const ON_SQLITE: &str = include_str!("../../../assets/schema/sqlite/quokka_tasks_released.sql");

/// quokka increases `quokka_log.restored` by multiples of this, and operators by 1. The remainder
/// therefore counts restored backups.
pub const RAISED_BY_ITSELF: u64 = 1024;

/// The current value of `restored`, and its value when calls were last released.
async fn read(store: &dyn SqlStore) -> Result<(u64, Option<u64>), StoreError> {
    let select = format!("SELECT restored, (SELECT restored FROM {TABLE}) FROM quokka_log");
    let cells = store.select(Sql::plain(select), 1).await?.pop().unwrap_or_default();
    let mut cells = Reader(cells.into_iter());
    Ok((cells.number("restored")?, cells.optional("restored")?))
}

async fn note(store: &dyn SqlStore, restored: u64, if_exists: IfExists) -> Result<(), StoreError> {
    let row = vec![number(1), number(restored)];
    table::insert(store, TABLE, &["id"], &["restored"], vec![row], if_exists).await
}

pub(super) async fn create(store: &dyn SqlStore) -> Result<(), StoreError> {
    table::create(store, TABLE, ON_SERVERS, &[ON_SQLITE]).await?;
    match read(store).await? {
        (restored, None) => note(store, restored, IfExists::Keep).await,
        (_, Some(_)) => Ok(()),
    }
}

/// Whether calls are on hold.
pub async fn are_calls_held(store: &dyn SqlStore) -> Result<bool, StoreError> {
    let (restored, released) = read(store).await?;
    Ok(released.is_none_or(|released| released % RAISED_BY_ITSELF != restored % RAISED_BY_ITSELF))
}

/// Releases the hold on calls.
pub async fn release(store: &dyn SqlStore) -> Result<(), StoreError> {
    note(store, read(store).await?.0, IfExists::Update).await
}

/// Puts calls on hold.
pub async fn hold(store: &dyn SqlStore) -> Result<(), StoreError> {
    note(store, read(store).await?.0 + RAISED_BY_ITSELF - 1, IfExists::Update).await
}
