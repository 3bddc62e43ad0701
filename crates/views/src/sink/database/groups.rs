//! Figures of groups of documents, which the database works out.

use super::place::{self, Passed, beyond};
use super::{Database, read_cell};
use crate::query::{Field, Figure, Group, GroupField, GroupOrdering, GroupQuery};
use crate::sink::{Groups, SinkError};
use crate::value::{Kind, Value};
use quokka_storage::store::table::name;
use quokka_storage::store::{Cells, Dialect};
use sea_query::{Expr, ExprTrait, Func, Order, Query as Statement, SelectStatement};

impl Database {
    pub(super) async fn find_groups(&self, query: &GroupQuery) -> Result<Groups, SinkError> {
        let unreadable = || SinkError::new(format!("figures of {} cannot be read", self.table));
        let (rows, is_cut) = self.select(&self.select_groups(query)?).await?;
        let mut groups: Vec<Group> = rows
            .into_iter()
            .map(|cells| self.read_group(query, cells).ok_or_else(unreadable))
            .collect::<Result<_, _>>()?;
        let has_more = is_cut || groups.len() > query.limit;
        groups.truncate(query.limit);
        Ok(Groups { groups, has_more })
    }

    /// A row a group: what its documents have in common, how many they are, and its figures.
    fn select_groups(&self, query: &GroupQuery) -> Result<SelectStatement, SinkError> {
        let mut select = Statement::select();
        select.from(name(&self.table)).limit(query.limit as u64 + 1);
        let mut condition = self.condition(&query.filter);
        let place = query.after.as_deref().map(|place| self.passed(query, place)).transpose()?;
        if let Some(after) = place.map(|passed| beyond(&passed)) {
            let is_common =
                |ordering: &GroupOrdering| matches!(ordering.field, GroupField::Common(_));
            if query.order.iter().all(is_common) {
                // The documents of groups that were passed need not be looked at.
                condition = condition.add(after);
            } else {
                select.cond_having(after);
            }
        }
        select.cond_where(condition);
        // Where all documents are wanted, looking at them in the order of the table may be faster.
        self.force(&mut select, query.index.filter(|_| !query.filter.tests.is_empty()));
        for column in &query.by {
            let column = self.column(Field::Column(*column));
            select.expr(column.clone()).add_group_by([column]);
        }
        select.expr(Func::count(Expr::cust("*")));
        for (figure, column) in &query.figures {
            self.select_figure(&mut select, *figure, *column);
        }
        for GroupOrdering { field, is_descending } in &query.order {
            let direction = if *is_descending { Order::Desc } else { Order::Asc };
            for value in self.compared(query, *field) {
                select.order_by_expr(value, direction.clone());
            }
        }
        Ok(select)
    }

    /// What groups are compared by, in the order of the expressions: most have one.
    fn compared(&self, query: &GroupQuery, field: GroupField) -> Vec<Expr> {
        let (figure, column) = match field {
            GroupField::Common(place) => return vec![self.column(Field::Column(query.by[place]))],
            GroupField::Count => return vec![Expr::cust("COUNT(*)")],
            GroupField::Figure(place) => query.figures[place],
        };
        let values = self.quoted(Field::Column(column).name(&self.definition));
        let high = format!("SUM({values} >> 32) + (SUM({values} & 4294967295) >> 32)");
        let low = format!("SUM({values} & 4294967295) & 4294967295");
        let expressions = match (figure, self.has_halves(column)) {
            (Figure::Smallest, _) => vec![format!("MIN({values})")],
            (Figure::Largest, _) => vec![format!("MAX({values})")],
            (Figure::Sum, false) => vec![format!("SUM({values})")],
            (Figure::Sum, true) => vec![high, low],
            // The same number that is made of sum and count where the figure is read, bit for bit.
            (Figure::Average, false) => vec![format!("SUM({values}) * 1e0 / COUNT({values})")],
            (Figure::Average, true) => {
                vec![format!("(({high}) * 4294967296.0 + ({low})) / COUNT({values})")]
            }
        };
        expressions.into_iter().map(|text| Expr::cust(format!("({text})"))).collect()
    }

    /// What the last group before a page held in the order.
    fn passed(&self, query: &GroupQuery, place: &[Value]) -> Result<Vec<Passed>, SinkError> {
        let mut passed = Vec::new();
        for (GroupOrdering { field, is_descending }, value) in query.order.iter().zip(place) {
            let compared = self.compared(query, *field);
            let values = match value {
                Value::Json(sum) => sum_as_compared(sum, compared.len())
                    .ok_or_else(|| SinkError::Refused("the cursor holds no sum".into()))?,
                value => vec![place::value(value); compared.len()],
            };
            passed.extend(compared.into_iter().zip(values).map(|(of, value)| Passed {
                of,
                is_descending: *is_descending,
                value,
            }));
        }
        Ok(passed)
    }

    fn select_figure(&self, select: &mut SelectStatement, figure: Figure, column: usize) {
        let values = self.column(Field::Column(column));
        match figure {
            Figure::Sum => self.select_sum(select, column),
            // Engines round averages in ways of their own, so it is made of sum and count.
            Figure::Average => {
                self.select_sum(select, column);
                select.expr(Func::count(values));
            }
            Figure::Smallest => _ = select.expr(Func::min(values)),
            Figure::Largest => _ = select.expr(Func::max(values)),
        }
    }

    fn select_sum(&self, select: &mut SelectStatement, column: usize) {
        let values = self.column(Field::Column(column));
        if self.has_halves(column) {
            select
                .expr(Func::sum(values.clone().right_shift(32)))
                .expr(Func::sum(values.bit_and(0xffff_ffff_i64)));
        } else {
            select.expr(Func::sum(values));
        }
    }

    /// SQLite adds whole numbers up in 64 bits and gives up where that is too little: so it adds up
    /// two halves.
    fn has_halves(&self, column: usize) -> bool {
        self.store.dialect() == Dialect::Sqlite && self.kind(column) == Some(Kind::Integer)
    }

    fn kind(&self, column: usize) -> Option<Kind> {
        self.definition.columns.values().nth(column).copied()
    }

    fn read_group(&self, query: &GroupQuery, cells: Cells) -> Option<Group> {
        let mut cells = cells.into_iter();
        let mut by = Vec::with_capacity(query.by.len());
        for column in &query.by {
            by.push(read_cell(cells.next()?, self.kind(*column)?)?);
        }
        let count = cells.next()??.parse().ok()?;
        let mut figures = Vec::with_capacity(query.figures.len());
        for (figure, column) in &query.figures {
            figures.push(self.read_figure(*figure, *column, &mut cells)?);
        }
        Some(Group { by, count, figures })
    }

    fn read_figure(
        &self,
        figure: Figure,
        column: usize,
        cells: &mut impl Iterator<Item = Option<String>>,
    ) -> Option<Value> {
        let kind = self.kind(column)?;
        match figure {
            Figure::Smallest | Figure::Largest => read_cell(cells.next()?, kind),
            Figure::Sum => Some(match self.read_sum(column, cells)? {
                None => Value::Null,
                // A sum of whole numbers may have more digits than any of them.
                Some(sum) if kind == Kind::Integer => Value::Json(sum),
                Some(sum) => Value::Number(sum.parse().ok()?),
            }),
            Figure::Average => {
                let sum = self.read_sum(column, cells)?;
                let count = cells.next()??.parse::<f64>().ok()?;
                Some(match sum {
                    None => Value::Null,
                    Some(sum) => Value::Number(sum.parse::<f64>().ok()? / count),
                })
            }
        }
    }

    /// A sum as a text; the inner option is none where there was nothing to add up.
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

/// A sum of whole numbers as [`Database::compared`] has it: whole, or in two halves.
fn sum_as_compared(sum: &str, parts: usize) -> Option<Vec<Option<Expr>>> {
    let sum: i128 = sum.parse().ok()?;
    if parts == 1 {
        // As digits, since a text would be compared as a number with a fraction.
        return Some(vec![Some(Expr::cust(sum.to_string()))]);
    }
    let half = |half: i128| Some(Some(Expr::val(i64::try_from(half).ok()?)));
    Some(vec![half(sum >> 32)?, half(sum & 0xffff_ffff)?])
}
