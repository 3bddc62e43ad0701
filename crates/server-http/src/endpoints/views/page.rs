//! Prepares a caller's query on a view or a queryable type, and runs it for one page.

use super::cursor::{Signature, cursor, of_documents, of_groups, read_cursor};
use super::render;
use super::row_filter::RowFilter;
use super::wait::{RETRY_AFTER, Wait, find_view_within, naming, unknown_view};
use crate::protocol::{Code, Problem, request};
use crate::state::App;
use quokka_core::{EntityType, Json, LogIdentity};
use quokka_platform::access::{Access, Right};
use quokka_views::collection::documents;
use quokka_views::collection::paths::Paths;
use quokka_views::definition::value::Value;
use quokka_views::offload::offload;
use quokka_views::query::compile::find_body::{self, Target};
use quokka_views::query::compile::min_syntax;
use quokka_views::query::compile::query_syntax::{self, Facet, Parameters};
use quokka_views::query::fields::Fields;
use quokka_views::query::scan::{self, Budget, ScanPage};
use quokka_views::query::select::{Select, Selection, Start};
use quokka_views::query::warning::Warning;
use quokka_views::rows::merge::Document;
use quokka_views::sink::SinkError;
use quokka_views::sink::database::{Statements, in_snapshot};
use quokka_views::sink::query::{Group, GroupField, GroupOrdering, GroupQuery};
use quokka_views::{LiveView, QuerySlot, Reads};
use std::sync::Arc;
use tokio::time::Instant;

/// The most values of a facet.
const FACET_VALUES_MAX: usize = 100;
/// Skipping up to this many results costs about as much as reading a page.
const SHORT_OFFSET_MAX: usize = 1000;

/// A query as the caller has sent it.
#[derive(Clone)]
pub(super) enum QueryText {
    /// The query string of a `GET`.
    Url(Option<String>),
    /// The body of `POST /v1/find`.
    Body(Json),
}

impl QueryText {
    pub(super) fn of_url(query: Option<&str>) -> QueryText {
        QueryText::Url(query.map(str::to_owned))
    }

    pub(super) fn as_str(&self) -> Option<&str> {
        match self {
            QueryText::Url(query) => query.as_deref(),
            QueryText::Body(body) => Some(body.as_str()),
        }
    }

    fn compile(&self, fields: Fields) -> Result<Parameters, Problem> {
        Ok(match self {
            QueryText::Url(query) => Parameters::read(fields, request::pairs(query.as_deref())?)?,
            QueryText::Body(body) => find_body::read(fields, body)?,
        })
    }
}

/// Runs a query without a server. `schema` is the state schema, if the view is that of a type.
/// `filter` is a `where` that applies too. Returns the response body or the error detail.
pub async fn page_of(
    view: Arc<LiveView>,
    schema: Option<Json>,
    log: &LogIdentity,
    query: &str,
    filter: Option<&Json>,
) -> Result<String, String> {
    let render = async {
        let mut parameters = Parameters::new(fields_of(&view, |_| schema));
        if let Some(filter) = filter {
            parameters.add_filter(filter.as_str())?;
        }
        let parameters = parameters.with(request::pairs(Some(query))?)?;
        let budget = || Budget::new(scan::ScanLimits::default(), None, None);
        let page = Page::new(view, &Access::open(), parameters)?;
        Ok::<_, Problem>(page.render(log, page.first_with(log, budget).await?).await)
    };
    render.await.map_err(|problem| problem.detail().to_owned())
}

fn fields_of(view: &LiveView, schema_of: impl FnOnce(&str) -> Option<Json>) -> Fields {
    match documents::type_of(view.name.as_str()) {
        Some(entity_type) => Fields::of_type(view.definition.clone(), schema_of(entity_type)),
        None => Fields::of_view(view.definition.clone()),
    }
}

/// The view of a type that the caller may read.
pub(super) fn queryable(app: &App, access: &Access, name: &str) -> Result<EntityType, Problem> {
    app.types(access).find(name, Right::Read(name))?;
    let view = Some(documents::view_of(name)).filter(|view| app.views.has_code(view.as_str()));
    view.ok_or_else(|| Problem::new(Code::InvalidQuery, how_to_query(name)))
}

/// The view that the body of `POST /v1/find` reads, if the caller may read it.
pub(super) fn view_in(app: &App, access: &Access, body: &Json) -> Result<String, Problem> {
    match find_body::target(body)? {
        Target::Type(name) if !access.allows(Right::Read(&name)) => Err(Problem::forbidden()),
        Target::Type(name) => Ok(queryable(app, access, &name)?.to_string()),
        Target::View(name) if !access.allows(Right::View(&name)) => Err(Problem::forbidden()),
        Target::View(name) if documents::type_of(&name).is_some() => {
            Err(unknown_view(app, access, &name))
        }
        Target::View(name) => Ok(name),
    }
}

pub(super) fn how_to_query(name: &str) -> String {
    format!(
        "to query {name}, add `export const query = {{}};` to its module (in Rust, Entity::query)"
    )
}

/// Parses a query on this generation of a view.
pub(super) async fn parse(
    app: &App,
    view: &LiveView,
    query: &QueryText,
) -> Result<Parameters, Problem> {
    let schema_of = |name: &str| {
        app.partitions.handlers().get(name).and_then(|it| it.description().schemas.state.clone())
    };
    let read = || query.compile(fields_of(view, schema_of));
    offload(query_syntax::weight(query.as_str()), read).await
}

/// Finds the view, parses the query, and waits until it would see the events up to `min`.
pub(super) async fn prepare(
    app: &App,
    access: &Access,
    name: &str,
    query: &QueryText,
) -> Result<(Arc<LiveView>, Parameters), Problem> {
    let began = Instant::now();
    let time = || match query {
        QueryText::Url(query) => Wait::time_in_url(query.as_deref()),
        QueryText::Body(body) => Wait::time_in_body(body),
    };
    let before = find_view_within(app, access, name, time).await?;
    let mut parameters = parse(app, &before, query).await?;
    let min = (!parameters.min.is_empty()).then(|| parameters.min.join(","));
    let wait = Wait::new(min, parameters.wait.as_deref(), began)?;
    let view = wait.finish(app, access, before.clone()).await?;
    if parameters.min.iter().any(|entry| entry != min_syntax::ANY) {
        view.sink.refresh().await.map_err(Problem::sink)?;
    }
    if view.definition != before.definition {
        parameters = parse(app, &view, query).await?;
    }
    Ok((view, parameters))
}

/// Whether readers no longer get this generation, whose rows may be removed at any time.
pub(super) fn is_replaced(app: &App, view: &LiveView) -> bool {
    app.views.live().get(&view.name).is_none_or(|live| live.generation > view.generation)
}

impl From<SinkError> for Problem {
    fn from(error: SinkError) -> Problem {
        Problem::sink(error)
    }
}

/// A caller's query on one generation of a view.
pub(super) struct Page {
    pub(crate) view: Arc<LiveView>,
    pub(crate) select: Select,
    pub(crate) shows_count: bool,
    pub(crate) limit: Option<usize>,
    cursor: Option<String>,
    /// How many results the first page skips.
    offset: usize,
    /// Counts all matches.
    pub(crate) total: Option<Select>,
    /// The fields to return, or `None` for all.
    projection: Option<Vec<String>>,
    pub(crate) facets: Vec<(String, Select)>,
    /// Those that follow from the query alone.
    warnings: Vec<Warning>,
}

/// All that a response has.
pub(super) struct Outcome {
    pub(crate) results: Results,
    /// The values of each facet.
    facets: Vec<Vec<Group>>,
    total: Option<u64>,
    pub(crate) warnings: Vec<Warning>,
}

impl Outcome {
    /// The approximate size of its values in bytes.
    pub(super) fn weight(&self) -> usize {
        self.results.weight()
            + self.facets.iter().flatten().map(scan::weight_of_group).sum::<usize>()
    }
}

/// The result of a query.
pub(super) enum Results {
    Rows(ScanPage<Document>),
    Groups(ScanPage<Group>),
}

impl Results {
    pub(super) fn len(&self) -> usize {
        match self {
            Results::Rows(found) => found.items.len(),
            Results::Groups(found) => found.items.len(),
        }
    }

    /// The approximate size of its values in bytes.
    pub(super) fn weight(&self) -> usize {
        match self {
            Results::Rows(found) => found.weight(),
            Results::Groups(found) => found.weight(),
        }
    }

    fn take_warnings(&mut self) -> Vec<Warning> {
        match self {
            Results::Rows(found) => std::mem::take(&mut found.warnings),
            Results::Groups(found) => std::mem::take(&mut found.warnings),
        }
    }

    fn is_last(&self) -> bool {
        match self {
            Results::Rows(found) => found.next.is_none(),
            Results::Groups(found) => found.next.is_none(),
        }
    }

    /// Takes the position of the next page.
    pub(super) fn take_next(&mut self) -> Option<Vec<Value>> {
        match self {
            Results::Rows(found) => found.next.take(),
            Results::Groups(found) => found.next.take(),
        }
    }
}

pub(super) fn too_many_queries() -> Problem {
    Problem::overloaded("too many queries are waiting; retry later")
}

impl Page {
    pub(super) fn new(
        view: Arc<LiveView>,
        access: &Access,
        parameters: Parameters,
    ) -> Result<Page, Problem> {
        let Parameters { comparisons, mut selection, shows_count, limit, cursor, .. } = parameters;
        let Parameters { projection, facets, offset, shows_total, .. } = parameters;
        let name = view.name.as_str();
        let invalid = |detail: String| naming(Problem::new(Code::InvalidQuery, detail), name);
        let own = RowFilter::of(access, name, &view.definition)?;
        if !view.sink.answers_queries() {
            return Err(invalid(format!(
                "the rows of this view are in sink {:?}, which only supports reads by key: \
                 /v1/views/{name}/KEY",
                view.definition.sink
            )));
        }
        if selection.words.is_some() && !view.definition.token_format.is_searchable() {
            let detail = "the search index is being migrated to a new format; retry later";
            return Err(
                naming(Problem::new(Code::ViewBehind, detail), name).with_retry_after(RETRY_AFTER)
            );
        }
        let sink = match own {
            Some(own) => own.restrict(&mut selection.visible, &view.sink)?,
            None => view.sink.clone(),
        };
        let count = |fields, groups| {
            let counted =
                Selection { groups: Some(groups), order: Vec::new(), ..selection.clone() };
            Select::new(fields, sink.clone(), counted)
        };
        let facet = |Facet { name, fields, column }| {
            let most = GroupOrdering { field: GroupField::Count, is_descending: true };
            let order = [vec![most], GroupOrdering::by_columns(1)].concat();
            let select =
                count(fields, GroupQuery { by: vec![column], order, ..GroupQuery::default() });
            Ok((name.clone(), select.map_err(|it| invalid(format!("the facet {name}: {it}")))?))
        };
        let facets = facets.into_iter().map(facet).collect::<Result<_, Problem>>()?;
        let total = shows_total.then(|| count(comparisons.fields.clone(), GroupQuery::default()));
        let select = Select::new(comparisons.fields, sink.clone(), selection.clone());
        let (select, total) = (select.map_err(invalid)?, total.transpose().map_err(invalid)?);
        Ok(Page {
            view,
            select,
            shows_count,
            limit,
            // A cursor is already beyond the skipped results.
            offset: if cursor.is_some() { 0 } else { offset },
            cursor,
            total,
            projection,
            facets,
            warnings: comparisons.warnings,
        })
    }

    /// Its query, and those of its total and its facets.
    pub(super) fn selects(&self) -> impl Iterator<Item = &Select> {
        let facets = self.facets.iter().map(|(_, select)| select);
        [&self.select].into_iter().chain(&self.total).chain(facets)
    }

    /// How much it may read.
    pub(super) fn reads(&self) -> Reads {
        let is_short = self.facets.is_empty() && self.offset <= SHORT_OFFSET_MAX;
        let is_page = is_short && self.selects().all(|it| it.reads() == Reads::Page);
        if is_page { Reads::Page } else { Reads::Many }
    }

    /// How many statements it is likely to need.
    fn statements(&self) -> Statements {
        let is_one = self.offset == 0 && self.selects().count() == 1;
        if is_one && self.select.scan_advice().is_none() {
            Statements::One
        } else {
            Statements::Several
        }
    }

    /// Whether the result has this column of a hand-written view.
    pub(super) fn shows(&self, column: &str) -> bool {
        self.projection.as_ref().is_none_or(|names| names.iter().any(|name| name == column))
    }

    fn signature(&self) -> Signature {
        match self.select.grouping() {
            Some(groups) => of_groups(self.select.fields(), groups),
            None => of_documents(self.select.fields(), self.select.order()),
        }
    }

    /// The position that the parameter `cursor` stands for.
    pub(super) fn start(&self, log: &LogIdentity) -> Result<Option<Vec<Value>>, Problem> {
        read_cursor(log, &self.signature(), self.cursor.as_deref())
    }

    /// Runs the query. On a server, the caller must hold a query slot, or the turn of live queries
    /// or of a download.
    async fn find(
        &self,
        after: Option<Vec<Value>>,
        limit: usize,
        budget: &Budget,
    ) -> Result<Results, Problem> {
        let start = match after {
            None if self.offset > 0 => Start::Offset(self.offset),
            after => Start::After(after),
        };
        if self.select.grouping().is_some() {
            let found = self.select.groups(start, limit, budget).await;
            return found.map(Results::Groups).map_err(Problem::sink);
        }
        let mut found = self.select.rows(start, limit, budget).await.map_err(Problem::sink)?;
        let state = self.view.definition.column(documents::STATE);
        let state = state.filter(|_| self.select.fields().is_type());
        if let (Some(names), Some((at, _))) = (&self.projection, state) {
            let paths = Paths::new(names.iter().map(|name| documents::steps(name)));
            let project = |row: &mut Document| {
                if let Value::Json(state) = &mut row.values[at] {
                    *state = paths.project(state)?;
                }
                Ok(())
            };
            let projected =
                offload(found.weight(), || found.items.iter_mut().try_for_each(project));
            projected.await.map_err(|at: usize| find_body::has_position(&names[at]))?;
        }
        Ok(Results::Rows(found))
    }

    /// Counts all matches, if the query has `total`. `known` is their number, if the page shows it.
    async fn count(&self, known: Option<usize>, budget: &Budget) -> Result<Option<u64>, Problem> {
        let Some(select) = &self.total else { return Ok(None) };
        if let Some(count) = known {
            return Ok(Some(count as u64));
        }
        let found = select.groups(Start::After(None), 1, budget).await.map_err(Problem::sink)?;
        Ok(Some(found.items.first().map_or(0, |group| group.count)))
    }

    /// Runs the query and returns the response as JSON.
    pub(super) async fn read(&self, app: &App) -> Result<String, Problem> {
        let slot = app.views.query_slot(self.reads()).await.ok_or_else(too_many_queries)?;
        let outcome = self.first(app, Some(&slot)).await?;
        Ok(self.render(&app.identity, outcome).await)
    }

    /// Reads the page that the parameters select, with its total and its facets, in one snapshot.
    pub(super) async fn first(
        &self,
        app: &App,
        slot: Option<&QuerySlot>,
    ) -> Result<Outcome, Problem> {
        self.first_with(&app.identity, || app.views.budget(slot)).await
    }

    async fn first_with(
        &self,
        log: &LogIdentity,
        budget: impl Fn() -> Budget,
    ) -> Result<Outcome, Problem> {
        let limit = self.limit.map_or_else(|| request::limit(None), Ok)?;
        let after = self.start(log)?;
        in_snapshot(self.statements(), || self.complete(after.clone(), limit, budget())).await
    }

    /// Like [`Page::find`], with the total, the facets and the warnings. Call it in a snapshot.
    pub(super) async fn complete(
        &self,
        after: Option<Vec<Value>>,
        limit: usize,
        budget: Budget,
    ) -> Result<Outcome, Problem> {
        let is_first = after.is_none();
        let mut results = self.find(after, limit, &budget).await?;
        let mut warnings = self.warnings.clone();
        warnings.extend(results.take_warnings());
        // An empty page may be anywhere beyond the end.
        let has_end = is_first && results.is_last() && (results.len() > 0 || self.offset == 0);
        let total = self.count(has_end.then(|| self.offset + results.len()), &budget).await?;
        let (mut facets, mut bytes) = (Vec::new(), 0);
        for (name, select) in &self.facets {
            // One more, for the rows without a value.
            let found = select.groups(Start::After(None), FACET_VALUES_MAX + 1, &budget).await;
            let found = found.map_err(Problem::sink)?;
            bytes += found.weight();
            if bytes > scan::RESULT_BYTES_MAX {
                let most = scan::RESULT_BYTES_MAX >> 20;
                let detail = format!("with {name}, the values of the facets exceed {most} MiB");
                return Err(Problem::invalid_query("facets", detail));
            }
            let values = found.items.into_iter().filter(|group| group.by != [Value::Null]);
            facets.push(values.take(FACET_VALUES_MAX).collect());
            warnings.extend(found.warnings);
        }
        warnings.sort_by(|one, other| (&one.field, one.code).cmp(&(&other.field, other.code)));
        warnings.dedup_by(|one, other| (&one.field, one.code) == (&other.field, other.code));
        Ok(Outcome { results, facets, total, warnings })
    }

    /// Returns the response as JSON.
    pub(super) async fn render(&self, log: &LogIdentity, outcome: Outcome) -> String {
        offload(outcome.weight(), || {
            let Outcome { mut results, facets, total, warnings } = outcome;
            let next = results.take_next().map(|position| cursor(log, self.signature(), position));
            let mut out = match results {
                Results::Rows(found) => render::rows(&self.view, |it| self.shows(it), found, next),
                Results::Groups(found) => {
                    render::groups(&self.select, self.shows_count, found, next)
                }
            };
            let names = self.facets.iter().map(|(name, _)| name.as_str());
            render::add_details(&mut out, total, names.zip(facets).collect(), &warnings);
            out
        })
        .await
    }
}
