//! Deletes archived events from their tables, as long as the list names their file.

use quokka_storage::log::archive::list::{File, may_be_deleted};
pub use quokka_storage::store::prune::{Versions, erase, needed};
use quokka_storage::store::{SqlStore, StoreError, prune};

/// Deletes the events of these versions, as long as the list names the file that holds them. After
/// a failover the database may lack the entry.
pub async fn delete(
    store: &dyn SqlStore,
    file: &File,
    versions: &[Versions],
) -> Result<(), StoreError> {
    prune::delete(
        store,
        &file.partition.entity_type,
        versions,
        may_be_deleted(store.dialect(), file),
    )
    .await
}
