//! Finds what affects the queries of a view, whatever rows they read: stored values that do not fit
//! their columns, and migrations in progress.
//!
//! Each row records which of its values do not fit, in an indexed column. The warnings come from
//! that index.

use super::select::Select;
use super::warning::{Cause, Warning};
use crate::collection::columns;
use crate::collection::documents::{ELEMENTS, UNFIT};
use crate::definition::value::Value;
use crate::definition::{ColumnSet, Definition};
use crate::rows::journal::Journal;
use crate::sink::query::{Field, Filter, GroupOrdering, GroupQuery, Index, Test};
use crate::sink::{Sink, SinkError};
use parking_lot::Mutex;
use quokka_core::EntityType;
use quokka_storage::store::Store;
use quokka_storage::store::code::rules;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// A finding is reused for this multiple of the time that it took, so that the checks take a small
/// part of the time of frequent queries.
const REUSE_FACTOR: u32 = 50;
const REUSE_MAX: Duration = Duration::from_secs(5);
const PAGE: usize = 1000;

type AllRules = BTreeMap<EntityType, rules::Rules>;

#[derive(Clone)]
struct Finding {
    /// The sink of the view's generation.
    sink: Weak<dyn Sink>,
    /// Changes with the rules of its types, as when a migration begins.
    revision: u64,
    began: Instant,
    reused_until: Instant,
    unfit: ColumnSet,
    is_migrating: bool,
}

/// The last finding for each view.
#[derive(Default)]
pub(crate) struct Flaws(Mutex<HashMap<EntityType, Finding>>);

/// A view and its sources.
pub(crate) struct Subject<'s> {
    pub name: &'s EntityType,
    pub sink: &'s Arc<dyn Sink>,
    pub store: &'s dyn Store,
    /// As this node has cached them.
    pub rules: &'s AllRules,
    /// That of its updater, if that runs on this node.
    pub journal: Option<&'s Journal>,
}

impl Finding {
    async fn new(view: &Subject<'_>, definition: &Definition) -> Result<Finding, SinkError> {
        let (sink, began) = (Arc::downgrade(view.sink), Instant::now());
        let revision = revision(definition, view.rules);
        // The cached rules do not follow the progress of a migration.
        let is_migrating = is_migrating(definition, view.rules)
            && is_migrating(definition, &rules::read(view.store).await?);
        let unfit = unfit_columns(definition, &**view.sink, &[]).await?;
        let reused_until = Instant::now() + REUSE_MAX.min(began.elapsed() * REUSE_FACTOR);
        Ok(Finding { sink, revision, began, reused_until, unfit, is_migrating })
    }

    /// Whether it can be reused for a query that names these columns.
    fn serves(&self, view: &Subject<'_>, definition: &Definition, named: ColumnSet) -> bool {
        let written = view.journal.map_or(0, |journal| journal.unfit_since(self.began));
        written & named & !self.unfit == 0
            && self.sink.ptr_eq(&Arc::downgrade(view.sink))
            && self.revision == revision(definition, view.rules)
            && Instant::now() < self.reused_until
    }
}

impl Flaws {
    /// The warnings of one caller's queries. With `is_fresh`, none of them is outdated.
    pub(crate) async fn warnings(
        &self,
        view: &Subject<'_>,
        selects: &[&Select],
        is_fresh: bool,
    ) -> Result<Vec<Warning>, SinkError> {
        let Some(select) = selects.first() else { return Ok(Vec::new()) };
        let definition = &*select.fields().definition;
        let named = selects.iter().fold(0, |all, select| all | select.fields().named());
        let may_migrate = is_migrating(definition, view.rules);
        if !may_migrate && (named == 0 || definition.column(UNFIT).is_none()) {
            return Ok(Vec::new());
        }
        let known = self.0.lock().get(view.name).cloned();
        // The journal shows when a warning begins, but only the database shows that one has ended.
        let is_clear =
            |it: &Finding| view.journal.is_some() && it.unfit & named == 0 && !it.is_migrating;
        let known =
            known.filter(|it| (!is_fresh || is_clear(it)) && it.serves(view, definition, named));
        let Finding { mut unfit, is_migrating, .. } = match known {
            Some(finding) => finding,
            None => {
                let finding = Finding::new(view, definition).await?;
                self.0.lock().insert(view.name.clone(), finding.clone());
                finding
            }
        };
        let (own_sink, visible) = select.visible();
        if unfit & named != 0 && !visible.is_empty() {
            unfit = unfit_columns(definition, own_sink, visible).await?;
        }
        let columns = definition.columns.keys().enumerate();
        let columns = columns.filter(|(at, _)| (unfit & named) >> at & 1 == 1);
        let warnings = columns.map(|(_, name)| of_column(definition, name));
        Ok(warnings.chain(is_migrating.then(of_migration)).collect())
    }
}

fn revision(definition: &Definition, all: &AllRules) -> u64 {
    definition.from.iter().filter_map(|name| Some(all.get(name.as_str())?.revision)).sum()
}

fn is_migrating(definition: &Definition, all: &AllRules) -> bool {
    let mut sources = definition.from.iter().filter_map(|name| all.get(name.as_str()));
    sources.any(|rules| rules.progress.reshaped_to.is_some())
}

/// The columns in which a visible row has a value that does not fit.
async fn unfit_columns(
    definition: &Definition,
    sink: &dyn Sink,
    visible: &[(Field, Test)],
) -> Result<ColumnSet, SinkError> {
    let sets = unfit_sets(definition, sink, visible).await?;
    Ok(sets.iter().map(columns::unfit_in).fold(0, |all, set| all | set))
}

/// The column [`UNFIT`] and its index, if the view has them.
pub(crate) fn unfit_index(definition: &Definition) -> Option<(usize, Index)> {
    let index = definition.indexes.iter().position(|index| index == &[UNFIT])?;
    Some((definition.column(UNFIT)?.0, Index::Declared(index)))
}

/// The distinct values of the column [`UNFIT`] in the visible rows, in ascending order.
pub(crate) async fn unfit_sets(
    definition: &Definition,
    sink: &dyn Sink,
    visible: &[(Field, Test)],
) -> Result<Vec<Value>, SinkError> {
    let Some((column, index)) = unfit_index(definition) else { return Ok(Vec::new()) };
    let is_set = Test::Above { bound: Value::Text(String::new()), is_included: false };
    let tests = [&[(Field::Column(column), is_set)], visible].concat();
    let mut query = GroupQuery {
        filter: Filter { tests, words: None },
        index: Some(index),
        by: vec![column],
        order: GroupOrdering::by_columns(1),
        limit: PAGE,
        ..GroupQuery::default()
    };
    let mut sets = Vec::new();
    loop {
        let page = sink.group(&query).await?;
        sets.extend(page.groups.iter().flat_map(|group| group.by.clone()));
        query.after = page.groups.last().filter(|_| page.has_more).map(|last| last.by.clone());
        if query.after.is_none() {
            return Ok(sets);
        }
    }
}

fn of_column(definition: &Definition, column: &str) -> Warning {
    let expected = columns::expected(definition, column);
    Warning::new(Cause::UnfitValues, column.trim_end_matches(ELEMENTS), |name| {
        format!(
            "in some documents, {name} is not {expected}, so the result may lack or miscount \
             them: correct the documents, or the type in query.columns, where an array needs []"
        )
    })
}

fn of_migration() -> Warning {
    let message = "documents are being migrated, so the result may mix schema versions: repeat the \
        query when the migration is done";
    Warning { code: Cause::Migrating, field: None, message: message.into() }
}
