//! The eraser as it was released.

use super::view::Views;
use quokka_core::{EntityKey, Version};
use quokka_engine::partition::Partitions;
use quokka_maintenance::archive::Archiver;
use quokka_maintenance::erasure::{self as internal, EraseError};
use quokka_storage::log::Tail;
use quokka_storage::log::archive::Archive;
use quokka_storage::store::SqlStore;
use std::sync::Arc;

pub struct Eraser {
    pub store: Arc<dyn SqlStore>,
    pub partitions: Partitions,
    pub tail: Arc<Tail>,
    pub archive: Arc<Archive>,
    pub archiver: Option<Arc<Archiver>>,
    pub views: Views,
}

impl Eraser {
    pub(super) fn internal(&self) -> internal::Eraser {
        internal::Eraser {
            store: self.store.clone(),
            partitions: self.partitions.clone(),
            tail: self.tail.clone(),
            archive: self.archive.clone(),
            archiver: self.archiver.clone(),
            views: self.views.0.clone(),
        }
    }

    pub async fn erase(&self, entity: &EntityKey) -> Result<Option<Version>, EraseError> {
        self.internal().erase(entity).await
    }

    pub async fn follow(&self) {
        self.internal().follow().await
    }
}
