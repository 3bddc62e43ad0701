//! Deletes archived events from their tables, provided that their file is in the catalog.

use quokka_storage::log::archive::list::{File, may_be_deleted};
pub use quokka_storage::store::prune::{Versions, erase, needed};
use quokka_storage::store::{SqlStore, StoreError, prune};

/// Deletes these versions only if the catalog lists their file. A failover may have lost the entry.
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
