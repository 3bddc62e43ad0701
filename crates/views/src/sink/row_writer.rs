//! Writes rows to a sink, either at once or in one transaction.
//!
//! For a transaction, the rows are staged in memory, and later reads see them. Nothing is locked
//! meanwhile: the commit fails as a whole if another writer has changed one of the rows.

use super::contract::{Contribution, Read, Sink, SinkError, Staged, Transactional, Written};
use crate::rows::journal::Recording;
use crate::rows::merge::Document;
use std::collections::HashSet;

/// How rows are staged.
#[derive(Clone, Copy)]
pub(crate) struct Staging {
    /// Whether to assume that the sink accepts every row, and that none replaces a deleted one.
    /// That saves work, and the commit fails if it was wrong.
    pub(crate) is_optimistic: bool,
    /// Whether to assume that no row is stored yet, instead of reading it. The commit fails if that
    /// was wrong too, because each is written as its first revision.
    pub(crate) expects_new_rows: bool,
    /// Writes fail once the rows exceed this size.
    pub(crate) bytes_max: usize,
}

/// The writes of one attempt to apply some events.
pub(crate) struct RowWriter<'w> {
    sink: &'w dyn Sink,
    /// It enters the journal when the writer is dropped, so after the commit.
    pub(crate) recording: Recording<'w>,
    transaction: Option<Transaction<'w>>,
    /// Whether a read has found a stored row, or `None` if there was no read.
    has_found_rows: Option<bool>,
}

struct Transaction<'w> {
    sink: &'w dyn Transactional,
    staging: Staging,
    staged: Staged,
    bytes: usize,
}

impl<'w> RowWriter<'w> {
    /// A writer whose writes take effect one by one.
    pub(crate) fn direct(sink: &'w dyn Sink, recording: Recording<'w>) -> RowWriter<'w> {
        RowWriter { sink, recording, transaction: None, has_found_rows: None }
    }

    /// A writer whose writes take effect at [`RowWriter::commit`], if the sink has transactions.
    pub(crate) fn staged(
        sink: &'w dyn Sink,
        recording: Recording<'w>,
        staging: Staging,
    ) -> RowWriter<'w> {
        let begin = |sink| Transaction { sink, staging, staged: Staged::default(), bytes: 0 };
        let transaction = sink.transactional().map(begin);
        RowWriter { sink, recording, transaction, has_found_rows: None }
    }

    /// The approximate size of the staged rows.
    pub(crate) fn bytes(&self) -> usize {
        self.transaction.as_ref().map_or(0, |transaction| transaction.bytes)
    }

    /// Whether its reads have found any stored row, or `None` if it has read nothing.
    pub(crate) fn has_found_rows(&self) -> Option<bool> {
        self.has_found_rows
    }

    /// Like [`Sink::read`].
    pub(crate) async fn read(&mut self, keys: &[&str]) -> Result<Read, SinkError> {
        let mut read = match &self.transaction {
            Some(transaction) if transaction.staging.expects_new_rows => {
                Read { documents: Vec::new(), asked: keys.len() }
            }
            _ => self.sink.read(keys).await?,
        };
        *self.has_found_rows.get_or_insert(false) |= !read.documents.is_empty();
        if let Some(Transaction { staged, .. }) = &self.transaction {
            read.documents.retain(|row| !staged.rows.contains_key(&row.key));
            let asked = keys.iter().take(read.asked);
            read.documents.extend(asked.filter_map(|key| staged.rows.get(*key)).cloned());
        }
        Ok(read)
    }

    /// The rows that these sources may have contributed to.
    pub(crate) async fn rows_of(&self, sources: &[String]) -> Result<Vec<Contribution>, SinkError> {
        let mut rows = self.sink.rows_of(sources).await?;
        if let Some(Transaction { staged, .. }) = &self.transaction {
            let sources: HashSet<&String> = sources.iter().collect();
            rows.extend(staged.entries.iter().filter(|it| sources.contains(&it.source)).cloned());
        }
        Ok(rows)
    }

    /// Writes rows that were read with [`RowWriter::read`], and adds entries to the source index.
    /// Both must be sorted by key.
    pub(crate) async fn write(
        &mut self,
        rows: Vec<Document>,
        mut entries: Vec<Contribution>,
    ) -> Result<Written, SinkError> {
        let index = self.sink.source_index();
        if index.is_none() {
            entries.clear();
        }
        if let Some(transaction) = &mut self.transaction {
            return transaction.stage(rows, entries);
        }
        match index {
            Some(index) if !entries.is_empty() => index.write_indexed(&rows, &entries).await,
            _ if rows.is_empty() => Ok(Written::default()),
            _ => self.sink.write(&rows).await,
        }
    }

    /// Like [`Sink::replace`]. If it returns `true`, the rows must not be read afterwards.
    pub(crate) async fn replace(&mut self, rows: Vec<Document>) -> Result<bool, SinkError> {
        let Some(transaction) = &mut self.transaction else {
            return self.sink.replace(&rows).await;
        };
        if !transaction.staging.is_optimistic || !transaction.sink.accepts_unread_rows() {
            return Ok(false);
        }
        rows.iter().try_for_each(|row| transaction.count(row))?;
        transaction.staged.unread.extend(rows);
        Ok(true)
    }

    /// Makes all writes visible. If it returns `false`, the events must be applied again, and not
    /// optimistically.
    pub(crate) async fn commit(self) -> Result<bool, SinkError> {
        let is_committed = match &self.transaction {
            Some(transaction) => transaction.sink.commit_staged(&transaction.staged).await?,
            None => true,
        };
        Ok(is_committed)
    }
}

impl Transaction<'_> {
    fn stage(
        &mut self,
        rows: Vec<Document>,
        entries: Vec<Contribution>,
    ) -> Result<Written, SinkError> {
        let mut written = Written::default();
        for mut row in rows {
            if !self.staging.is_optimistic
                && let Some(reason) = self.sink.refusal(&row)
            {
                written.refused.insert(row.key, reason);
                continue;
            }
            // The sink sees one change, however often a row is staged.
            if let Some(earlier) = self.staged.rows.get(&row.key) {
                row.revision = earlier.revision;
            }
            self.count(&row)?;
            self.staged.rows.insert(row.key.clone(), row);
        }
        let accepted = entries.into_iter().filter(|it| !written.refused.contains_key(&it.key));
        self.staged.entries.extend(accepted);
        Ok(written)
    }

    /// Counts the memory of a row against the limit.
    fn count(&mut self, row: &Document) -> Result<(), SinkError> {
        self.bytes += row.weight() + size_of_val(row.values.as_slice());
        if self.bytes > self.staging.bytes_max { Err(SinkError::TooLarge) } else { Ok(()) }
    }
}
