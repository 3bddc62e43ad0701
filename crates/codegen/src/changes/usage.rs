//! What callers can do with commands and views, apart from their schemas. Programs construct
//! [`Declared`], and would no longer compile if it gained a field.

use super::verdicts::{Change, Verdict, between};
use crate::declared::Declared;
use quokka_core::{CollectTree, EntityType};
use quokka_handler::HandlerSet;
use quokka_views::Definition;
use quokka_views::collection::documents::{UNFIT, type_of};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The response of `GET /v1/schemas`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Described {
    /// The schemas.
    #[serde(flatten)]
    pub declared: Declared,
    /// `None` if the server is too old to report it.
    pub usage: Option<Usage>,
}

impl Described {
    /// What clients can use of these entity types and views.
    pub fn of(handlers: &HandlerSet, views: &[(&EntityType, &Definition)]) -> Described {
        let declared = Declared::of(handlers, views.iter().copied());
        Described { declared, usage: Some(Usage::of(handlers, views)) }
    }

    /// Lists all changes from these modules to the new ones.
    pub fn changes_to(&self, new: &Described) -> Vec<Change> {
        let mut changes = between(&self.declared, &new.declared);
        if let (Some(old), Some(new)) = (&self.usage, &new.usage) {
            changes.extend(old.changes_to(new));
        }
        changes
    }
}

/// Which commands can be part of a bundle, and which queries a view supports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Usage {
    /// Whether each command that clients can send is a transaction, by `type.command`.
    is_transaction: BTreeMap<String, bool>,
    views: BTreeMap<String, Queries>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Queries {
    indexes: BTreeSet<Vec<String>>,
    search: BTreeSet<String>,
    scans: bool,
    /// The columns of the groups, and the column that is summed, or `None` for the count.
    totals: BTreeSet<(Vec<String>, Option<String>)>,
}

impl Usage {
    fn of(handlers: &HandlerSet, views: &[(&EntityType, &Definition)]) -> Usage {
        let mut usage = Usage::default();
        for (name, code) in handlers {
            for command in code.commands().keys().filter(|command| !code.is_internal(command)) {
                let is_transaction = code.uses(command).is_some();
                usage.is_transaction.insert(format!("{name}.{command}"), is_transaction);
            }
        }
        for (name, Definition { indexes, search, scans, totals, .. }) in views {
            let indexes = indexes.iter().filter(|index| *index != &[UNFIT]).cloned().collect_tree();
            let search = search.iter().cloned().collect_tree();
            let aggregates = totals.iter().flat_map(|total| {
                let sums = total.sum.iter().cloned().map(Some);
                sums.chain([None]).map(|sum| (total.by.clone(), sum))
            });
            let queries =
                Queries { indexes, search, scans: *scans, totals: aggregates.collect_tree() };
            usage.views.insert(name.to_string(), queries);
        }
        usage
    }

    /// Commands and views that were added or removed are not listed.
    fn changes_to(&self, new: &Usage) -> Vec<Change> {
        let mut changes = Vec::new();
        for (command, was_transaction) in &self.is_transaction {
            if !was_transaction && new.is_transaction.get(command) == Some(&true) {
                let words =
                    format!("{command}: is now a transaction, which bundles cannot contain");
                changes.push(Change { words, verdict: Verdict::Breaks });
            }
        }
        for (name, old) in &self.views {
            let Some(new) = new.views.get(name) else { continue };
            let of = type_of(name).map_or_else(|| format!("view {name}"), str::to_owned);
            let mut removed = |what: String| {
                let words = format!("{of}: {what} is removed; queries that need it may be refused");
                changes.push(Change { words, verdict: Verdict::Undecided });
            };
            for index in old.indexes.difference(&new.indexes) {
                removed(format!("the index on {}", index.join(", ")));
            }
            for column in old.search.difference(&new.search) {
                removed(format!("the search in {column}"));
            }
            for (by, sum) in old.totals.difference(&new.totals) {
                let what = sum.as_ref().map_or("count".into(), |sum| format!("sum of {sum}"));
                removed(format!("the stored {what} by [{}]", by.join(", ")));
            }
            if old.scans && !new.scans {
                removed("`scans`".into());
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn changes(old: Value, new: Value) -> Vec<String> {
        let described = |usage| serde_json::from_value(json!({"usage": usage})).unwrap();
        let (old, new): (Described, Described) = (described(old), described(new));
        let show = |change: Change| format!("{}: {}", change.verdict, change.words);
        old.changes_to(&new).into_iter().map(show).collect()
    }

    #[test]
    fn only_what_callers_lose_is_a_change() {
        let more = json!({
            "is_transaction": {"a.pay": false},
            "views": {
                "_a": {"indexes": [["x"], ["x", "y"]], "totals": [[["x"], null], [["x"], "y"]]},
                "v": {"search": ["s"], "scans": true},
            },
        });
        let less = json!({
            "is_transaction": {"a.pay": true, "a.new": true},
            "views": {"_a": {"indexes": [["x", "y"]], "totals": [[["x"], null]]}, "v": {}},
        });
        let found = changes(more.clone(), less.clone());
        let expected = [
            "breaks callers: a.pay: is now a transaction",
            "cannot tell: a: the index on x is removed",
            "cannot tell: a: the stored sum of y by [x] is removed",
            "cannot tell: view v: the search in s is removed",
            "cannot tell: view v: `scans` is removed",
        ];
        assert_eq!(found.len(), expected.len(), "{found:?}");
        assert!(found.iter().zip(expected).all(|(it, start)| it.starts_with(start)), "{found:?}");
        assert!(changes(less.clone(), more).is_empty());
        assert!(changes(Value::Null, less).is_empty());
    }
}
