//! Groups and aggregates, computed by the database from the rows or from a stored total.

use super::pagination::{self, CursorKey, beyond};
use super::totals::{COUNT, TotalTable, sum_column, values_column};
use super::{DELETED, Database, read_cell};
use crate::definition::sums;
use crate::definition::value::{Kind, Value};
use crate::sink::query::{Aggregate, Field, Group, GroupField, GroupOrdering, GroupQuery};
use crate::sink::{Groups, SinkError};
use quokka_storage::store::table::name;
use quokka_storage::store::{Cells, Dialect};
use sea_query::{Expr, ExprTrait, Order, Query as Statement, SelectStatement};

impl Database {
    pub(super) async fn find_groups(&self, query: &GroupQuery) -> Result<Groups, SinkError> {
        let unreadable = || SinkError::new(format!("aggregates of {} cannot be read", self.table));
        // Without a filter, a table scan may be faster than the index.
        let index = query
            .index
            .filter(|_| !query.filter.tests.is_empty() && self.total_for(query).is_none());
        let select = match self.element_tables().find(|it| query.by.contains(&it.array)) {
            None => self.select_groups(query)?,
            Some(elements) => {
                let mut joined = self.clone();
                joined.columns[elements.array].clone_from(&elements.sql.columns[elements.array]);
                let mut select = joined.select_groups(query)?;
                let is_of_row = Expr::col(elements.sql.key).equals(self.key);
                select.left_join(name(&elements.sql.table), is_of_row).take()
            }
        };
        let (rows, is_cut) = self.select(self.through_branches(select, index, None)).await?;
        let mut groups: Vec<Group> = rows
            .into_iter()
            .map(|cells| self.read_group(query, cells).ok_or_else(unreadable))
            .collect::<Result<_, _>>()?;
        let has_more = is_cut || groups.len() > query.limit;
        groups.truncate(query.limit);
        Ok(Groups { groups, has_more })
    }

    /// Selects one row for each group: its grouping columns, its count and its aggregates.
    fn select_groups(&self, query: &GroupQuery) -> Result<SelectStatement, SinkError> {
        let mut select = Statement::select();
        let total = self.total_for(query);
        let (table, mut condition) = match total {
            Some(total) => (&total.name, self.matches(&query.filter)),
            None => (&self.table, self.matches(&query.filter).add(Expr::col(DELETED).eq(false))),
        };
        select.from(name(table)).limit(query.limit as u64 + 1);
        let position =
            query.after.as_deref().map(|position| self.cursor_keys(query, position)).transpose()?;
        if let Some(after) = position.map(|cursor_keys| beyond(&cursor_keys)) {
            let is_common =
                |ordering: &GroupOrdering| matches!(ordering.field, GroupField::Common(_));
            if query.order.iter().all(is_common) {
                // The rows of earlier groups need not be read.
                condition = condition.add(after);
            } else {
                select.cond_having(after);
            }
        }
        select.cond_where(condition);
        for column in &query.by {
            let column = self.column(Field::Column(*column));
            select.expr(column.clone()).add_group_by([column]);
        }
        select.expr(Expr::cust(self.count(total, None)));
        for (aggregate, column) in &query.figures {
            select.exprs(self.aggregate(total, *aggregate, *column).into_iter().map(Expr::cust));
        }
        for GroupOrdering { field, is_descending } in &query.order {
            let direction = if *is_descending { Order::Desc } else { Order::Asc };
            for value in self.compared(query, *field) {
                select.order_by_expr(value, direction.clone());
            }
        }
        Ok(select)
    }

    /// The expressions that a sort key of groups consists of. Most have only one.
    fn compared(&self, query: &GroupQuery, field: GroupField) -> Vec<Expr> {
        let total = self.total_for(query);
        let (aggregate, column) = match field {
            GroupField::Common(index) => {
                return vec![self.column(Field::Column(query.by[index]))];
            }
            GroupField::Count => return vec![Expr::cust(self.count(total, None))],
            GroupField::Figure(index) => query.figures[index],
        };
        let carried = |high: &str, low: &str| {
            [format!("{high} + ({low} >> 32)"), format!("{low} & 4294967295")]
        };
        let expressions = match (aggregate, self.aggregate(total, aggregate, column).as_slice()) {
            (Aggregate::Sum, [high, low]) => carried(high, low).to_vec(),
            // Bit for bit the number that `read_aggregate` computes from the sum and the count.
            (Aggregate::Average, [sum, count]) => vec![format!("{sum} * 1e0 / {count}")],
            (Aggregate::Average, [high, low, count]) => {
                let [high, low] = carried(high, low);
                vec![format!("(({high}) * 4294967296.0 + ({low})) / {count}")]
            }
            (_, selected) => selected.to_vec(),
        };
        expressions.into_iter().map(|text| Expr::cust(format!("({text})"))).collect()
    }

    /// The sort keys, with their values in the last group of the previous page.
    fn cursor_keys(
        &self,
        query: &GroupQuery,
        position: &[Value],
    ) -> Result<Vec<CursorKey>, SinkError> {
        let mut cursor_keys = Vec::new();
        for (GroupOrdering { field, is_descending }, value) in query.order.iter().zip(position) {
            let compared = self.compared(query, *field);
            let values = match value {
                Value::Json(sum) => sum_as_compared(sum, compared.len())
                    .ok_or_else(|| SinkError::Refused("the cursor has an invalid sum".into()))?,
                value => vec![pagination::value(value); compared.len()],
            };
            cursor_keys.extend(compared.into_iter().zip(values).map(|(of, value)| CursorKey {
                of,
                is_descending: *is_descending,
                value,
            }));
        }
        Ok(cursor_keys)
    }

    /// The expressions that `read_aggregate` computes an aggregate from.
    fn aggregate(
        &self,
        total: Option<&TotalTable>,
        aggregate: Aggregate,
        column: usize,
    ) -> Vec<String> {
        let values = self.quoted(&self.columns[column]);
        let sum = |(at, term): (usize, String)| match total {
            None => format!("SUM({term})"),
            Some(_) => {
                let (count, sum) = (values_column(column), sum_column(column, at));
                format!("SUM(CASE WHEN {count} > 0 THEN {sum} END)")
            }
        };
        let sums = Vec::from_iter(self.terms(column).into_iter().enumerate().map(sum));
        let of_digits = sums.first_chunk().map(|digits| vec![sums::value_in_sql(digits)]);
        let sums = of_digits.unwrap_or(sums).into_iter();
        match aggregate {
            Aggregate::Sum => sums.collect(),
            // Databases round averages differently, so compute it from the sum and the count.
            Aggregate::Average => sums.chain([self.count(total, Some(column))]).collect(),
            Aggregate::Smallest => vec![format!("MIN({values})")],
            Aggregate::Largest => vec![format!("MAX({values})")],
        }
    }

    /// The number of rows, or of a column's values that are not null.
    fn count(&self, total: Option<&TotalTable>, column: Option<usize>) -> String {
        match (total, column) {
            (None, None) => "COUNT(*)".into(),
            (None, Some(column)) => format!("COUNT({})", self.quoted(&self.columns[column])),
            (Some(_), _) => {
                format!("COALESCE(SUM({}), 0)", column.map_or(COUNT.into(), values_column))
            }
        }
    }

    /// What is summed of each value of a column.
    pub(super) fn terms(&self, column: usize) -> Vec<String> {
        let value = self.quoted(&self.columns[column]);
        let truncate = |number: &str| match self.store.dialect() {
            Dialect::Sqlite => format!("CAST({number} AS INTEGER)"),
            Dialect::MySql | Dialect::MariaDb => format!("CAST(TRUNCATE({number}, 0) AS SIGNED)"),
        };
        let is_summed =
            self.definition.is_summed(Field::Column(column).name(&self.definition.columns));
        if is_summed && self.kind(column) == Some(Kind::Number) {
            return sums::digits_in_sql(&value, truncate);
        }
        match self.has_halves(column) {
            true => vec![format!("{value} >> 32"), format!("{value} & 4294967295")],
            false => vec![value],
        }
    }

    /// SQLite fails if an integer sum overflows 64 bits, so the high and low halves are summed
    /// separately.
    fn has_halves(&self, column: usize) -> bool {
        self.store.dialect() == Dialect::Sqlite && self.kind(column) == Some(Kind::Integer)
    }

    /// The type of a column's values, or of their elements.
    pub(super) fn kind(&self, column: usize) -> Option<Kind> {
        let own = self.definition.columns.values().nth(column).copied();
        self.definition.element_kind(column).or(own)
    }

    fn read_group(&self, query: &GroupQuery, cells: Cells) -> Option<Group> {
        let mut cells = cells.into_iter();
        let mut by = Vec::with_capacity(query.by.len());
        for column in &query.by {
            by.push(read_cell(cells.next()?, self.kind(*column)?)?);
        }
        let count = cells.next()??.parse().ok()?;
        let mut figures = Vec::with_capacity(query.figures.len());
        for (aggregate, column) in &query.figures {
            figures.push(self.read_aggregate(*aggregate, *column, &mut cells)?);
        }
        Some(Group { by, count, figures })
    }

    fn read_aggregate(
        &self,
        aggregate: Aggregate,
        column: usize,
        cells: &mut impl Iterator<Item = Option<String>>,
    ) -> Option<Value> {
        let kind = self.kind(column)?;
        match aggregate {
            Aggregate::Smallest | Aggregate::Largest => read_cell(cells.next()?, kind),
            Aggregate::Sum => Some(match self.read_sum(column, cells)? {
                None => Value::Null,
                // A sum of integers may exceed 64 bits.
                Some(sum) if kind == Kind::Integer => Value::Json(sum),
                Some(sum) => Value::Number(sum.parse().ok()?),
            }),
            Aggregate::Average => {
                let sum = self.read_sum(column, cells)?;
                let count = cells.next()??.parse::<f64>().ok()?;
                Some(match sum {
                    None => Value::Null,
                    Some(sum) => Value::Number(sum.parse::<f64>().ok()? / count),
                })
            }
        }
    }

    /// Reads a sum as a string. The inner option is `None` if there was nothing to sum.
    fn read_sum(
        &self,
        column: usize,
        cells: &mut impl Iterator<Item = Option<String>>,
    ) -> Option<Option<String>> {
        let sum = cells.next()?;
        if !self.has_halves(column) {
            return Some(sum);
        }
        let Some((high, low)) = sum.zip(cells.next()?) else { return Some(None) };
        let sum = (high.parse::<i128>().ok()? << 32) + low.parse::<i128>().ok()?;
        Some(Some(sum.to_string()))
    }
}

/// An integer sum in the form of [`Database::compared`]: whole, or in two halves.
fn sum_as_compared(sum: &str, parts: usize) -> Option<Vec<Option<Expr>>> {
    let sum: i128 = sum.parse().ok()?;
    if parts == 1 {
        // Use a literal, because a string would be compared as a float.
        return Some(vec![Some(Expr::cust(sum.to_string()))]);
    }
    let half = |half: i128| Some(Some(Expr::val(i64::try_from(half).ok()?)));
    Some(vec![half(sum >> 32)?, half(sum & 0xffff_ffff)?])
}
