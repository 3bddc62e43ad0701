//! Streams the whole result of a query as CSV (RFC 4180). All its pages are read from one snapshot,
//! as fast as the database allows.
//!
//! An error after the first page truncates the response, so the client can tell that it is
//! incomplete.

mod spool;

use super::page::{Outcome, Page, Results, too_many_queries};
use super::render;
use crate::context::Context;
use crate::protocol::{EventStream, Gone, HttpResult, Problem, body, uncached, with_headers};
use crate::state::Shared;
use bytes::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use quokka_core::csv::{self, METADATA, OTHER};
use quokka_core::json_text;
use quokka_platform::access::Access;
use quokka_views::QuerySlot;
use quokka_views::collection::documents;
use quokka_views::collection::paths::key_at;
use quokka_views::definition::KEY;
use quokka_views::definition::decimal::Decimal;
use quokka_views::definition::value::{Kind, Value};
use quokka_views::offload::offload;
use quokka_views::query::compile::query_syntax::FUNCTIONS;
use quokka_views::query::fields::Fields;
use quokka_views::query::warning::Warning;
use quokka_views::rows::merge::Document;
use quokka_views::sink::database::{Snapshot, Statements};
use quokka_views::sink::query::{Field, GroupQuery};
use spool::{Spool, TooSlow, Writer};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

const MEDIA_TYPE: &str = "text/csv; charset=utf-8";
/// The header with the warnings of the first page, and its maximum size.
const WARNINGS: &str = "quokka-warnings";
const WARNINGS_BYTES_MAX: usize = 3000;
/// How many rows are read at once. A scan that sorts reads all candidates again for each page.
const PAGE: usize = 5000;
/// How long a download waits for others to finish reading.
const TURN_WAIT_MAX: Duration = Duration::from_secs(30);
/// The most fields of documents that get their own column, and the longest path of one in bytes.
const FIELDS_MAX: usize = 200;
const PATH_MAX: usize = 200;

/// A query with `Accept: text/csv`.
pub(super) async fn export(context: Context<'_>, page: Page) -> HttpResult {
    let Context { app, shared, access, .. } = context;
    if !page.facets.is_empty() {
        return Err(Problem::invalid_query("facets", "CSV has no facets: group with by instead"));
    }
    if page.total.is_some() {
        return Err(Problem::invalid_query("total", "CSV has no total: use count instead"));
    }
    let turn = context.page_turn().await?;
    let reading = timeout(TURN_WAIT_MAX, shared.download_turns.clone().acquire_owned()).await;
    let Ok(Ok(reading)) = reading else { return Err(too_many_downloads()) };
    let left = page.limit.unwrap_or(usize::MAX);
    let mut export = Export { after: page.start(&app.identity)?, page, left, columns: None };
    // Later pages take no slot, because those who hold the slots may be waiting for a snapshot.
    let slot = app.views.query_slot(export.page.reads()).await.ok_or_else(too_many_queries)?;
    let read = || export.read(shared, Some(&slot));
    let (first, snapshot) = Snapshot::begin(Statements::Several, read).await?;
    let warnings = warnings_header(&first.warnings);
    let text = export.advance(first).await;
    drop(slot);
    let mut response = if export.after.is_none() {
        turn.with(uncached(body::response(text)))
    } else {
        let sending = shared.downloads.clone().try_acquire_owned();
        let sending = sending.map_err(|_| too_many_downloads())?;
        let download = Download { export, snapshot, text, _turn: reading };
        let (shared, access) = (shared.clone(), access.clone());
        EventStream::respond(shared.stop.clone(), app.options.idle_timeout, |client| async move {
            let _sending = sending;
            if download.send(&shared, &access, &client).await.is_ok() {
                client.end().await;
            }
        })
    };
    response.headers_mut().extend(warnings.map(|value| (HeaderName::from_static(WARNINGS), value)));
    Ok(with_headers(response, [(CONTENT_TYPE, MEDIA_TYPE)]))
}

fn too_many_downloads() -> Problem {
    Problem::overloaded("too many CSV downloads are running; retry later")
}

/// A result of several pages, while they are being read.
struct Download {
    export: Export,
    snapshot: Snapshot,
    /// The lines of the page that was read last.
    text: String,
    _turn: OwnedSemaphorePermit,
}

impl Download {
    async fn send(
        self,
        shared: &Shared,
        access: &Access,
        client: &EventStream,
    ) -> Result<(), Gone> {
        let spool = Spool::default();
        let read = async {
            self.read_all(shared, spool.writer(shared.download_budget.clone())).await?;
            spool.until_empty().await;
            Ok::<_, Gone>(())
        };
        tokio::select! {
            biased;
            () = access.ended() => Err(Gone),
            () = shared.stop.cancelled() => Err(Gone),
            gone = spool.send_all(|chunk: Bytes| client.send(chunk)) => Err(gone),
            outcome = read => outcome,
        }
    }

    /// Ends the snapshot before it waits for the client to take the last page.
    async fn read_all(self, shared: &Shared, mut spool: Writer<'_>) -> Result<(), Gone> {
        let Download { mut export, snapshot, mut text, _turn: turn } = self;
        let abort = |reason: &str| {
            tracing::warn!(reason, "a CSV download failed");
            Gone
        };
        let too_slow = |_: TooSlow| abort("its client reads too slowly (limits.csv_spill_max)");
        while export.after.is_some() {
            spool.push(text.into()).await.map_err(too_slow)?;
            let page = snapshot.read(|| export.read(shared, None)).await;
            let page = page.map_err(|problem| abort(problem.detail()))?;
            text = export.advance(page).await;
        }
        drop(snapshot);
        drop(turn);
        spool.push(text.into()).await.map_err(too_slow)
    }
}

/// The first warnings as a JSON array in ASCII, as many as proxies accept.
fn warnings_header(warnings: &[Warning]) -> Option<HeaderValue> {
    let escape = |unit| match u8::try_from(unit) {
        Ok(byte @ ..0x7f) => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    let json = |count| serde_json::to_string(&warnings[..count]).ok();
    let ascii = |json: String| String::from_iter(json.encode_utf16().map(escape));
    let mut texts = (1..=warnings.len()).rev().filter_map(json).map(ascii);
    texts.find(|text| text.len() <= WARNINGS_BYTES_MAX)?.try_into().ok()
}

struct Export {
    page: Page,
    /// Where the next page starts. After a page, `None` means that it was the last.
    after: Option<Vec<Value>>,
    /// How many more rows `limit` allows.
    left: usize,
    /// `None` until the header is written.
    columns: Option<StateColumns>,
}

/// The columns for the states of documents.
#[derive(Default)]
struct StateColumns {
    /// Sorted.
    paths: Vec<String>,
    /// For each path, what declares it a decimal, if anything does.
    decimals: Vec<Option<DecimalBy>>,
    has_other: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DecimalBy {
    /// The state schema, by which `quokka send` reads the number back as a string.
    Schema,
    Column,
}

impl DecimalBy {
    fn of(fields: &Fields, path: &str) -> Option<DecimalBy> {
        if fields.kind_in_schema(path) == Some(Kind::Decimal) {
            return Some(DecimalBy::Schema);
        }
        let name = format!("{}{path}", csv::IN_STATE);
        let (_, kind) = fields.definition.column(documents::canonical(&name))?;
        (kind == Kind::Decimal).then_some(DecimalBy::Column)
    }

    /// The plain number for a string that is a decimal, and whether it is read back as that string.
    fn cell(self, json: &str) -> Option<(Value, bool)> {
        let text: String = serde_json::from_str(json).ok()?;
        let decimal = Decimal::parse(&text)?;
        if text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'-' | b'.')) {
            return Some((Value::Json(text), self == DecimalBy::Schema));
        }
        Some((Value::Json(decimal.to_string()), false))
    }
}

impl Export {
    /// Reads the next page.
    async fn read(&self, shared: &Shared, slot: Option<&QuerySlot>) -> Result<Outcome, Problem> {
        let budget = shared.app.views.budget(slot);
        self.page.complete(self.after.clone(), self.left.min(PAGE), budget).await
    }

    /// Moves past a page, and returns its lines.
    async fn advance(&mut self, outcome: Outcome) -> String {
        let mut results = outcome.results;
        self.left -= results.len();
        self.after = results.take_next().filter(|_| self.left > 0);
        // Each row has a cell in each column, even if it has no such field.
        let bytes = results.weight() + results.len() * FIELDS_MAX;
        offload(bytes, || self.lines(&results)).await
    }

    fn lines(&mut self, results: &Results) -> String {
        let mut out = String::new();
        // The columns of documents are taken from the first page that has any.
        if self.columns.is_none() && (results.len() > 0 || self.after.is_none()) {
            self.columns = Some(self.write_header(&mut out, results));
        }
        match (results, self.page.select.grouping(), &self.columns) {
            (Results::Groups(found), Some(query), _) => {
                let figures = aggregates(query);
                for group in &found.items {
                    let count = self.page.shows_count.then(|| Value::Json(group.count.to_string()));
                    let figures = figures.iter().map(|(_, at)| &group.figures[*at]);
                    write_line(&mut out, group.by.iter().chain(&count).chain(figures));
                }
            }
            (Results::Rows(found), _, Some(columns)) if self.page.select.fields().is_type() => {
                let metadata = documents::metadata(&self.page.view.definition);
                for row in &found.items {
                    let ([version, committed_at, state, _], id) = (metadata(row), key_of(row));
                    let cells = columns.cells(json_of(state));
                    write_line(&mut out, [&id, version, committed_at].into_iter().chain(&cells));
                }
            }
            (Results::Rows(found), ..) => {
                for row in &found.items {
                    let columns = self.page.view.definition.columns.keys().zip(&row.values);
                    let values = columns.filter(|(name, _)| self.page.shows(name)).map(|it| it.1);
                    write_line(&mut out, [&key_of(row)].into_iter().chain(values));
                }
            }
            (Results::Groups(_), None, _) => {}
        }
        out
    }

    fn write_header(&self, out: &mut String, first: &Results) -> StateColumns {
        let Page { select, view, shows_count, .. } = &self.page;
        let mut columns = StateColumns::default();
        let names: Vec<String> = match (first, select.grouping()) {
            (_, Some(query)) => {
                let figures = aggregates(query).into_iter().map(|(function, at)| {
                    format!(
                        "{function}.{}",
                        select.fields().name(Field::Column(query.figures[at].1))
                    )
                });
                let by = query.by.iter().map(|column| render::common_name(select, *column));
                by.chain(shows_count.then(|| "count".into())).chain(figures).collect()
            }
            (Results::Rows(found), _) if select.fields().is_type() => {
                let metadata = documents::metadata(&view.definition);
                let states = found.items.iter().map(|row| json_of(metadata(row)[2]));
                columns = StateColumns::of(
                    select.fields(),
                    &states.collect::<Vec<_>>(),
                    self.after.is_some(),
                );
                METADATA.map(String::from).into_iter().chain(columns.names()).collect()
            }
            _ => {
                let columns = view.definition.columns.keys().filter(|name| self.page.shows(name));
                [KEY.into()].into_iter().chain(columns.cloned()).collect()
            }
        };
        write_line(out, names.into_iter().map(Value::Text).collect::<Vec<_>>().iter());
        columns
    }
}

fn json_of(state: &Value) -> &str {
    if let Value::Json(state) = state { state } else { "{}" }
}

fn key_of(row: &Document) -> Value {
    Value::Text(row.key.clone())
}

/// The function name and position of each aggregate, in the order of a JSON response.
fn aggregates(query: &GroupQuery) -> Vec<(&'static str, usize)> {
    let of_function = |(function, name)| {
        (0..query.figures.len())
            .filter(move |at| query.figures[*at].0 == function)
            .map(move |at| (name, at))
    };
    FUNCTIONS.into_iter().flat_map(of_function).collect()
}

/// Visits the fields of a state in one pass.
struct Walk<'j, F> {
    json: &'j str,
    /// Gets the path and value of each field that has no fields itself, and whether a key in
    /// that path has a dot. Returns whether it takes the field.
    take: F,
    /// The path of the current field.
    path: String,
    /// An object of the fields that were not taken, or empty if there are none.
    rest: String,
}

/// Offers each field of a state to `take`, and returns what remains of the state.
fn take_fields(json: &str, take: impl FnMut(&str, &str, bool) -> bool) -> Option<String> {
    // The state of a Rust type need not be an object.
    if !json.starts_with('{') {
        return Some(json.to_owned());
    }
    let mut walk = Walk { json, take, path: String::new(), rest: String::new() };
    walk.object(0, false)?;
    Some(walk.rest).filter(|rest| !rest.is_empty())
}

impl<F: FnMut(&str, &str, bool) -> bool> Walk<'_, F> {
    /// Visits the object that starts at `at`, and returns its end, or `None` if it has no fields.
    fn object(&mut self, mut at: usize, has_dot: bool) -> Option<usize> {
        let (json, prefix_length, rest_start) = (self.json, self.path.len(), self.rest.len());
        while *json.as_bytes().get(at)? != b'}' {
            let (key, start) = key_at(json, at + 1)?;
            self.path.truncate(prefix_length);
            self.path.push_str(&key);
            let has_dot = has_dot || key.contains('.');
            let field_start = self.rest.len();
            self.rest.push(if field_start == rest_start { '{' } else { ',' });
            self.rest.push_str(&json[at + 1..start]);
            let (value_start, is_short) = (self.rest.len(), self.path.len() <= PATH_MAX);
            if is_short && json[start..].starts_with("{\"") {
                self.path.push('.');
                at = self.object(start, has_dot)?;
            } else {
                at = json_text::value_end(json, start)?;
                if !(is_short && (self.take)(&self.path, &json[start..at], has_dot)) {
                    self.rest.push_str(&json[start..at]);
                }
            }
            if self.rest.len() == value_start {
                self.rest.truncate(field_start);
            }
        }
        if self.rest.len() > rest_start {
            self.rest.push('}');
        }
        Some(at + 1)
    }
}

impl StateColumns {
    /// A column for each field of these states, and one for the rest if there may be any.
    fn of(fields: &Fields, states: &[&str], has_more: bool) -> StateColumns {
        let mut paths: BTreeSet<String> = BTreeSet::new();
        for state in states {
            take_fields(state, |path, _, _| {
                if csv::can_have_column(path) && paths.len() < FIELDS_MAX && !paths.contains(path) {
                    paths.insert(path.to_owned());
                }
                true
            });
        }
        let decimals = paths.iter().map(|path| DecimalBy::of(fields, path)).collect();
        let mut columns =
            StateColumns { paths: paths.into_iter().collect(), decimals, has_other: true };
        let has_other = |state: &&str| columns.cells(state).last() != Some(&Value::Null);
        columns.has_other = has_more || states.iter().any(has_other);
        columns
    }

    fn names(&self) -> impl Iterator<Item = String> {
        let names = self.paths.iter().map(|path| csv::column_of(path));
        names.chain(self.has_other.then(|| OTHER.into()))
    }

    /// A field whose cell would be read back as something else is also in the last cell.
    fn cells(&self, state: &str) -> Vec<Value> {
        let (mut cells, mut is_shared) = (vec![None; self.paths.len()], false);
        let rest = take_fields(state, |path, json, has_dot| {
            let Ok(at) = self.paths.binary_search_by(|known| known.as_str().cmp(path)) else {
                return false;
            };
            // A key with a dot can have the same path as a nested field.
            is_shared |= cells[at].is_some();
            if let Some((number, is_exact)) = self.decimals[at].and_then(|it| it.cell(json)) {
                cells[at].get_or_insert(number);
                return is_exact && !has_dot;
            }
            let value = || match json.starts_with(['"', 'n']) {
                true => documents::untyped(json),
                false => Value::Json(json.to_owned()),
            };
            match cells[at].get_or_insert_with(value) {
                Value::Null => false,
                Value::Text(text) if csv::structure(text).is_some() => false,
                _ => !has_dot,
            }
        });
        let other = if is_shared { Some(state.to_owned()) } else { rest };
        cells.extend(self.has_other.then(|| other.map(Value::Json)));
        cells.into_iter().map(|cell| cell.unwrap_or(Value::Null)).collect()
    }
}

/// Strings are always quoted, so that they differ from numbers, booleans and null.
fn write_line<'v>(out: &mut String, cells: impl Iterator<Item = &'v Value>) {
    let start = out.len();
    let quote =
        |out: &mut String, text: String| out.extend(["\"", &text.replace('"', "\"\""), "\""]);
    for (number, cell) in cells.enumerate() {
        out.push_str(if number > 0 { "," } else { "" });
        match cell {
            Value::Null => {}
            Value::Json(json) if !json.starts_with(['"', '[', '{']) => out.push_str(json),
            Value::Json(json) => quote(out, csv::guard_json(json)),
            Value::Text(text) => quote(out, csv::guard(text)),
            _ => out.push_str(&cell.text().unwrap_or_default()),
        }
    }
    // Readers skip a blank line.
    out.push_str(if out.len() == start { "\"\"\r\n" } else { "\r\n" });
}
