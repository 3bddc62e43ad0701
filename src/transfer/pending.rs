//! The timers and calls that are pending at the moment of an export.
//!
//! Their table changes while it is read. So it is read before that moment, and what the events in
//! between have done to tasks is done to what was read. That may be done twice without harm.

use super::format::TaskLine;
use super::output::Output;
use crate::core::tasks::{Effects, Firing, TaskKey};
use crate::core::{EntityType, Partition, StoredEvent};
use crate::log::Log;
use crate::store::Store;
use crate::store::tasks::{self, Row};
use anyhow::ensure;
use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Seek, Write};

/// How many events are read at once, and of how many bytes.
const EVENTS_MAX: u64 = 2000;
const BYTES_MAX: usize = 4 << 20;

/// The tasks as they were read.
pub struct Pending {
    /// From before any was read.
    heads: HashMap<Partition, u64>,
    /// As lines; none where there is no task.
    read: Option<BufWriter<File>>,
}

/// What events have done since those heads.
#[derive(Default)]
struct Since {
    changes: BTreeMap<TaskKey, Option<Row>>,
    fired: HashMap<TaskKey, Vec<Firing>>,
}

impl Pending {
    pub async fn read(store: &dyn Store, types: &[EntityType]) -> anyhow::Result<Pending> {
        let heads = store.heads(types).await?.partitions.into_iter().collect();
        let mut read = None;
        for entity_type in if tasks::exists(store).await? { types } else { &[] } {
            let keep = |row| {
                let file = match &mut read {
                    Some(file) => file,
                    None => read.insert(BufWriter::new(tempfile::tempfile()?)),
                };
                serde_json::to_writer(&mut *file, &TaskLine::of(row)?)?;
                anyhow::Ok(file.write_all(b"\n")?)
            };
            tasks::each(store, entity_type, keep).await?;
        }
        Ok(Pending { heads, read })
    }

    pub fn is_empty(&self) -> bool {
        self.read.is_none()
    }

    /// Writes those that were pending when the partitions had these later heads.
    pub async fn write(
        self,
        log: &Log,
        heads: &BTreeMap<Partition, u64>,
        output: &mut Output,
    ) -> anyhow::Result<()> {
        let mut since = Since::default();
        for (partition, head) in heads {
            let mut after = self.heads.get(partition).copied().unwrap_or(0);
            while after < *head {
                let limit = (head - after).min(EVENTS_MAX) as usize;
                let rows = log.rows_seen(partition, after, limit, BYTES_MAX).await?;
                ensure!(!rows.is_empty(), "{partition} has lost events meanwhile: export again");
                after += rows.len() as u64;
                rows.iter().for_each(|stored| since.add(partition, stored));
            }
        }
        let mut write = |row: Option<Row>| match row {
            Some(row) => output.add(&TaskLine::of(row)?).and_then(|()| output.end_full_piece()),
            None => Ok(()),
        };
        if let Some(file) = self.read {
            let mut file = file.into_inner()?;
            file.rewind()?;
            for line in BufReader::new(file).lines() {
                write(since.made_of(serde_json::from_str::<TaskLine>(&line?)?.row()?))?;
            }
        }
        for row in std::mem::take(&mut since.changes).into_values().flatten() {
            write(since.made_of(row))?;
        }
        Ok(())
    }
}

impl Since {
    fn add(&mut self, partition: &Partition, StoredEvent { event, committed_at }: &StoredEvent) {
        let Effects { fired, changes } = Effects::of(partition, std::slice::from_ref(event));
        for firing in fired {
            self.fired.entry(firing.task.clone()).or_default().push(firing);
        }
        for (task, change) in changes {
            let row = change.map(|new| Row::new(task.clone(), new, committed_at / 1000));
            self.changes.insert(task, row);
        }
    }

    /// What has become of a task.
    fn made_of(&mut self, read: Row) -> Option<Row> {
        let mut row = match self.changes.remove(&read.task) {
            Some(last) => {
                last.map(|last| if last.version == read.version { read } else { last })?
            }
            None => read,
        };
        for firing in self.fired.get(&row.task).into_iter().flatten() {
            if firing.version == row.version && firing.next? > row.planned_at {
                let next = firing.next?;
                row =
                    Row { planned_at: next, due_at: Some(next), attempts: 0, reason: None, ..row };
            }
        }
        Some(row)
    }
}
