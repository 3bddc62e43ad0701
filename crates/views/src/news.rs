//! Notifies live queries that the rows of a view may have changed, whichever node updates it.

use super::updater::types_of;
use super::views::{LiveView, Views};
use quokka_core::{EntityType, Partition, ShardId};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The minimum interval between notifications.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// The maximum interval. Rows also change without an event, by expiry or retried dead letters.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// How long to wait for a lagging view, and how often to check for a new generation.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The pause after refreshing a search server, as a multiple of the refresh's duration.
const REST_FACTOR: u32 = 4;

impl Views {
    /// Notifies `news` whenever query results may have changed, until it has no receivers.
    pub async fn tell_news(&self, name: &EntityType, news: &watch::Sender<()>) {
        while !news.is_closed() {
            match self.live().get(name).cloned() {
                Some(view) => self.notify_for_generation(&view, news).await,
                None => {
                    news.send_replace(());
                    sleep(CHECK_EVERY).await;
                }
            }
        }
    }

    async fn notify_for_generation(&self, view: &LiveView, news: &watch::Sender<()>) {
        let (tail, types) = (&self.0.parts.tail, types_of(&view.definition));
        let (mut interest, erased) = (tail.follow_types(&types), tail.log().erased());
        let is_shown =
            || self.live().get(&view.name).is_some_and(|live| live.generation == view.generation);
        let (mut notified, mut notified_at) = (None, Instant::now());
        while is_shown() && !news.is_closed() {
            let log = (self.heads(&types), *erased.borrow());
            if notified.as_ref() == Some(&log) && notified_at.elapsed() < PAUSE_MAX {
                tokio::select! {
                    () = interest.changed() => {}
                    () = sleep(CHECK_EVERY) => {}
                }
                continue;
            }
            let has_all = self.wait(&view.name, &log.0, Instant::now() + CHECK_EVERY).await.is_ok();
            notified_at = Instant::now();
            let finds_all = view.sink.refresh().await.is_ok();
            notified = (has_all && finds_all).then_some(log);
            news.send_replace(());
            let pause_min = if finds_all { PAUSE_MIN } else { CHECK_EVERY };
            sleep((notified_at.elapsed() * REST_FACTOR).clamp(pause_min, PAUSE_MAX)).await;
        }
    }

    /// The newest event id of each non-empty partition.
    fn heads(&self, types: &[EntityType]) -> Vec<(Partition, u64)> {
        let tail = &self.0.parts.tail;
        let mut found = Vec::new();
        for entity_type in types {
            let heads = tail.recent().heads(entity_type, tail.log().shards().get().into());
            for (shard, head) in (0..).map(ShardId).zip(heads).filter(|(_, head)| *head > 0) {
                found.push((Partition { entity_type: entity_type.clone(), shard }, head));
            }
        }
        found
    }
}
