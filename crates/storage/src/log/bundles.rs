//! Finds the events of a bundle or transaction from one of them.
//!
//! No index has the bundle id, because that would slow down every append. The events share a commit
//! time, and commit times rise within a partition, so each partition is searched by time. That
//! takes a few reads per partition, and may miss events if the database's clock was set back.

use super::Log;
use crate::store::{StoreError, summaries};
use quokka_core::{BundleId, CommandName, EntityKey, EntityType, Partition, Version, shard};
use std::ops::RangeInclusive;

/// How far the commit times on different database servers may differ, in microseconds.
const SKEW_MAX: i64 = 2_000_000;
/// The limits of one read, and the number of reads after which a partition is given up.
const PAGE_EVENTS_MAX: usize = 500;
const PAGE_BYTES_MAX: usize = 4 << 20;
const PAGES_MAX: usize = 64;

/// An event of a bundle.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct BundleMember {
    /// Its index in the bundle.
    pub index: u32,
    /// Its entity.
    pub entity: EntityKey,
    /// The entity's version after it.
    pub version: Version,
    /// Its command.
    pub command: CommandName,
}

impl Log {
    /// The events of these types that belong to a bundle of `size` events, in order. They are
    /// durable if the event with the commit time `time` is.
    pub async fn bundle_members(
        &self,
        (id, size): (&BundleId, u32),
        time: i64,
        types: &[EntityType],
    ) -> Result<Vec<BundleMember>, StoreError> {
        let mut members = Vec::new();
        for times in [time..=time, time - SKEW_MAX..=time + SKEW_MAX] {
            for entity_type in types {
                let partitions = Vec::from_iter(shard::partitions(entity_type, self.shards()));
                for (partition, head) in partitions.iter().zip(self.heads_of(&partitions).await?) {
                    let head =
                        head.map_or(0, |head| head.event_id).max(self.catalog().end(partition));
                    members.extend(self.members_in(partition, head, id, &times).await?);
                    members.sort();
                    members.dedup();
                    if members.len() >= size as usize {
                        return Ok(members);
                    }
                }
            }
        }
        Ok(members)
    }

    /// Whether retention may have dropped an event of a partition that was committed at `time`.
    pub async fn may_have_dropped(
        &self,
        partition: &Partition,
        time: i64,
    ) -> Result<bool, StoreError> {
        let dropped @ 1.. = self.catalog().dropped(partition) else { return Ok(false) };
        // The last dropped event usually still has its row.
        if let Some(archive) = self.store().archive() {
            let last =
                summaries::in_range(&*archive.store, partition, dropped..=dropped, 1).await?;
            if last.iter().any(|it| it.committed_at < time - SKEW_MAX) {
                return Ok(false);
            }
        }
        match self.store().read(partition, dropped, 1, 1).await {
            Err(error) if error.is_dropped() => Ok(true),
            oldest => Ok(oldest?.first().is_none_or(|it| it.committed_at >= time - SKEW_MAX)),
        }
    }

    async fn members_in(
        &self,
        partition: &Partition,
        head: u64,
        id: &BundleId,
        times: &RangeInclusive<i64>,
    ) -> Result<Vec<BundleMember>, StoreError> {
        let (mut after, mut members) =
            (self.last_before(partition, head, *times.start()).await?, Vec::new());
        // Most partitions have no event at that time, so the first page is short.
        for limit in std::iter::once(1).chain([PAGE_EVENTS_MAX; PAGES_MAX]) {
            if after >= head {
                break;
            }
            for stored in self.store().read(partition, after, limit, PAGE_BYTES_MAX).await? {
                let event = stored.event;
                after = if stored.committed_at > *times.end() {
                    head
                } else {
                    after.max(event.event_id)
                };
                if let Some(part) = event.bundle.filter(|part| part.id == *id) {
                    let entity = EntityKey {
                        entity_type: partition.entity_type.clone(),
                        entity_id: event.entity_id,
                    };
                    members.push(BundleMember {
                        index: part.index,
                        entity,
                        version: event.version,
                        command: event.command,
                    });
                }
            }
        }
        Ok(members)
    }

    /// The id of the last event that was committed before `time`, or 0. The search starts at the
    /// head, because most lookups are for recent events.
    async fn last_before(
        &self,
        partition: &Partition,
        head: u64,
        time: i64,
    ) -> Result<u64, StoreError> {
        let (mut low, mut high, mut stride) = (self.catalog().dropped(partition), head, 0);
        while low < high {
            let probe = high.saturating_sub(stride).max(low + (high - low).div_ceil(2));
            let found = self.store().read(partition, probe - 1, 1, 1).await?;
            if found.first().is_some_and(|stored| stored.committed_at < time) {
                low = probe;
            } else {
                high = probe - 1;
            }
            stride = stride.saturating_mul(4).saturating_add(4);
        }
        Ok(low)
    }
}
