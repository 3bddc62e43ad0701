//! Runs a query on a view, and renders a page of rows or aggregates.

use super::cursor::{cursor, of_documents, of_groups, read_cursor};
use super::parameters::Parameters;
use super::row_filter::RowFilter;
use super::wait::{Wait, find_view};
use crate::http::protocol::{Code, HttpResult, Problem, body, request, uncached};
use crate::http::state::{App, Shared};
use crate::http::transport::Outgoing;
use hyper::http::request::Parts;
use quokka_core::LogIdentity;
use quokka_core::json::write_string;
use quokka_platform::access::Access;
use quokka_views::query::{Field, Figure, Filter, Group, GroupQuery, Ordering, Plan, Query};
use quokka_views::sink::{Groups, Sink};
use quokka_views::value::Value;
use quokka_views::{LiveView, Reads};
use std::fmt::Write;
use std::sync::Arc;

/// `GET /v1/views/{view}`.
pub async fn query(shared: &Shared, access: &Access, name: &str, parts: &Parts) -> HttpResult {
    let (app, text) = (&shared.app, parts.uri.query());
    let page = Page::new(view_for_query(app, access, name, text).await?, access, text)?;
    // Wait for the connection's turn first, so that a client that is not reading holds no query
    // slot.
    let turn = Outgoing::page_turn(parts, &shared.stop).await?;
    Ok(turn.with(uncached(body::response(page.read(app).await?))))
}

/// Runs a view query without a server. Returns the response body or the error detail.
pub async fn page_of(
    view: Arc<LiveView>,
    log: &LogIdentity,
    query: &str,
) -> Result<String, String> {
    let answer = async {
        let page = Page::new(view, &Access::open(), Some(query))?;
        let limit = request::limit(page.parameters.limit.as_deref())?;
        page.find(log, limit).await
    };
    answer.await.map_err(|problem| problem.detail().to_owned())
}

/// Finds the view, and waits until queries see the events up to `min`.
pub(super) async fn view_for_query(
    app: &App,
    access: &Access,
    name: &str,
    query: Option<&str>,
) -> Result<Arc<LiveView>, Problem> {
    let view = find_view(app, access, name).await?;
    let Parameters { token, wait, limit, .. } = Parameters::read(&view.definition, query)?;
    request::limit(limit.as_deref())?;
    let is_waited_for = token.is_some();
    let view = Wait::new(token, wait.as_deref())?.finish(app, access, view).await?;
    if is_waited_for {
        view.sink.refresh().await.map_err(Problem::sink)?;
    }
    Ok(view)
}

/// A caller's query on one generation of a view.
pub(super) struct Page {
    view: Arc<LiveView>,
    /// The view's sink, restricted to what the caller may see.
    sink: Arc<dyn Sink>,
    pub parameters: Parameters,
    /// `None` for an aggregate query.
    plan: Option<Plan>,
}

impl Page {
    pub fn new(view: Arc<LiveView>, access: &Access, query: Option<&str>) -> Result<Page, Problem> {
        let name = view.name.as_str();
        let mut parameters =
            Parameters { token: None, wait: None, ..Parameters::read(&view.definition, query)? };
        let own = RowFilter::of(access, name, &view.definition)?;
        if !view.sink.answers_queries() {
            let detail = format!(
                "the rows of this view are in sink {:?}, which only supports reads by key: \
                 /v1/views/{name}/KEY",
                view.definition.sink
            );
            return Err(Problem::new(Code::InvalidQuery, detail).with_text("view", name));
        }
        let sink = match own {
            Some(own) => own.restrict(&mut parameters.filter.tests, &view.sink)?,
            None => view.sink.clone(),
        };
        let plan = if parameters.is_grouped() {
            None
        } else {
            Some(plan(&view, &parameters.filter, &parameters.order)?)
        };
        Ok(Page { view, sink, parameters, plan })
    }

    pub fn reads(&self) -> Reads {
        if self.plan.as_ref().is_some_and(|plan| plan.index.is_some()) {
            Reads::Page
        } else {
            Reads::Many
        }
    }

    /// Runs the query and returns the response as JSON.
    pub async fn read(self, app: &App) -> Result<String, Problem> {
        let busy = || {
            let detail = "too many view queries are waiting; retry later";
            Problem::overloaded(detail)
        };
        let limit = request::limit(self.parameters.limit.as_deref())?;
        let _place = app.views.query_place(self.reads()).await.ok_or_else(busy)?;
        self.find(&app.identity, limit).await
    }

    async fn find(self, log: &LogIdentity, limit: usize) -> Result<String, Problem> {
        match self.plan {
            Some(plan) => {
                documents(log, &self.view, &*self.sink, self.parameters, plan, limit).await
            }
            None => groups(log, &self.view, &*self.sink, self.parameters, limit).await,
        }
    }
}

fn plan(view: &LiveView, filter: &Filter, order: &[Ordering]) -> Result<Plan, Problem> {
    quokka_views::query::plan(&view.definition, filter, order).map_err(|reason| {
        Problem::new(Code::InvalidQuery, reason).with_text("view", view.name.as_str())
    })
}

async fn documents(
    log: &LogIdentity,
    view: &LiveView,
    sink: &dyn Sink,
    parameters: Parameters,
    plan: Plan,
    limit: usize,
) -> Result<String, Problem> {
    let signature = of_documents(&plan.order);
    let after = read_cursor(log, &signature, parameters.cursor.as_deref())?;
    let query = Query { filter: parameters.filter, plan, after, limit };
    let found = sink.find(&query).await.map_err(Problem::sink)?;
    let mut out = String::from("{\"documents\":[");
    for (number, document) in found.documents.iter().enumerate() {
        out.push_str(if number > 0 { ",{\"key\":" } else { "{\"key\":" });
        write_string(&mut out, &document.key);
        if !document.values.is_empty() {
            out.push(',');
        }
        write_columns(&mut out, view.definition.columns.keys().zip(&document.values));
        out.push('}');
    }
    let next = found.documents.last().filter(|_| found.has_more).map(|last| {
        let value = |ordering: &Ordering| match ordering.field {
            Field::Key => Value::Text(last.key.clone()),
            Field::Column(column) => last.values[column].clone(),
        };
        cursor(log, signature, query.plan.order.iter().map(value).collect())
    });
    Ok(finish_page(out, next))
}

async fn groups(
    log: &LogIdentity,
    view: &LiveView,
    sink: &dyn Sink,
    parameters: Parameters,
    limit: usize,
) -> Result<String, Problem> {
    let by: Vec<Ordering> = parameters
        .by
        .iter()
        .map(|column| Ordering { field: Field::Column(*column), is_descending: false })
        .collect();
    let mut query = GroupQuery {
        index: plan(view, &parameters.filter, &by)?.index,
        filter: parameters.filter,
        by: parameters.by,
        figures: parameters.figures,
        order: parameters.group_order,
        after: None,
        limit,
    };
    let signature = of_groups(&query);
    query.after = read_cursor(log, &signature, parameters.cursor.as_deref())?;
    let Groups { groups, has_more } = sink.group(&query).await.map_err(Problem::sink)?;
    let names: Vec<&String> = view.definition.columns.keys().collect();
    let shown: Vec<String> = groups
        .iter()
        .map(|group| group_json(&query, &names, group, parameters.shows_count))
        .collect();
    let next = groups
        .last()
        .filter(|_| has_more)
        .map(|last| cursor(log, signature, last.place(&query.order)));
    Ok(finish_page(format!("{{\"groups\":[{}", shown.join(",")), next))
}

/// Renders a group: its grouping columns and the requested aggregates.
fn group_json(query: &GroupQuery, names: &[&String], group: &Group, shows_count: bool) -> String {
    let mut fields = Vec::new();
    if !query.by.is_empty() {
        let mut common = String::new();
        write_columns(&mut common, query.by.iter().map(|column| names[*column]).zip(&group.by));
        fields.push(common);
    }
    if shows_count {
        fields.push(format!("\"count\":{}", group.count));
    }
    for (figure, name) in [
        (Figure::Sum, "sum"),
        (Figure::Average, "avg"),
        (Figure::Smallest, "min"),
        (Figure::Largest, "max"),
    ] {
        let figures = query.figures.iter().zip(&group.figures);
        let mut of_columns = figures
            .filter(|((asked, _), _)| *asked == figure)
            .map(|((_, column), value)| (names[*column], value))
            .peekable();
        if of_columns.peek().is_some() {
            let mut field_json = format!("\"{name}\":{{");
            write_columns(&mut field_json, of_columns);
            field_json.push('}');
            fields.push(field_json);
        }
    }
    format!("{{{}}}", fields.join(","))
}

/// Closes the list and the object of a page.
fn finish_page(mut out: String, next: Option<String>) -> String {
    out.push_str("],\"next\":");
    match next {
        Some(next) => write_string(&mut out, &next),
        None => out.push_str("null"),
    }
    out.push('}');
    out
}

/// Appends `"column":value` for each column.
pub(super) fn write_columns<'a>(
    out: &mut String,
    columns: impl Iterator<Item = (&'a String, &'a Value)>,
) {
    for (number, (name, value)) in columns.enumerate() {
        let comma = if number > 0 { "," } else { "" };
        let _ = write!(out, "{comma}\"{name}\":");
        value.write(out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quokka_views::query::GroupOrdering;

    #[test]
    fn a_group_shows_what_was_asked_for_and_nothing_else() {
        let (limit, owner) = ("limit".to_owned(), "owner".to_owned());
        let check = |by: &[usize], figures: &[(Figure, usize)], shows_count, expected| {
            let query = GroupQuery {
                filter: Filter::default(),
                index: None,
                by: by.to_vec(),
                figures: figures.to_vec(),
                order: GroupOrdering::by_columns(by.len()),
                after: None,
                limit: 1,
            };
            let group = Group {
                by: vec![Value::Text("b\"ob".into()); by.len()],
                count: 2,
                figures: (1..=figures.len()).map(|value| Value::Integer(value as i64)).collect(),
            };
            assert_eq!(group_json(&query, &[&limit, &owner], &group, shows_count), expected);
        };
        check(&[], &[], true, r#"{"count":2}"#);
        check(&[1], &[], false, r#"{"owner":"b\"ob"}"#);
        check(
            &[1],
            &[(Figure::Largest, 0), (Figure::Sum, 0), (Figure::Largest, 1)],
            true,
            r#"{"owner":"b\"ob","count":2,"sum":{"limit":2},"max":{"limit":1,"owner":3}}"#,
        );
    }
}
