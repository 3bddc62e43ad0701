//! Completes the counts of a cancelled job.
//!
//! After a crash or an error, some commands may be committed beyond the stored progress. A job that
//! continues counts them when it gets there. One that is cancelled has to look for them.

use crate::tasks::runner::Tasks;
use quokka_core::tasks::JobOptions;
use quokka_core::{EntityId, EntityType};
use quokka_platform::pacing::Background;
use quokka_storage::log::DocumentScan;
use quokka_storage::store::StoreError;
use quokka_storage::store::tasks::jobs::{Job, Progress};
use std::time::Duration;
use tokio::time::Instant;

/// How many documents are looked up at once, and the size limit of their events.
const PAGE: usize = 500;
const BYTES_MAX: usize = 8 << 20;
/// For how long one call continues.
const TIME_MAX: Duration = Duration::from_millis(500);

impl Tasks {
    /// Counts a job's events for at most [`TIME_MAX`]. Its progress is exact once all are counted.
    pub(super) async fn recount(&self, job: &mut Job) -> Result<(), StoreError> {
        let options = JobOptions::parse(&job.options).map_err(StoreError::Corrupt)?;
        let (log, command_id) = (self.partitions().log(), job.command_id());
        let (until, mut limit) = (Instant::now() + TIME_MAX, PAGE);
        let progress = &mut job.progress;
        // An import may have brought the job without the type of its documents.
        if !progress.is_exact && !self.store().tables().await?.contains(&options.entity_type) {
            progress.is_exact = true;
        }
        while !progress.is_exact && Instant::now() < until {
            let throttle = log.throttle(Background::Job);
            let ids = self.uncounted(&options.entity_type, progress, limit).await?;
            if ids.is_empty() {
                (progress.is_exact, progress.recounted) = (true, None);
                break;
            }
            let keys = Vec::from_iter(ids.iter().map(|id| (id.clone(), command_id.clone())));
            let found = match log.find(&options.entity_type, &keys, BYTES_MAX).await {
                Err(StoreError::TooLarge) if limit > 1 => {
                    limit = limit.div_ceil(4);
                    continue;
                }
                found => found?,
            };
            for (id, stored) in ids.into_iter().zip(found) {
                let passed = progress.recounted.take().map_or(0, |(_, passed)| passed) + 1;
                let Some(stored) = stored else {
                    progress.recounted = Some((id, passed));
                    continue;
                };
                progress.report.count(&id, Some(stored.event.outcome));
                progress.examined += passed;
                progress.after = Some(id);
            }
            throttle.pause().await;
        }
        Ok(())
    }

    /// The next ids to which the job may have sent its command.
    async fn uncounted(
        &self,
        entity_type: &EntityType,
        progress: &Progress,
        limit: usize,
    ) -> Result<Vec<EntityId>, StoreError> {
        let after = progress.recounted.as_ref().map(|(id, _)| id).or(progress.after.as_ref());
        let after = after.map_or("", EntityId::as_str);
        if let Some(candidates) = &progress.candidates {
            let ids = candidates.ids.iter().filter(|id| id.as_str() > after);
            return Ok(ids.take(limit).cloned().collect());
        }
        let mut ids = DocumentScan::after(entity_type, after).ids(self.store(), limit).await?;
        ids.retain(|id| progress.last.as_ref().is_none_or(|last| id <= last));
        Ok(ids)
    }
}
