//! The lag and status of views, for operators and metrics.

use super::catalog::{GenerationStatus, newest};
use super::checkpoint::{Checkpoint, is_copying};
use super::definition::Definition;
use super::sink::{Sink, SinkError};
use super::status::{PendingView, ViewStatus};
use super::views::Views;
use futures_util::future::join_all;
use quokka_core::{EntityType, Partition};
use quokka_platform::clock::now_micros;
use quokka_storage::store::StoreError;
use std::collections::BTreeMap;

/// The most partitions that are checked for the oldest unapplied event.
const PARTITIONS_MAX: usize = 16;

impl Views {
    /// The views that have stopped, with the reasons.
    pub fn stopped(&self) -> Vec<(EntityType, String)> {
        let unavailable = BTreeMap::clone(&self.0.unavailable.load());
        let shown = self.0.live.load();
        shown
            .values()
            .filter_map(|view| Some((view.name.clone(), view.stopped_reason()?.to_owned())))
            .chain(unavailable)
            .collect()
    }

    /// The views that need a rebuild to have the code that this node serves. This reads the
    /// catalog, because the live views show a rebuild only some time after its code has arrived.
    pub async fn pending(&self) -> Result<Vec<PendingView>, StoreError> {
        let versions = self.versions();
        if versions.is_empty() || !self.0.catalog.exists().await? {
            return Ok(Vec::new());
        }
        let mut pending = Vec::new();
        for (view, known) in self.0.catalog.generations().await? {
            let Some(version) = versions.get(&view) else { continue };
            let current = known.iter().find(|it| it.status == GenerationStatus::Current);
            let Some(current) = current else { continue };
            if current.version == *version && !self.is_outdated(&view, current.number) {
                continue;
            }
            let building = newest(&known).filter(|it| it.status == GenerationStatus::Building);
            let stopped = building.is_some_and(|it| it.version == *version && it.reason.is_some());
            pending.push(PendingView { view, stopped });
        }
        Ok(pending)
    }

    /// The status of all views.
    pub async fn status(&self) -> Result<Vec<ViewStatus>, StoreError> {
        let mut found = Vec::new();
        for view in self.live().values() {
            let lag = self.lag(&view.name, view.generation, &view.definition, &*view.sink).await;
            let mut building = None;
            if let Some(next) = &view.building
                && let Ok(sink) = self.sink(&view.name, next)
            {
                let lag = self.unapplied(&view.name, next.number, &next.definition, &*sink).await;
                building = lag.ok().map(|(events, _)| events);
            }
            // An unreachable sink takes precedence over the stored reason.
            let unread = lag.as_ref().err().map(ToString::to_string);
            let status = if unread.is_some() || view.reason.is_some() {
                "stopped"
            } else if view.building.is_some() {
                "building"
            } else {
                "running"
            };
            let reason = unread.or_else(|| view.stopped_reason().map(str::to_owned));
            let (lag_events, lag_seconds) = lag.unwrap_or_default();
            let mut dead_letters = 0;
            for generation in Views::updated_generations(view) {
                dead_letters += self.0.catalog.count_dead_letters(&view.name, generation).await?;
            }
            found.push(ViewStatus {
                view: view.name.to_string(),
                sink: view.definition.sink.clone(),
                status: status.into(),
                generation: view.generation,
                lag_events,
                lag_seconds,
                dead_letters,
                building_lag_events: building,
                reason,
            });
        }
        for (view, reason) in &**self.0.unavailable.load() {
            let (view, reason, status) = (view.to_string(), Some(reason.clone()), "stopped".into());
            found.push(ViewStatus { view, reason, status, ..ViewStatus::default() });
        }
        Ok(found)
    }

    /// The number of events that a generation has not applied, and the age of the oldest in
    /// seconds.
    pub(crate) async fn lag(
        &self,
        view: &EntityType,
        generation: u32,
        definition: &Definition,
        sink: &dyn Sink,
    ) -> Result<(u64, f64), SinkError> {
        let (events, behind) = self.unapplied(view, generation, definition, sink).await?;
        Ok((events, self.age_of_oldest(&behind).await?))
    }

    /// The number of events that a generation has not applied, and its offsets in their partitions.
    async fn unapplied(
        &self,
        view: &EntityType,
        generation: u32,
        definition: &Definition,
        sink: &dyn Sink,
    ) -> Result<(u64, Vec<(Partition, u64)>), SinkError> {
        let reached = self.reached(view, generation, sink).await?;
        let types: Vec<EntityType> =
            definition.from.iter().map(|name| EntityType::trusted(name)).collect();
        let heads = self.0.parts.tail.log().heads_seen(&types).await?;
        let (mut events, mut behind) = (0, Vec::new());
        for (partition, head) in heads {
            let offset = reached.get(&partition).copied().unwrap_or(0);
            if offset < head {
                events += head - offset;
                behind.push((partition, offset));
            }
        }
        if events > 0 && is_copying(view, reached.values().copied()) {
            let copied = Checkpoint::new(&self.0.parts.store, view, generation).copied().await?;
            events = events.saturating_sub(copied.events).max(1);
        }
        Ok((events, behind))
    }

    /// The age in seconds of the oldest event after these offsets.
    async fn age_of_oldest(&self, offsets: &[(Partition, u64)]) -> Result<f64, SinkError> {
        let tail = &self.0.parts.tail;
        let offsets = offsets.iter().take(PARTITIONS_MAX);
        let reads = offsets.map(|(partition, from)| tail.read(partition, (*from, from + 1), 1, 1));
        let mut times = Vec::new();
        let reads = join_all(reads).await.into_iter();
        for entries in reads.filter(|read| !read.as_ref().is_err_and(StoreError::is_dropped)) {
            times.extend(entries?.first().map(|entry| entry.stored.committed_at));
        }
        let now = now_micros();
        Ok(times.into_iter().min().map_or(0.0, |oldest| (now - oldest).max(0) as f64 / 1e6))
    }
}
