//! Which node updates a view. As with shards, ownership is only a hint.

use super::rows::journal::{Changes, ChangesRequest};
use async_trait::async_trait;
use quokka_core::EntityType;
use serde::{Deserialize, Serialize};

/// Knows which node updates a view.
#[async_trait]
pub trait Owners: Send + Sync + 'static {
    /// Whether this node owns the view.
    fn is_own(&self, view: &EntityType) -> bool;

    /// Queries the owner. Returns `None` if it does not respond.
    async fn ask(&self, request: &ProgressRequest) -> Option<bool>;

    /// Queries all other nodes. Returns false if one denies, and otherwise `None` if one does not
    /// respond or the nodes are unknown.
    async fn ask_all(&self, _request: &ProgressRequest) -> Option<bool> {
        None
    }

    /// Asks the owner which rows it has changed. Returns `None` if it does not say.
    async fn changes(&self, _request: &ChangesRequest) -> Option<Changes> {
        None
    }
}

/// Asks whether a generation has applied events up to these positions, or does so within a timeout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgressRequest {
    /// The view's name.
    pub view: EntityType,
    /// The generation, [`ProgressRequest::IN_USE`] or [`ProgressRequest::HAS_UNICODE`].
    pub generation: u32,
    /// The entity type, shard and last required event id of each partition.
    pub places: Vec<(EntityType, u16, u64)>,
    /// How long to wait, in milliseconds.
    pub wait_ms: u64,
}

impl ProgressRequest {
    /// As a generation, asks whether the node uses the view at all. Nodes before 0.21.0 say no.
    pub const IN_USE: u32 = 0;
    /// As a generation, asks whether the node has the Unicode tokenizer. Other nodes say no.
    pub const HAS_UNICODE: u32 = u32::MAX;
}
