//! Deletes the files of dropped events after `archive.keep_dropped`. Until then, a database that is
//! restored from a backup, or has failed over, still finds them.
//!
//! An empty marker file records when the events of a partition up to some id were dropped.

use super::archiver::{Archiver, Scope, Stopped};
use bytes::Bytes;
use quokka_core::{EntityType, Partition, ShardId};
use quokka_platform::clock::now_micros;
use quokka_storage::log::archive::list::{File, Stage, directory_of};
use std::collections::BTreeMap;

/// The directory of markers. Data tools skip names that start with an underscore.
const MARKERS: &str = "_dropped";

/// The partition, the last event and the time of a marker.
fn parse(marker: &str) -> Option<(Partition, u64, i64)> {
    let mut parts = marker.strip_prefix(MARKERS)?.strip_prefix('/')?.split('-');
    let entity_type = EntityType::new(parts.next()?).ok()?;
    let partition = Partition { entity_type, shard: ShardId(parts.next()?.parse().ok()?) };
    Some((partition, parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

impl Archiver {
    pub(super) async fn move_to_trash(&self, entry: &File) -> Result<(), Stopped> {
        if entry.has_contents() {
            let Partition { entity_type, shard } = &entry.partition;
            let marker = format!("{MARKERS}/{entity_type}-{shard}-{}-{}", entry.last, now_micros());
            self.directory()?.write(&marker, Bytes::new()).await?;
            self.archive.forget(entry);
        }
        Ok(())
    }

    pub(super) async fn empty_trash(&self, scope: Scope) -> Result<(), Stopped> {
        let (known, directory) = (self.archive.known(), self.directory()?);
        let has_dropped = known.partitions().any(|partition| known.dropped(partition) > 0);
        let Some(removal) = self.removal.as_ref().filter(|_| has_dropped) else { return Ok(()) };
        let before = now_micros() - removal.keep_dropped().as_micros() as i64;
        let mut due: BTreeMap<Partition, (u64, Vec<String>)> = BTreeMap::new();
        for marker in directory.list(MARKERS).await? {
            let Some((partition, last, time)) = parse(&marker) else { continue };
            let first = known.entries(&partition).first();
            let is_dropped = first.is_some_and(|it| it.stage == Stage::Dropped && last <= it.last);
            if is_dropped && time <= before && self.covers(scope, &partition) {
                let (end, markers) = due.entry(partition).or_default();
                *end = last.max(*end);
                markers.push(marker);
            }
        }
        for (partition, (end, markers)) in due {
            let mut names = directory.list(&directory_of(&partition)).await?;
            names.retain(|name| File::unlisted(&partition, name).is_some_and(|it| it.last <= end));
            for name in names.iter().chain(&markers) {
                directory.remove(name).await?;
            }
        }
        Ok(())
    }
}
