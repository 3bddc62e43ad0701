//! Selects the columns that a [`Fetch`] needs, and decodes them into rows.

use super::cells::read_cell;
use super::{Database, ORIGIN, REVISION};
use crate::collection::documents::{STATE, UNFIT};
use crate::definition::spare::{is_spare, unmarked};
use crate::definition::value::Value;
use crate::definition::{ColumnSet, KEY};
use crate::offload::offload;
use crate::rows::merge::Document;
use crate::sink::{Fetch, SinkError};
use quokka_storage::store::table::name;
use quokka_storage::store::{Cells, Sql};
use sea_query::{CaseStatement, Condition, Expr, ExprTrait, Query as Statement, SelectStatement};

impl Database {
    /// Returns the rows that `select` chooses among all, and whether there may be more.
    pub(super) async fn documents(
        &self,
        fetch: Fetch,
        select: impl FnOnce(SelectStatement) -> Sql,
    ) -> Result<(Vec<Document>, bool), SinkError> {
        let expressions = self.expressions(fetch);
        let is_selected = Vec::from_iter(expressions.iter().map(Option::is_some));
        let mut all = Statement::select();
        all.from(name(&self.table)).column(KEY).exprs(expressions.into_iter().flatten());
        if fetch == Fetch::All {
            all.columns([REVISION, ORIGIN]);
        }
        let (rows, is_cut) = self.select_rows(select(all)).await?;
        // Of the large cells, only the origin is parsed.
        let origins = rows.iter().filter_map(|cells| cells.get(self.columns.len() + 2)?.as_ref());
        let bytes = origins.map(String::len).sum();
        let documents = rows.into_iter().map(|cells| self.read_row(cells, &is_selected));
        let documents = offload(bytes, || documents.collect::<Option<_>>()).await;
        Ok((documents.ok_or_else(|| self.unreadable())?, is_cut))
    }

    /// What is selected for each column, if anything.
    fn expressions(&self, fetch: Fetch) -> Vec<Option<Expr>> {
        let expression = |(at, path): (usize, &String)| {
            let is_used = match fetch {
                Fetch::All => true,
                Fetch::Values => !is_spare(path),
                Fetch::Only(used) => used >> at & 1 == 1,
                Fetch::SpareOrState { spare, .. } if path == STATE => {
                    let column = Expr::col(name(&self.columns[at]));
                    return Some(CaseStatement::new().case(self.lacks_any(spare), column).into());
                }
                Fetch::SpareOrState { used, spare } => (used | spare) >> at & 1 == 1,
            };
            is_used.then(|| Expr::col(name(&self.columns[at])))
        };
        self.definition.columns.keys().enumerate().map(expression).collect()
    }

    /// Holds for a row whose state may have other values than these columns.
    fn lacks_any(&self, columns: ColumnSet) -> Condition {
        let mut any = Condition::any();
        for (at, path) in self.definition.columns.keys().enumerate() {
            let column = Expr::col(name(&self.columns[at]));
            if unmarked(path) == UNFIT {
                any = any.add(column.is_not_null());
            } else if columns >> at & 1 == 1 {
                any = any.add(column.is_null());
            }
        }
        any
    }

    fn read_row(&self, cells: Cells, is_selected: &[bool]) -> Option<Document> {
        let mut cells = cells.into_iter();
        let mut document = Document { key: cells.next()??, ..Document::default() };
        document.values.reserve(self.columns.len());
        for (kind, is_selected) in self.definition.columns.values().zip(is_selected) {
            let value = if *is_selected { read_cell(cells.next()?, *kind)? } else { Value::Null };
            document.values.push(value);
        }
        if let (Some(revision), Some(origin)) = (cells.next(), cells.next()) {
            document.revision = revision?.parse().ok()?;
            document.origin = self.origins.decode(&origin?, &document.key, &document.values)?;
        }
        Some(document)
    }
}
