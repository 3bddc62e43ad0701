//! Which node updates a view: a hint, as with shards.

use async_trait::async_trait;
use quokka_core::EntityType;
use serde::{Deserialize, Serialize};

/// Knows which node updates a view.
#[async_trait]
pub trait Owners: Send + Sync + 'static {
    /// Whether this node does.
    fn is_own(&self, view: &EntityType) -> bool;

    /// Asks the node that does; none where it gives no answer.
    async fn ask(&self, question: &Question) -> Option<bool>;
}

/// Whether a generation of a view holds events up to these places, or will within a time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    /// The view's name.
    pub view: EntityType,
    /// Which of its generations.
    pub generation: u32,
    /// The last event that is asked for of each partition.
    pub places: Vec<(EntityType, u16, u64)>,
    /// How long to wait, in milliseconds.
    pub wait_ms: u64,
}
