//! Finds what affects the queries of a view, whatever rows they read: stored values that do not fit
//! their columns, and migrations in progress.

use super::index_or_scan::Select;
use super::warning::{Cause, Warning};
use crate::collection::columns::{self, ColumnSet};
use crate::collection::documents::{ELEMENTS, UNFIT};
use crate::definition::Definition;
use crate::definition::value::Value;
use crate::sink::query::{Field, Filter, GroupOrdering, GroupQuery, Index, Test};
use crate::sink::{Sink, SinkError};
use parking_lot::Mutex;
use quokka_core::EntityType;
use quokka_storage::log::Log;
use quokka_storage::store::{Store, rules};
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// A finding is reused for this multiple of the time that it took, so that the checks take a small
/// part of the time of frequent queries.
const REUSE_FACTOR: u32 = 50;
const REUSE_MAX: Duration = Duration::from_secs(5);
const PAGE: usize = 1000;

#[derive(Clone, Copy)]
struct Finding {
    unfit: ColumnSet,
    is_migrating: bool,
}

/// The last finding for each view, with the sink of its generation and the end of its reuse.
#[derive(Default)]
pub(crate) struct Flaws(Mutex<HashMap<EntityType, Reusable>>);

type Reusable = (Weak<dyn Sink>, Instant, Finding);

/// A view and its sources.
pub(crate) struct Subject<'s> {
    pub name: &'s EntityType,
    pub sink: &'s Arc<dyn Sink>,
    pub store: &'s dyn Store,
    pub log: &'s Log,
}

impl Flaws {
    /// The warnings of one caller's queries. `is_fresh` rules out an earlier finding.
    pub(crate) async fn warnings(
        &self,
        view: &Subject<'_>,
        selects: &[&Select],
        is_fresh: bool,
    ) -> Result<Vec<Warning>, SinkError> {
        let Some(select) = selects.first() else { return Ok(Vec::new()) };
        let definition = &*select.fields().definition;
        let named = selects.iter().fold(0, |all, select| all | select.fields().named());
        let may_migrate = is_migrating(definition, &view.log.catalog().rules);
        if !may_migrate && (named == 0 || definition.column(UNFIT).is_none()) {
            return Ok(Vec::new());
        }
        let sink = Arc::downgrade(view.sink);
        let known = self.0.lock().get(view.name).cloned();
        let known = known.filter(|it| !is_fresh && it.0.ptr_eq(&sink) && Instant::now() < it.1);
        let Finding { mut unfit, is_migrating } = match known {
            Some((.., finding)) => finding,
            None => {
                let began = Instant::now();
                // The cached rules do not follow the progress of a migration.
                let is_migrating =
                    may_migrate && is_migrating(definition, &rules::read(view.store).await?);
                let unfit = unfit_columns(definition, &**view.sink, &[]).await?;
                let until = Instant::now() + REUSE_MAX.min(began.elapsed() * REUSE_FACTOR);
                let finding = Finding { unfit, is_migrating };
                self.0.lock().insert(view.name.clone(), (sink, until, finding));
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

fn is_migrating(definition: &Definition, all: &BTreeMap<EntityType, rules::Rules>) -> bool {
    let mut sources = definition.from.iter().filter_map(|name| all.get(name.as_str()));
    sources.any(|rules| rules.progress.reshaped_to.is_some())
}

/// The columns in which a visible row has a value that does not fit.
async fn unfit_columns(
    definition: &Definition,
    sink: &dyn Sink,
    visible: &[(Field, Test)],
) -> Result<ColumnSet, SinkError> {
    let index = definition.indexes.iter().position(|index| index == &[UNFIT]);
    let (Some((column, _)), Some(index)) = (definition.column(UNFIT), index) else { return Ok(0) };
    let is_set = Test::Above { bound: Value::Text(String::new()), is_included: false };
    let tests = [&[(Field::Column(column), is_set)], visible].concat();
    let mut query = GroupQuery {
        filter: Filter { tests, words: None },
        index: Some(Index::Declared(index)),
        by: vec![column],
        order: GroupOrdering::by_columns(1),
        limit: PAGE,
        ..GroupQuery::default()
    };
    let mut unfit = 0;
    loop {
        let page = sink.group(&query).await?;
        let sets = page.groups.iter().filter_map(|group| group.by.first()?.text());
        unfit |=
            sets.filter_map(|it| ColumnSet::from_str_radix(&it, 16).ok()).fold(0, |a, b| a | b);
        query.after = page.groups.last().filter(|_| page.has_more).map(|last| last.by.clone());
        if query.after.is_none() {
            return Ok(unfit);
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
