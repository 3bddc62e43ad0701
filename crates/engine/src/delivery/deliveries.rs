//! The configured deliveries of a node, their status, and resetting them.

use crate::cluster::Cluster;
use crate::feed::{Feed, FeedError, Follower, Freshness, Rejected, Scope, Selection, Since};
use crate::tasks::Tasks;
use futures_util::future::join_all;
use quokka_core::EntityType;
use quokka_storage::store::{Store, StoreError, deliveries};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// One `[deliveries.NAME]` section.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    /// The types whose events are delivered.
    pub types: Vec<EntityType>,
    /// Where it starts the first time.
    pub since: Since,
    /// The name of a destination of calls.
    pub to: String,
}

/// Why a delivery cannot read the feed.
#[derive(Debug, thiserror::Error)]
pub enum DeliveryError {
    /// The configuration has no such section.
    #[error("this node has no delivery of that name")]
    Unknown,
    /// One of its types does not exist.
    #[error("there is no entity type {0}")]
    UnknownType(EntityType),
    /// The position is not valid, or the database is unavailable.
    #[error(transparent)]
    Feed(#[from] FeedError),
}

impl From<StoreError> for DeliveryError {
    fn from(error: StoreError) -> DeliveryError {
        DeliveryError::Feed(error.into())
    }
}

impl DeliveryError {
    /// What an operator has to repair, if retrying cannot help.
    pub(super) fn advice(&self, name: &str) -> Option<String> {
        match self {
            DeliveryError::Unknown | DeliveryError::UnknownType(_) => Some(self.to_string()),
            DeliveryError::Feed(FeedError::Token(_) | FeedError::Ahead) => Some(format!(
                "the database was restored or has lost commits, so the receiver may have events \
                 that no longer exist; see `quokka delivery reset {name} --help`"
            )),
            DeliveryError::Feed(FeedError::TooMany | FeedError::Store(_)) => None,
        }
    }
}

/// The condition of a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum State {
    /// Its last attempt succeeded.
    Running,
    /// Its last attempt failed, and it retries.
    Failing,
    /// It waits for an operator.
    Stopped,
}

/// The status of one delivery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Status {
    /// Its name.
    pub delivery: String,
    /// Its destination.
    pub to: String,
    /// Its types.
    pub types: Vec<EntityType>,
    /// Its condition.
    pub status: State,
    /// The events after its stored position, unless it is stopped.
    pub lag_events: Option<u64>,
    /// Why it fails or is stopped.
    pub reason: Option<String>,
}

/// The body of `GET /v1/admin/deliveries`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Statuses {
    /// Sorted by name.
    pub deliveries: Vec<Status>,
}

/// The deliveries of a node.
pub struct Deliveries {
    pub(super) store: Arc<dyn Store>,
    pub(super) feed: Feed,
    pub(super) cluster: Cluster,
    pub(super) tasks: Tasks,
    pub(super) configured: watch::Sender<BTreeMap<String, Delivery>>,
}

impl Deliveries {
    /// `tasks` has the destinations. Nothing is sent before [`Deliveries::run`].
    pub fn new(store: Arc<dyn Store>, feed: Feed, cluster: Cluster, tasks: Tasks) -> Deliveries {
        Deliveries { store, feed, cluster, tasks, configured: watch::Sender::default() }
    }

    /// Activates these deliveries instead of the previous ones.
    pub fn configure(&self, all: BTreeMap<String, Delivery>) {
        self.configured.send_if_modified(|known| std::mem::replace(known, all) != *known);
    }

    /// Stores the first position of each delivery that has none. Call this before the node accepts
    /// commands, so that `since = "now"` includes them all.
    pub async fn prepare(&self) {
        let all = self.configured.borrow().clone();
        // Its sender repeats this, and reports the error.
        join_all(all.iter().map(|(name, delivery)| self.position(name, delivery))).await;
    }

    pub(super) async fn follow(
        &self,
        delivery: &Delivery,
        since: &Since,
    ) -> Result<Follower, DeliveryError> {
        let handlers = self.cluster.router().partitions().handlers();
        if let Some(unknown) = delivery.types.iter().find(|name| !handlers.contains_key(*name)) {
            return Err(DeliveryError::UnknownType(unknown.clone()));
        }
        let scope = Scope::Types(delivery.types.clone());
        let selection = Selection { rejected: Rejected::LeftOut, entities: None };
        Ok(self.feed.follow(scope, since, selection, Freshness::Now).await?.with_erasures(true))
    }

    /// The stored position. Stores the first one if there is none.
    pub(super) async fn position(
        &self,
        name: &str,
        delivery: &Delivery,
    ) -> Result<deliveries::Position, DeliveryError> {
        deliveries::prepare(&*self.store).await?;
        loop {
            if let Some(position) = deliveries::of(&*self.store, name).await? {
                return Ok(position);
            }
            let first = self.follow(delivery, &delivery.since).await?.token();
            deliveries::start(&*self.store, name, &first).await?;
        }
    }

    /// The status of each delivery, whichever node runs it.
    pub async fn status(&self) -> Result<Statuses, DeliveryError> {
        let (all, mut deliveries) = (self.configured.borrow().clone(), Vec::new());
        for (name, delivery) in all {
            let read = async {
                let position = self.position(&name, &delivery).await?;
                let follower = self.follow(&delivery, &Since::Token(position.token)).await?;
                Ok::<_, DeliveryError>((follower.lag(), position.reason))
            };
            let (status, lag_events, reason) = match read.await {
                Ok((lag, None)) => (State::Running, Some(lag), None),
                Ok((lag, reason)) => (State::Failing, Some(lag), reason),
                Err(error) => (State::Stopped, None, Some(error.advice(&name).ok_or(error)?)),
            };
            let Delivery { to, types, .. } = delivery;
            deliveries.push(Status { delivery: name, to, types, status, lag_events, reason });
        }
        Ok(Statuses { deliveries })
    }

    /// Makes a delivery continue at another position. Returns the number of events after it.
    pub async fn reset(&self, name: &str, since: &Since) -> Result<u64, DeliveryError> {
        let delivery = self.configured.borrow().get(name).cloned().ok_or(DeliveryError::Unknown)?;
        let follower = self.follow(&delivery, since).await?;
        deliveries::prepare(&*self.store).await?;
        deliveries::reset(&*self.store, name, &follower.token()).await?;
        Ok(follower.lag())
    }
}
