//! The latest changes of the list of files, so that nodes read only those.
//!
//! Each record leads from one fence to the next. It is written before its fence, into a ring of
//! slots. A node that finds no chain of records from the fence that it knows reads the whole list,
//! so a lost or overwritten record costs only time.

use super::list::{Changes, List};
use crate::store::table::{self, IfExists, number, text};
use crate::store::{Sql, StoreError};
use quokka_core::{EntityType, Partition, ShardId};
use std::collections::HashMap;

const TABLE: &str = "quokka_archive_changes";
const ON_SERVERS: &str = include_str!("../../../assets/schema/mysql/quokka_archive_changes.sql");
const ON_SQLITE: &str = include_str!("../../../assets/schema/sqlite/quokka_archive_changes.sql");
const SLOTS: u64 = 64;
/// How often a record is written while other nodes replace the fence first.
const ATTEMPTS_MAX: usize = 5;

impl List {
    /// Like [`List::renew`], but writers must know only these entries and those before them.
    pub(super) async fn renew_for(&self, changes: &Changes) -> Result<(), StoreError> {
        let part = |(it, from): (&Partition, _)| format!("{} {} {from}", it.entity_type, it.shard);
        let changes = Vec::from_iter(changes.0.iter().map(part)).join(",");
        for _ in 0..ATTEMPTS_MAX {
            let (previous, _) = self.edition().await?;
            let slot = (previous + 1) % SLOTS;
            let fence = rand::random_range(1..i64::MAX as u64 / SLOTS) * SLOTS + slot;
            let record = async {
                table::create(&*self.0, TABLE, ON_SERVERS, &[ON_SQLITE]).await?;
                let row = vec![number(slot), number(fence), number(previous), text(&changes)];
                let others = ["fence", "previous", "changes"];
                table::insert(&*self.0, TABLE, &["slot"], &others, vec![row], IfExists::Update)
                    .await
            };
            // The database user may lack the privilege to create a table.
            if record.await.is_err() {
                break;
            }
            let renew = format!(
                "UPDATE quokka_log SET edition = {fence} WHERE id = 1 AND edition = {previous}"
            );
            if self.0.change_edition(vec![Sql::plain(renew)]).await? > 0 {
                return Ok(());
            }
        }
        self.renew().await
    }

    /// What has changed between two fences, or `None` if that is unknown.
    pub(super) async fn changes_between(&self, known: u64, mut fence: u64) -> Option<Changes> {
        let mut changes = Changes::default();
        if known == fence {
            return Some(changes);
        }
        let steps = fence.wrapping_sub(known) % SLOTS;
        let slots = (0..steps.max(1)).map(|back| (fence.wrapping_sub(back) % SLOTS).to_string());
        let slots = Vec::from_iter(slots).join(",");
        let select =
            format!("SELECT fence, previous, changes FROM {TABLE} WHERE slot IN ({slots})");
        let mut records = HashMap::new();
        for cells in self.0.select(Sql::plain(select), usize::MAX).await.ok()? {
            let [fence, previous, text] = <[Option<String>; 3]>::try_from(cells).ok()?;
            records.insert(fence?.parse::<u64>().ok()?, (previous?.parse().ok()?, text?));
        }
        while fence != known {
            let (previous, text) = records.remove(&fence)?;
            for mut words in text.split_terminator(',').map(|part| part.split(' ')) {
                let entity_type = EntityType::trusted(words.next()?);
                let shard = ShardId(words.next()?.parse().ok()?);
                changes.add(&Partition { entity_type, shard }, words.next()?.parse().ok()?);
            }
            fence = previous;
        }
        Some(changes)
    }
}
