//! Prepares a caller's query on a view or a queryable type, and runs it for one page.

use super::cursor::{Signature, cursor, of_documents, of_groups, read_cursor};
use super::query_syntax;
use super::query_syntax::Parameters;
use super::render;
use super::row_filter::RowFilter;
use super::wait::{Wait, find_view, naming};
use crate::http::protocol::{Code, Problem, request};
use crate::http::state::App;
use quokka_core::{EntityType, Json, LogIdentity};
use quokka_platform::access::{Access, Right};
use quokka_views::LiveView;
use quokka_views::collection::documents;
use quokka_views::definition::value::Value;
use quokka_views::offload::offload;
use quokka_views::query::fields::Fields;
use quokka_views::query::index_or_scan::Select;
use quokka_views::query::scan::{self, Budget, ScanPage};
use quokka_views::rows::merge::Document;
use quokka_views::sink::query::Group;
use std::sync::Arc;

/// Runs a query without a server. `schema` is the state schema, if the view is that of a type.
/// Returns the response body or the error detail.
pub async fn page_of(
    view: Arc<LiveView>,
    schema: Option<Json>,
    log: &LogIdentity,
    query: &str,
) -> Result<String, String> {
    let render = async {
        let parameters = Parameters::read(fields_of(&view, |_| schema), Some(query))?;
        let budget = Budget { rows_max: scan::ROWS_DEFAULT_MAX, partitions: None };
        let page = Page::new(view, &Access::open(), parameters)?;
        Ok::<_, Problem>(page.render(log, page.first(log, &budget).await?).await)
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

pub(super) fn how_to_query(name: &str) -> String {
    format!(
        "to query {name}, add `export const query = {{}};` to its module (in Rust, Entity::query)"
    )
}

/// Parses a query on this generation of a view.
pub(super) async fn parse(
    app: &App,
    view: &LiveView,
    query: Option<&str>,
) -> Result<Parameters, Problem> {
    let schema_of = |name: &str| {
        app.partitions.handlers().get(name).and_then(|it| it.description().schemas.state.clone())
    };
    offload(query_syntax::weight(query), || Parameters::read(fields_of(view, schema_of), query))
        .await
}

/// Finds the view, parses the query, and waits until it would see the events up to `min`.
pub(super) async fn prepare(
    app: &App,
    access: &Access,
    name: &str,
    query: Option<&str>,
) -> Result<(Arc<LiveView>, Parameters), Problem> {
    let before = find_view(app, access, name).await?;
    let mut parameters = parse(app, &before, query).await?;
    let wait = Wait::new(parameters.token.take(), parameters.wait.as_deref())?;
    let has_token = wait.token.is_some();
    let view = wait.finish(app, access, before.clone()).await?;
    if has_token {
        view.sink.refresh().await.map_err(Problem::sink)?;
    }
    if view.definition != before.definition {
        parameters = parse(app, &view, query).await?;
    }
    Ok((view, parameters))
}

/// A caller's query on one generation of a view.
pub(super) struct Page {
    pub view: Arc<LiveView>,
    pub select: Select,
    pub shows_count: bool,
    pub limit: Option<usize>,
    cursor: Option<String>,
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
        let Parameters { fields, mut selection, shows_count, limit, cursor, .. } = parameters;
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
        let sink = match own {
            Some(own) => own.restrict(&mut selection.visible, &view.sink)?,
            None => view.sink.clone(),
        };
        let select = Select::new(fields, sink, selection).map_err(invalid)?;
        Ok(Page { view, select, shows_count, limit, cursor })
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

    /// Runs the query. On a server, the caller must hold a query slot or the turn of live queries.
    pub(super) async fn find(
        &self,
        after: Option<Vec<Value>>,
        limit: usize,
        budget: &Budget,
    ) -> Result<Results, Problem> {
        let found = match self.select.grouping() {
            Some(_) => self.select.groups(after, limit, budget).await.map(Results::Groups),
            None => self.select.rows(after, limit, budget).await.map(Results::Rows),
        };
        found.map_err(Problem::sink)
    }

    /// Runs the query and returns the response as JSON.
    pub(super) async fn read(&self, app: &App) -> Result<String, Problem> {
        let _slot = app.views.query_slot(self.select.reads()).await.ok_or_else(too_many_queries)?;
        let results = self.first(&app.identity, &app.views.budget()).await?;
        Ok(self.render(&app.identity, results).await)
    }

    /// Like [`Page::find`], for the page that the parameters select.
    pub(super) async fn first(
        &self,
        log: &LogIdentity,
        budget: &Budget,
    ) -> Result<Results, Problem> {
        let limit = self.limit.map_or_else(|| request::limit(None), Ok)?;
        self.find(self.start(log)?, limit, budget).await
    }

    /// Returns the response as JSON.
    pub(super) async fn render(&self, log: &LogIdentity, mut results: Results) -> String {
        offload(results.weight(), || {
            let next = results.take_next().map(|position| cursor(log, self.signature(), position));
            match results {
                Results::Rows(found) => render::rows(&self.view, found, next),
                Results::Groups(found) => {
                    render::groups(&self.select, self.shows_count, found, next)
                }
            }
        })
        .await
    }
}
