//! Completes the [source index](crate::sink::source_index) of rows that were written without it.
//!
//! Each step scans one page of rows. Events are applied meanwhile, except that a deletion waits for
//! the end of the scan. An interrupted scan starts again from the first row.

use super::{Stopped, Updater};
use crate::sink::{Offset, Scanned, Sink};
use quokka_core::Partition;
use std::collections::HashMap;

/// The progress of the scan.
pub(super) struct Indexing {
    cursor: Option<String>,
}

impl Indexing {
    /// Starts a scan if the index does not cover these offsets.
    pub(super) async fn begin(
        sink: &dyn Sink,
        offsets: &HashMap<Partition, Offset>,
    ) -> Result<Option<Indexing>, Stopped> {
        let Some(index) = sink.source_index() else { return Ok(None) };
        Ok((!index.covers(offsets).await?).then_some(Indexing { cursor: None }))
    }
}

impl Updater {
    /// Indexes the next page of rows, if a scan is in progress.
    pub(super) async fn index_next(&mut self) -> Result<(), Stopped> {
        let (Some(indexing), Some(index)) = (&self.indexing, self.sink().source_index()) else {
            return Ok(());
        };
        let Scanned { entries, next } = index.scan(indexing.cursor.as_deref()).await?;
        index.write_indexed(&[], &entries).await?;
        if next.is_none() {
            index.save_indexed_offsets(&Vec::from_iter(self.offsets.clone())).await?;
            tracing::info!(view = %self.parts.module.name, "indexed the sources of a view's rows");
        }
        self.indexing = next.map(|next| Indexing { cursor: Some(next) });
        Ok(())
    }
}
