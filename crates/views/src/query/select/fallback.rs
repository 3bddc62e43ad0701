//! Runs a query without some of its columns, if so many values do not fit them that this is better.
//!
//! A fallback is the plan that the query would have if the type lacked those columns. So they
//! cannot cause a query to be refused. Its rows may have another order where the query leaves that
//! open, so a cursor names the fallback that has returned it. Groups have one order in all plans.

use super::{Select, Start};
use crate::definition::ColumnSet;
use crate::definition::value::Value;
use crate::query::fields::Fields;
use crate::query::route::Method;
use crate::query::scan::{Budget, ScanPage};
use crate::query::unfit::Merge;
use crate::rows::merge::Document;
use crate::sink::SinkError;
use crate::sink::query::{Group, GroupQuery, Ordering};
use quokka_platform::task::BoxFuture;
use serde_json::json;

/// The most fallbacks that ignore one column. One more ignores all that have unfit values.
const SINGLES_MAX: usize = 4;

/// Reads a page by one plan, given its start and its limit.
type Read<S, T> =
    for<'m> fn(&'m Merge<'m>, S, usize) -> BoxFuture<'m, Result<ScanPage<T>, SinkError>>;

/// The [`Read`] of rows.
pub(super) fn rows<'m>(
    merge: &'m Merge<'m>,
    start: Start,
    limit: usize,
) -> BoxFuture<'m, Result<ScanPage<Document>, SinkError>> {
    Box::pin(async move {
        let after = match start {
            Start::After(after) => after,
            Start::Offset(count) => match Box::pin(merge.skip(count)).await? {
                ScanPage { next: next @ Some(_), .. } => next,
                nothing_left => return Ok(nothing_left),
            },
        };
        let mut page = Box::pin(merge.rows(after, limit)).await?;
        if merge.fields.ignored() != 0
            && let Some(next) = &mut page.next
        {
            next.push(Value::Json(describe(merge.fields, merge.route.order())));
        }
        Ok(page)
    })
}

/// The [`Read`] of groups.
pub(super) fn groups<'m>(
    merge: &'m Merge<'m>,
    after: Option<Vec<Value>>,
    limit: usize,
) -> BoxFuture<'m, Result<ScanPage<Group>, SinkError>> {
    let groups = merge.selection.groups.clone().unwrap_or_default();
    let query = GroupQuery { after, limit, ..groups };
    Box::pin(async move { merge.groups(&query).await })
}

/// Identifies a fallback by its ignored columns and its order. It has their names, because a deploy
/// can move a column.
fn describe(fields: &Fields, order: &[Ordering]) -> String {
    let columns = fields.definition.columns.keys().enumerate();
    let ignored = columns.filter(|(at, _)| fields.ignored() >> at & 1 == 1);
    let names = Vec::from_iter(ignored.map(|(_, name)| name));
    let key =
        |it: &Ordering| json!([fields.name(it.field), fields.kind(it.field), it.is_descending]);
    let keys = Vec::from_iter(order.iter().map(key));
    json!([names, keys]).to_string()
}

/// Splits the cursor of a fallback into its position and the result of [`describe`]. Any other
/// cursor of rows ends with a key or with `null`.
pub(super) fn split_cursor(cursor: &[Value]) -> Option<(&[Value], &str)> {
    let (Value::Json(plan), position) = cursor.split_last()? else { return None };
    Some((position, plan.as_str()))
}

impl Select {
    /// Reads a page by `merge`, or by a fallback if that reads fewer rows or is not refused.
    pub(super) async fn by_best_plan<S: Clone, T>(
        &self,
        merge: &Merge<'_>,
        read: Read<S, T>,
        start: S,
        limit: usize,
    ) -> Result<ScanPage<T>, SinkError> {
        let budget = merge.budget;
        let fallbacks = self.fallbacks(merge.unfit_columns());
        if let Some(smaller) = smaller(merge, &fallbacks).await? {
            let outcome = read(&smaller, start.clone(), limit).await;
            if !is_over_budget(&outcome) {
                return outcome;
            }
        }
        let own = read(merge, start.clone(), limit).await;
        if !is_over_budget(&own) {
            return own;
        }
        for fallback in &fallbacks {
            let Some(other) = fallback.merge(true, budget).await? else { continue };
            let outcome = read(&other, start.clone(), limit).await;
            if !is_over_budget(&outcome) {
                return outcome;
            }
        }
        own
    }

    /// Reads the rows after a cursor of a fallback, given its parts.
    pub(super) async fn resume_fallback(
        &self,
        position: &[Value],
        plan: &str,
        limit: usize,
        budget: &Budget,
    ) -> Result<ScanPage<Document>, SinkError> {
        let fallback = self.described_by(plan).ok_or_else(foreign_cursor)?;
        let merge = fallback.merge(true, budget).await?.ok_or_else(foreign_cursor)?;
        rows(&merge, Start::After(Some(position.to_vec())), limit).await
    }

    /// The inverse of [`describe`].
    fn described_by(&self, plan: &str) -> Option<Select> {
        let (names, _): (Vec<String>, serde_json::Value) = serde_json::from_str(plan).ok()?;
        let mut columns: ColumnSet = 0;
        for name in &names {
            let (at, _) = self.fields.definition.column(name)?;
            columns |= 1 << at;
        }
        let fallback = self.without(columns & self.dependence.columns())?;
        (describe(&fallback.fields, fallback.order()) == plan).then_some(fallback)
    }

    /// The fallbacks for these columns with unfit values.
    fn fallbacks(&self, unfit: ColumnSet) -> Vec<Select> {
        let singles = (0..ColumnSet::BITS).map(|at| unfit & (1 << at));
        let mut sets: Vec<ColumnSet> = singles.filter(|set| *set != 0).take(SINGLES_MAX).collect();
        if sets.len() > 1 {
            sets.push(unfit);
        }
        sets.into_iter().filter_map(|columns| self.without(columns)).collect()
    }

    /// Returns `None` if the query would still depend on all these columns, as a search does.
    fn without(&self, columns: ColumnSet) -> Option<Select> {
        let fields = self.fields.substituting(columns);
        let selection = self.selection.moved_to(&fields);
        let fallback = Select::new(fields.ignoring(columns), self.sink.clone(), selection).ok()?;
        (columns & !fallback.dependence.columns() != 0).then_some(fallback)
    }

    /// Whether this fallback is narrowed by indexes that a scan of unfit rows may be unable to use:
    /// those of branches, and those of the columns in `unfit`.
    fn narrows_more(&self, unfit: ColumnSet) -> bool {
        let Method::Scan(scan) = &self.route.method else { return false };
        let source = scan.source();
        let has_branches = source.plan.index.is_none();
        source.fit.narrows() && (has_branches || self.fields.ignored() != unfit)
    }
}

/// Finds a fallback that reads fewer rows than `merge` has unfit ones.
async fn smaller<'f>(
    merge: &Merge<'f>,
    fallbacks: &'f [Select],
) -> Result<Option<Merge<'f>>, SinkError> {
    let unfit = merge.unfit_columns();
    let narrow = Vec::from_iter(fallbacks.iter().filter(|it| it.narrows_more(unfit)));
    for limit in merge.count_limits() {
        if narrow.is_empty() || !merge.has_more_unfit(limit).await? {
            break;
        }
        for &fallback in &narrow {
            let Some(other) = fallback.merge(true, merge.budget).await? else { continue };
            if other.is_within(limit).await? {
                return Ok(Some(other));
            }
        }
    }
    Ok(None)
}

fn is_over_budget<T>(outcome: &Result<T, SinkError>) -> bool {
    matches!(outcome, Err(SinkError::OverBudget(_)))
}

fn foreign_cursor() -> SinkError {
    SinkError::Refused(
        "the cursor belongs to a different query, or a deploy has changed the columns or the \
         indexes of this query: omit the cursor to start over"
            .into(),
    )
}
