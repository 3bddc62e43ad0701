//! Restricts a view to the rows that a caller may see.
//!
//! A role that is bound to entities names the column that holds the entity id; the default is the
//! key. If several of a caller's roles allow a view, the first one applies, with all the bounds
//! that its list claims yield. The view of a type shows the entities that any of them may read.

use crate::protocol::Problem;
use quokka_platform::access::entity_patterns::Bound;
use quokka_platform::access::{Access, Reach, Right};
use quokka_views::collection::documents;
use quokka_views::definition::value::{Kind, Value};
use quokka_views::definition::{Definition, KEY};
use quokka_views::rows::merge::Document;
use quokka_views::sink::Sink;
use quokka_views::sink::query::{Field, Test, after_prefix};
use std::sync::Arc;

/// The condition that every row visible to the caller satisfies.
#[derive(Debug, PartialEq)]
pub(super) struct RowFilter {
    field: Field,
    /// Never empty.
    bounds: Vec<Bound>,
}

impl RowFilter {
    /// Returns `None` if the caller may see all rows.
    pub(super) fn of(
        access: &Access,
        view: &str,
        definition: &Definition,
    ) -> Result<Option<RowFilter>, Problem> {
        if let Some(entity_type) = documents::type_of(view) {
            let reach = access.reach(Right::Read(entity_type));
            let bounds: Vec<Bound> = reach.bounds().cloned().collect();
            return match reach {
                Reach::Everything => Ok(None),
                _ if bounds.is_empty() => Err(Problem::forbidden()),
                _ => Ok(Some(RowFilter { field: Field::Key, bounds })),
            };
        }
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
        match Field::find(column, &definition.columns) {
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
        let range = |start: &str, is_included, end: Option<String>| {
            let below = end.map(|end| Test::Below { bound: Value::Text(end), is_included: false });
            let above = Test::Above { bound: text(start), is_included };
            [above].into_iter().chain(below).map(|test| (self.field, test)).collect::<Vec<_>>()
        };
        let within = |bound: &Bound| match bound {
            Bound::Exactly(id) => vec![(self.field, Test::Equal(text(id)))],
            Bound::Prefix(start) => range(start, false, after_prefix(start)),
        };
        let starts = || self.bounds.iter().map(Bound::start);
        match self.bounds.as_slice() {
            [only] => tests.extend(within(only)),
            all if all.iter().all(|bound| matches!(bound, Bound::Exactly(_))) => {
                tests.push((self.field, Test::OneOf(starts().map(text).collect())));
            }
            all => {
                // The enclosing range selects the index, and the sink excludes the gaps in it.
                let ends = starts().map(after_prefix).collect::<Option<Vec<String>>>();
                let end = ends.and_then(|ends| ends.into_iter().max());
                tests.extend(range(starts().min().unwrap_or_default(), true, end));
                return sink
                    .restricted(all.iter().map(within).collect())
                    .ok_or_else(Problem::forbidden);
            }
        }
        Ok(sink.clone())
    }

    /// The approximate memory of its conditions in a query, in bytes.
    pub(super) fn weight(&self) -> usize {
        self.bounds.iter().map(|bound| size_of::<Value>() + bound.start().len()).sum()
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
