//! Merges small files, so that their number follows the number of events rather than time.
//!
//! No part may hold more than half of the result, so an event is rewritten only a few times. The
//! parts are deleted at once: whoever still lists one reads it from the merged file.

use super::archiver::{Archiver, Scope, Stopped};
use super::files::new_name;
use super::write::{BYTES_MAX, EVENTS_MAX};
use quokka_platform::pacing::Background;
use quokka_storage::log::archive::list::{Changes, File, Stage};
use quokka_storage::store::erased_callers::Callers;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

/// The number of files that are merged.
const PARTS_MIN: usize = 4;
const PARTS_MAX: usize = 64;
/// A file is dropped as a whole, so it may span only this fraction of a retention period.
const PERIOD_PART: u32 = 20;

/// How many of the first files, which have these numbers of events, are worth merging.
fn worth_merging(events: impl Iterator<Item = u64>) -> usize {
    let (mut sum, mut largest, mut best) = (0, 0, 0);
    for (count, events) in (1..=PARTS_MAX).zip(events) {
        (sum, largest) = (sum + events, events.max(largest));
        if sum > EVENTS_MAX as u64 {
            break;
        } else if count >= PARTS_MIN && largest * 2 <= sum {
            best = count;
        }
    }
    best
}

impl Archiver {
    pub(super) async fn merge(&self, scope: Scope) -> Result<(), Stopped> {
        let Some(removal) = self.removal.as_deref().filter(|it| it.compacts()) else {
            return Ok(());
        };
        let (known, periods) = (self.archive.known(), removal.periods());
        for partition in known.partitions().filter(|it| self.covers(scope, it)) {
            let mut files = known.files(partition);
            while files.len() >= PARTS_MIN {
                let count = self.parts(files, periods.get(&partition.entity_type)).await?;
                if count > 0 {
                    self.merge_files(&files[..count]).await?;
                }
                files = &files[count.max(1)..];
            }
        }
        Ok(())
    }

    /// How many of the first files to merge.
    async fn parts(
        &self,
        files: &[Arc<File>],
        period: Option<&Duration>,
    ) -> Result<usize, Stopped> {
        let worth = |files: &[Arc<File>]| {
            worth_merging(
                files.iter().take_while(|it| it.stage == Stage::Compacted).map(|it| it.events()),
            )
        };
        let span_max = period.map_or(i64::MAX, |period| (*period / PERIOD_PART).as_micros() as i64);
        let (mut bytes, mut earliest, count) = (0, i64::MAX, worth(files));
        for (at, file) in files[..count].iter().enumerate() {
            let extent = self.archive.extent(file).await?;
            (bytes, earliest) = (bytes + extent.bytes, earliest.min(*extent.times.start()));
            if bytes > BYTES_MAX as u64 || extent.times.end() - earliest > span_max {
                return Ok(worth(&files[..at]));
            }
        }
        Ok(count)
    }

    async fn merge_files(&self, parts: &[Arc<File>]) -> Result<(), Stopped> {
        let (partition, ids) = (&parts[0].partition, (parts[0].first, parts[parts.len() - 1].last));
        let (throttle, mut events) = (self.log.throttle(Background::Archive), Vec::new());
        for part in parts {
            events.extend(self.archive.whole(part).await?);
        }
        let (name, callers) = (new_name(partition, ids, &events), Callers::of(&events));
        let (bytes, filter) = self.write_events(partition, &name, events).await?;
        let whole = Arc::new(File::new(partition, ids, name, bytes));
        let is_listed = self.archive.list.replace(parts, &whole, Some(&filter)).await?;
        let known = self.archive.reload(Changes::of(parts)).await?;
        // A proxy may have sent the statement twice.
        if !is_listed && !known.files(partition).iter().any(|listed| listed.name == whole.name) {
            return self.delete_file(partition, &whole.name).await;
        }
        // As for any new file, these two apply the erasures that it may have missed.
        if !callers.erased(&*self.store).await?.is_empty() {
            self.erase_in_file(&whole, &HashSet::new()).await?;
        }
        throttle.pause().await;
        let pruned = self.prune(&[whole]).await;
        // A failover may have undone the replacement.
        for part in parts.iter().filter(|part| !self.is_listed(partition, &part.name)) {
            self.archive.forget(part);
            if let Err(error) = self.delete_file(partition, &part.name).await {
                tracing::warn!(%error, "cannot delete an archive file that was merged");
            }
        }
        pruned
    }
}

#[test]
fn a_year_of_hourly_files_becomes_few_and_each_event_is_rewritten_rarely() {
    let (mut files, mut rewritten) = (Vec::new(), 0);
    for hourly in std::iter::repeat_n(20, 8760) {
        files.push(hourly);
        for at in 0..files.len() {
            if let count @ 1.. = worth_merging(files.iter().skip(at).copied()) {
                let events = files.drain(at..at + count).sum();
                files.insert(at, events);
                rewritten += events;
            }
        }
    }
    assert!(files.len() <= 20 && rewritten <= 8 * 8760 * 20, "{files:?} {rewritten}");
}
