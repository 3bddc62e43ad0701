//! Adds indexes to the table of a generation while it is in use.

use super::Database;
use quokka_storage::store::table::text;
use quokka_storage::store::{Alteration, Sql, StoreError};
use sha2::{Digest, Sha256};
use std::ops::Range;

const LIST: &str = "SELECT DISTINCT INDEX_NAME FROM information_schema.STATISTICS \
    WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = ?";

impl Database {
    /// The numbers of the indexes that the table was created without.
    pub(super) fn added_indexes(&self) -> Range<usize> {
        let count = self.definition.indexes.len();
        count.saturating_sub(self.definition.added_indexes)..count
    }

    /// It depends on the columns, because an abandoned attempt may have used the same number.
    pub(super) fn name_of_added_index(&self, number: usize) -> String {
        let hash =
            Sha256::digest(format!("{} {}", self.table, self.columns_of_index(number).join(" ")));
        format!("quokka_j{}", data_encoding::HEXLOWER.encode(&hash[..8]))
    }

    /// Creates those of them that are missing, in one pass over the table.
    pub(crate) async fn add_indexes(&self) -> Result<Alteration, StoreError> {
        let list = Sql { text: LIST.to_owned(), values: vec![text(&self.table)] };
        let existing = self.store.select(list, usize::MAX).await?.concat();
        let mut clauses = Vec::new();
        for number in self.added_indexes() {
            let index = self.index_name(number);
            let columns = self.columns_of_index(number).into_iter().map(|it| self.quoted(it));
            if !existing.iter().flatten().any(|name| *name == index) {
                clauses.push(format!("ADD INDEX {index} ({})", Vec::from_iter(columns).join(", ")));
            }
        }
        if clauses.is_empty() {
            return Ok(Alteration::Done);
        }
        let (table, clauses) = (self.quoted(&self.table), clauses.join(", "));
        let alter = format!("ALTER TABLE {table} {clauses}, ALGORITHM = INPLACE, LOCK = NONE");
        self.store.add_indexes(&alter).await
    }
}
