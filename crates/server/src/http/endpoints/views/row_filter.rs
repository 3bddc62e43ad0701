//! Restricts a view to the rows that a caller may see.
//!
//! A role that is bound to entities names the column that holds the entity id; the default is the
//! key. If several of a caller's roles allow a view, the first one applies, with all the bounds
//! that its list claims yield.

use crate::http::protocol::Problem;
use quokka_platform::access::bound::Bound;
use quokka_platform::access::{Access, Reach, Right};
use quokka_views::definition::{Definition, KEY};
use quokka_views::document::Document;
use quokka_views::query::{Field, Test, after_prefix};
use quokka_views::sink::Sink;
use quokka_views::value::{Kind, Value};
use std::sync::Arc;

/// The condition that every row visible to the caller satisfies.
#[derive(Debug, PartialEq)]
pub(super) struct RowFilter {
    field: Field,
    /// Never empty. They come from one template, so all are ids or all are prefixes.
    bounds: Vec<Bound>,
}

impl RowFilter {
    /// Returns `None` if the caller may see all rows.
    pub(super) fn of(
        access: &Access,
        view: &str,
        definition: &Definition,
    ) -> Result<Option<RowFilter>, Problem> {
        let grants = match access.reach(Right::View(view)) {
            Reach::Everything => return Ok(None),
            Reach::Nothing => Vec::new(),
            Reach::Only(grants) => grants,
        };
        let rule = &grants.first().ok_or_else(Problem::forbidden)?.rule;
        // An equal rule of another role is another `Arc`.
        let of_rule = grants.iter().filter(|grant| Arc::ptr_eq(&grant.rule, rule));
        let bounds = of_rule.map(|grant| grant.entity.clone()).collect::<Option<Vec<Bound>>>();
        let bounds = bounds.ok_or_else(Problem::forbidden)?;
        let column = rule.column().unwrap_or(KEY);
        match Field::find(column, definition) {
            Some((field, Kind::String)) => Ok(Some(RowFilter { field, bounds })),
            _ => {
                tracing::warn!(
                    view,
                    column,
                    "role restricts a view by a missing or non-string column; denying access"
                );
                Err(Problem::forbidden())
            }
        }
    }

    /// Adds its conditions to a query's `tests`, and returns the sink that must run the query.
    pub(super) fn restrict(
        &self,
        tests: &mut Vec<(Field, Test)>,
        sink: &Arc<dyn Sink>,
    ) -> Result<Arc<dyn Sink>, Problem> {
        let text = |text: &str| Value::Text(text.to_owned());
        let starts = || self.bounds.iter().map(Bound::start);
        let range = |first: Option<&str>, last: Option<&str>| {
            let above = first.map(|start| Test::Above { bound: text(start), is_included: false });
            let end = last.and_then(after_prefix);
            let below = end.map(|end| Test::Below { bound: Value::Text(end), is_included: false });
            above.into_iter().chain(below).map(|test| (self.field, test)).collect::<Vec<_>>()
        };
        match self.bounds.as_slice() {
            [Bound::Exactly(id)] => tests.push((self.field, Test::Equal(text(id)))),
            [Bound::Prefix(start)] => tests.extend(range(Some(start), Some(start))),
            [Bound::Prefix(_), ..] => {
                // The enclosing range selects the index, and the sink excludes the gaps in it.
                tests.extend(range(starts().min(), starts().max()));
                let each = starts().map(|start| range(Some(start), Some(start))).collect();
                return sink.restricted(each).ok_or_else(Problem::forbidden);
            }
            _ => tests.push((self.field, Test::OneOf(starts().map(text).collect()))),
        }
        Ok(sink.clone())
    }

    /// Whether the caller may see a row.
    pub(super) fn holds(&self, document: &Document) -> bool {
        let holds = |id: &str| self.bounds.iter().any(|bound| bound.holds(id));
        match self.field {
            Field::Key => holds(&document.key),
            Field::Column(column) => {
                matches!(&document.values[column], Value::Text(id) if holds(id))
            }
        }
    }
}
