//! Keyset pagination: the SQL condition for the rows after a cursor, and an order that agrees with
//! that condition.
//!
//! MariaDB compares strings exactly, and its indexes have that order. But when it sorts the first
//! rows of a result, it pads strings with NUL characters, so that `a` and `a\0` tie. Their lengths
//! break the tie. No index gives an order with lengths, so they are added only if it sorts anyway.
//!
//! MariaDB also does not know that an index with long strings ends in the key, and would sort all
//! matches to order them by it. Such a page is read without the key in its order. That is the right
//! page, unless it ends among rows that tie, which a second statement then sorts.

use super::{DELETED, Database};
use crate::collection::documents;
use crate::definition::ColumnSet;
use crate::definition::value::{Kind, Value};
use crate::rows::merge::Document;
use crate::sink::query::{Field, Index, Ordering, Query, Test, all_indexes, gives_order, position};
use crate::sink::{Documents, Fetch, SinkError};
use quokka_storage::store::Dialect;
use quokka_storage::store::table::name;
use sea_query::{Condition, Expr, ExprTrait, Func, Order, SelectStatement};

impl Database {
    /// The page of a query.
    pub(super) async fn page(&self, query: &Query, fetch: Fetch) -> Result<Documents, SinkError> {
        let fetch = with_sort_keys(fetch, &query.plan.order);
        if let Some(keyless) = self.without_key(query)
            && let Some(page) = self.page_in_index_order(query, &keyless, fetch).await?
        {
            return Ok(page);
        }
        self.first_rows(query, None, fetch).await.map(|rows| rows.into_page(query.limit))
    }

    /// The first rows of a query, and one more. `further` is a second cursor, with its order.
    async fn first_rows(
        &self,
        query: &Query,
        further: Option<(&[Ordering], &[Value])>,
        fetch: Fetch,
    ) -> Result<Rows, SinkError> {
        let select = |mut all: SelectStatement| {
            self.limit_to(&mut all, query, None);
            if let Some((order, cursor)) = further {
                all.cond_where(self.after(order, cursor));
            }
            all.cond_where(Condition::all().add(Expr::col(DELETED).eq(false)));
            self.through_branches(all, query.plan.index, Some(query))
        };
        let (documents, is_cut) = self.documents(fetch, select).await?;
        Ok(Rows { documents, is_cut })
    }

    /// The query without its cursor and the key in its order, if only that keeps MariaDB from
    /// sorting all matches.
    fn without_key(&self, query: &Query) -> Option<Query> {
        let index =
            query.plan.index.filter(|_| self.pads_sort_keys() && self.branches.is_empty())?;
        let (last, sorted_by) = query.plan.order.split_last()?;
        let fields = self.fields_in_order(index);
        if last.field != Field::Key || fields.contains(&Field::Key) {
            return None;
        }
        let mut keyless = Query { after: None, ..query.clone() };
        keyless.plan.order = sorted_by.to_vec();
        keyless.plan.order.retain(|it| !is_fixed(&query.filter.tests, it.field));
        if keyless.plan.order.is_empty() && last.is_descending {
            read_backward(&mut keyless, *fields.last()?);
        }
        self.is_read_in_order(index, &keyless.filter.tests, &keyless.plan.order).then_some(keyless)
    }

    /// Returns `None` if the rows are too large for a page, or were deleted between the statements.
    /// The result does not depend on the order in which the database returns rows that tie.
    async fn page_in_index_order(
        &self,
        query: &Query,
        keyless: &Query,
        fetch: Fetch,
    ) -> Result<Option<Documents>, SinkError> {
        let order = &query.plan.order[..];
        let cursor = query.after.as_deref().map(|cursor| (order, cursor));
        let mut rows = self.first_rows(keyless, cursor, fetch).await?;
        if rows.is_cut {
            return Ok(None);
        }
        let are_tied = |one: &Document, other: &Document| {
            position(one, &keyless.plan.order) == position(other, &keyless.plan.order)
        };
        for tied in rows.documents.chunk_by_mut(are_tied) {
            tied.sort_unstable_by(|one, other| one.key.cmp(&other.key));
            if order.last().is_some_and(|key| key.is_descending) {
                tied.reverse();
            }
        }
        let end = match &rows.documents[..] {
            [.., last, next] if rows.documents.len() > query.limit && are_tied(last, next) => {
                position(next, order)
            }
            _ => return Ok(Some(rows.into_page(query.limit))),
        };
        // A whole page precedes that row, so no row after it needs to be sorted.
        let reverse = |it: &Ordering| Ordering { is_descending: !it.is_descending, ..*it };
        let reversed = Vec::from_iter(order.iter().map(reverse));
        let rows = self.first_rows(query, Some((&reversed[..], &end[..])), fetch).await?;
        let is_full = rows.documents.len() >= query.limit;
        Ok(is_full.then(|| Documents { has_more: true, ..rows.into_page(query.limit) }))
    }

    /// Sorts the rows that are read from `index`, if any, and that pass `tests`.
    pub(super) fn order_rows(
        &self,
        select: &mut SelectStatement,
        order: &[Ordering],
        index: Option<Index>,
        tests: &[(Field, Test)],
    ) {
        let needs_lengths = self.pads_sort_keys()
            && order.iter().any(|it| self.may_end_in_nul(it.field))
            && !index.is_some_and(|index| self.is_read_in_order(index, tests, order));
        for Ordering { field, is_descending } in order {
            let with_length = needs_lengths && self.may_end_in_nul(*field);
            order_by(select, self.column(*field), *is_descending, with_length);
        }
    }

    pub(super) fn pads_sort_keys(&self) -> bool {
        self.store.dialect() == Dialect::MariaDb
    }

    fn has_ids_as_keys(&self) -> bool {
        documents::type_of(self.view.as_str()).is_some()
    }

    pub(super) fn may_end_in_nul(&self, field: Field) -> bool {
        match field {
            Field::Key => !self.has_ids_as_keys(),
            Field::Column(column) => self.kind(column) == Some(Kind::String),
        }
    }

    /// The fields by which MariaDB knows an index to be sorted. It uses the key at the end of an
    /// index only if both fit in 3,072 bytes.
    fn fields_in_order(&self, index: Index) -> Vec<Field> {
        let found = all_indexes(&self.definition).find(|it| it.0 == index);
        let mut fields = found.map(|(_, fields)| fields).unwrap_or_default();
        let strings_max = if self.has_ids_as_keys() { 2 } else { 0 };
        if fields.iter().filter(|field| self.is_string_column(**field)).count() > strings_max {
            fields.retain(|field| *field != Field::Key);
        }
        fields
    }

    fn is_string_column(&self, field: Field) -> bool {
        field != Field::Key && self.may_end_in_nul(field)
    }

    /// Whether MariaDB takes this order from the index, and does not sort.
    fn is_read_in_order(&self, index: Index, tests: &[(Field, Test)], order: &[Ordering]) -> bool {
        let mut fields = self.fields_in_order(index);
        fields.retain(|field| !is_fixed(tests, *field));
        // It ignores a sort key that has only one value, unless that is a string.
        let mut order = order.to_vec();
        order.retain(|it| self.is_string_column(it.field) || !is_fixed(tests, it.field));
        gives_order(&fields, &order)
    }
}

/// The result of a statement for a page.
struct Rows {
    documents: Vec<Document>,
    /// Whether they reached the size limit, so that there may be more.
    is_cut: bool,
}

impl Rows {
    fn into_page(self, limit: usize) -> Documents {
        let Rows { mut documents, is_cut } = self;
        let has_more = is_cut || documents.len() > limit;
        documents.truncate(limit);
        Documents { documents, has_more }
    }
}

fn with_sort_keys(fetch: Fetch, order: &[Ordering]) -> Fetch {
    let mut keys: ColumnSet = 0;
    for ordering in order {
        if let Field::Column(column) = ordering.field {
            keys |= 1 << column;
        }
    }
    match fetch {
        Fetch::All | Fetch::Values => fetch,
        Fetch::Only(used) => Fetch::Only(used | keys),
        Fetch::SpareOrState { used, spare } => Fetch::SpareOrState { used: used | keys, spare },
    }
}

/// MariaDB reads equal entries of an index forward. It reads a range backward, so this turns the
/// equality on the last field of the index into the range that has only that string.
fn read_backward(query: &mut Query, field: Field) {
    let tests = &mut query.filter.tests;
    let found = tests.iter().enumerate().find_map(|(at, (compared, test))| match test {
        Test::Equal(Value::Text(text)) if *compared == field => Some((at, text.clone())),
        _ => None,
    });
    let Some((at, text)) = found else { return };
    let next = Value::Text(format!("{text}\0"));
    tests[at].1 = Test::Above { bound: Value::Text(text), is_included: true };
    tests.push((field, Test::Below { bound: next, is_included: false }));
    query.plan.order = vec![Ordering { field, is_descending: true }];
}

fn is_fixed(tests: &[(Field, Test)], field: Field) -> bool {
    tests.iter().any(|(compared, test)| *compared == field && has_one_value(test))
}

fn has_one_value(test: &Test) -> bool {
    match test {
        Test::Equal(_) => true,
        Test::OneOf(values) => values.len() == 1,
        Test::Above { .. } | Test::Below { .. } => false,
    }
}

/// Adds a sort key, and optionally its length after it.
pub(super) fn order_by(
    select: &mut SelectStatement,
    key: Expr,
    is_descending: bool,
    with_length: bool,
) {
    let direction = if is_descending { Order::Desc } else { Order::Asc };
    let length = with_length.then(|| Expr::from(Func::cust(name("LENGTH")).arg(key.clone())));
    for key in std::iter::once(key).chain(length) {
        select.order_by_expr(key, direction.clone());
    }
}

/// One sort key, with its value in the last row of the previous page.
pub(super) struct CursorKey {
    /// The expression to sort by.
    pub(crate) of: Expr,
    /// Whether the largest comes first.
    pub(crate) is_descending: bool,
    /// `None` for NULL, which sorts as the smallest value.
    pub(crate) value: Option<Expr>,
}

/// The condition for the rows after a cursor: those that are greater in the first sort key that
/// differs, or less if it is descending.
pub(super) fn beyond(order: &[CursorKey]) -> Condition {
    let mut any = Condition::any();
    for (at, CursorKey { of, is_descending, value }) in order.iter().enumerate() {
        let mut all = Condition::all();
        for same in &order[..at] {
            all = all.add(match &same.value {
                None => same.of.clone().is_null(),
                Some(value) => same.of.clone().eq(value.clone()),
            });
        }
        let of = || of.clone();
        all = match (is_descending, value) {
            (false, None) => all.add(of().is_not_null()),
            (false, Some(value)) => all.add(of().gt(value.clone())),
            (true, None) => continue,
            (true, Some(value)) => all.add(of().lt(value.clone()).or(of().is_null())),
        };
        any = any.add(all);
    }
    any
}
