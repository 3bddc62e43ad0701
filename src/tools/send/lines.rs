//! Converts the records of a file to commands and bundles, and assigns their ids.

use super::columns::Column;
use super::described::Described;
use super::file::{Record, Records, parse_object};
use super::ids::Ids;
use super::json_ids::{self, as_id};
use super::screen::Screen;
use super::table::{Cell, Header};
use anyhow::{Context, bail, ensure};
use quokka_core::Json;
use serde_json::{Map, Value, json};
use std::collections::HashMap;
use std::path::PathBuf;

/// The two extra columns in a file of refused lines: the command id, which a line keeps when it is
/// corrected, and the error.
pub(super) const KEPT_ID: &str = "quokka_id";
pub(super) const REASON: &str = "quokka_refused";

const NEEDS_BATCH: &str = "the line has no command id, so a retry cannot be distinguished from a \
    new, identical command. Name the batch, such as --batch rent-2027-01 (each line runs once per \
    name), or select a column of unique ids with --command-id-from";

/// The file and how to read it. Each field is the argument of `quokka send` with the same name.
pub(crate) struct Input {
    pub file: PathBuf,
    pub encoding: Option<String>,
    pub command: Option<String>,
    pub id_from: Option<String>,
    pub command_id_from: Option<String>,
    pub batch: Option<String>,
    pub skip: Vec<String>,
}

/// A line that is ready to be sent.
pub(super) struct Line {
    pub number: u64,
    pub record: Record,
    /// The JSON that is sent to the server.
    pub text: String,
    pub to: Target,
    /// `None` for a bundle whose commands have their own ids.
    pub id: Option<String>,
    /// Whether the id was generated from the line's content. A different request with such an id
    /// can only be a corrected version of this line.
    pub is_id_made: bool,
}

pub(super) enum Target {
    /// As `type/id`.
    Entity(String),
    /// An entity whose id the server generates.
    New,
    Bundle,
}

pub(super) struct Lines<'a> {
    input: &'a Input,
    described: &'a Described,
    records: Records,
    /// `None` if each line is a complete command.
    requests: Option<Requests<'a>>,
    /// None for JSON.
    screen: Option<Screen>,
    ids: Ids,
    /// Whether this is a file of refused lines.
    has_kept_ids: bool,
    /// The field that `--id-from` names, until a line of JSON has it.
    missing_id_field: Option<&'a str>,
}

/// A command or bundle before it is given an id.
struct Draft {
    body: Value,
    id: Option<String>,
    is_id_wanted: bool,
}

impl<'a> Lines<'a> {
    pub(super) fn open(input: &'a Input, described: &'a Described) -> anyhow::Result<Lines<'a>> {
        let records = Records::open(&input.file, input.encoding.as_deref())?;
        let requests = match (&input.command, records.header()) {
            (Some(command), header) => Some(Requests::new(input, described, command, header)?),
            (None, None) => None,
            (None, Some(_)) => bail!("a CSV file requires --command TYPE.COMMAND"),
        };
        let ids = Ids::new(input.batch.as_deref())?;
        let screen = requests.as_ref().and_then(Requests::screen);
        let is_json = requests.is_some() && records.header().is_none();
        let missing_id_field = input.id_from.as_deref().filter(|_| is_json);
        let has_kept_ids = false;
        Ok(Lines {
            input,
            described,
            records,
            requests,
            screen,
            ids,
            has_kept_ids,
            missing_id_field,
        })
    }

    pub(super) fn header(&self) -> Option<Header> {
        self.records.header().cloned()
    }

    /// Validates and counts all lines.
    pub(super) fn check(mut self, on_line: impl Fn()) -> anyhow::Result<u64> {
        let mut count = 0;
        while self.read()?.is_some() {
            count += 1;
            on_line();
        }
        self.screen.as_ref().map_or(Ok(()), Screen::finish)?;
        if let Some(name) = self.missing_id_field {
            bail!("no line has the field {name:?}; correct --id-from");
        }
        Ok(count)
    }

    pub(super) fn next(&mut self) -> anyhow::Result<Option<Line>> {
        let Some((number, record, draft)) = self.read()? else { return Ok(None) };
        let Draft { mut body, mut id, is_id_wanted } = draft;
        if is_id_wanted {
            let canonical = Json::canonical_around(body.to_string().as_bytes(), 3)?;
            id = Some(self.ids.next(&canonical)?);
        }
        let to = match (&body["entity_type"], &body["entity_id"]) {
            _ if body["commands"].is_array() => Target::Bundle,
            (Value::String(of), Value::String(id)) => Target::Entity(format!("{of}/{id}")),
            _ => Target::New,
        };
        if let Some(id) = &id {
            give_id(&mut body, id);
        }
        let text = body.to_string();
        Ok(Some(Line { number, record, text, to, id, is_id_made: is_id_wanted }))
    }

    fn read(&mut self) -> anyhow::Result<Option<(u64, Record, Draft)>> {
        let Some((number, record)) = self.records.next()? else { return Ok(None) };
        if let (Some(screen), Record::Cells(cells)) = (&mut self.screen, &record) {
            screen.add(number, cells)?;
        }
        let draft = self.draft(&record).with_context(|| format!("line {number}"))?;
        Ok(Some((number, record, draft)))
    }

    fn draft(&mut self, record: &Record) -> anyhow::Result<Draft> {
        let (mut body, kept_id) = match (record, &self.requests) {
            (Record::Cells(cells), Some(requests)) => requests.of_cells(cells)?,
            (Record::Cells(_), None) => bail!("CSV needs --command"),
            (Record::Object(text), requests) => {
                let mut object = parse_object(text)?;
                let sources = requests.as_ref().map(|it| it.sources.each_ref().map(|id| id.column));
                json_ids::check(text, &object, sources.unwrap_or(["entity_id", "command_id"]))?;
                self.missing_id_field.take_if(|name| json_ids::find(&object, name).is_some());
                object.remove(REASON);
                let kept_id = object.remove(KEPT_ID).as_ref().map(as_id).transpose()?;
                match requests {
                    Some(requests) => (requests.of_object(object)?, kept_id),
                    None => (Value::Object(object), kept_id),
                }
            }
        };
        self.has_kept_ids |= kept_id.is_some();
        let commands =
            body["commands"].as_array().map_or(std::slice::from_ref(&body), Vec::as_slice);
        ensure!(
            commands.iter().all(|command| command.get("entity_type").is_some()),
            "the line has no entity_type; if the lines are requests, specify --command"
        );
        let has_own_id = commands.iter().any(|command| !command["command_id"].is_null());
        let happens_once = commands.iter().any(|command| {
            let text = |name: &str| command[name].as_str().unwrap_or_default();
            command["entity_id"].is_string()
                && self.described.only_creates(text("entity_type"), text("command"))
        });
        let own_id = body.as_object_mut().and_then(|members| members.remove("command_id"));
        let own_id = own_id.filter(|id| !id.is_null()).as_ref().map(as_id).transpose()?;
        let id = kept_id.filter(|id| !id.is_empty()).or(own_id);
        let is_id_wanted = id.is_none() && !has_own_id;
        if is_id_wanted {
            // An id generated here could collide with that of an identical line in the original
            // file.
            ensure!(
                !self.has_kept_ids,
                "the line has no {KEPT_ID}: add new lines to the original file"
            );
            ensure!(happens_once || self.input.batch.is_some(), NEEDS_BATCH);
        }
        Ok(Draft { body, id, is_id_wanted })
    }
}

/// All commands of a bundle get the same id, with a suffix if an entity occurs again.
fn give_id(body: &mut Value, id: &str) {
    let Some(commands) = body.get_mut("commands").and_then(Value::as_array_mut) else {
        return body["command_id"] = id.into();
    };
    let mut counts = HashMap::new();
    for command in commands {
        let entity = format!("{}{}", command["entity_type"], command["entity_id"]);
        command["command_id"] = match counts.entry(entity).and_modify(|n| *n += 1).or_insert(1) {
            1 => id.into(),
            count => format!("{id}:{count}").into(),
        };
    }
}

/// Builds commands from lines that contain a request and its ids.
struct Requests<'a> {
    entity_type: &'a str,
    command: &'a str,
    /// For `entity_id` and `command_id`.
    sources: [IdSource<'a>; 2],
    skip: &'a [String],
    makes_ids: bool,
    header: Option<Header>,
    /// One entry for each header name, `None` if the column is not part of the request.
    columns: Vec<Option<Column>>,
}

struct IdSource<'a> {
    field: &'static str,
    column: &'a str,
    /// Whether a flag names the column, which makes it required.
    is_named: bool,
    /// Whether the request also has a field of that name.
    is_in_request: bool,
    /// Whether the request has a field at that path, if the name is read as one.
    is_path_in_request: bool,
}

impl<'a> Requests<'a> {
    fn new(
        input: &'a Input,
        described: &Described,
        command: &'a str,
        header: Option<&Header>,
    ) -> anyhow::Result<Requests<'a>> {
        let (entity_type, command) = command
            .split_once('.')
            .context("--command takes TYPE.COMMAND, such as account.open")?;
        let schema = described.request(entity_type, command)?;
        let source = |field: &'static str, named: &'a Option<String>| {
            let column = named.as_deref().unwrap_or(field);
            let mut parts = described.parts(schema).into_iter();
            let is_in_request = parts.any(|part| part["properties"].get(column).is_some());
            let is_path_in_request = described.declares(schema, column.split('.'));
            IdSource { field, column, is_named: named.is_some(), is_in_request, is_path_in_request }
        };
        let sources =
            [source("entity_id", &input.id_from), source("command_id", &input.command_id_from)];
        let mut header = header.cloned();
        let names = header.iter_mut().flat_map(|header| &mut header.names);
        for name in names.filter(|name| !input.skip.contains(name)) {
            match_case(name, &sources, described, schema);
        }
        let columns = header.as_ref().map(|header| {
            let columns = columns(&header.names, &sources, &input.skip, described, schema);
            columns.with_context(|| format!("line {}", header.line))
        });
        let columns = columns.transpose()?.unwrap_or_default();
        let makes_ids = described.makes_ids(entity_type, command);
        Ok(Requests {
            entity_type,
            command,
            sources,
            skip: &input.skip,
            makes_ids,
            header,
            columns,
        })
    }

    fn screen(&self) -> Option<Screen> {
        let header = self.header.as_ref()?;
        let position = |wanted: &str| header.names.iter().position(|name| name == wanted);
        let ids = self.sources.each_ref().map(|source| position(source.column));
        Some(Screen::new(header, &self.columns, ids, position(KEPT_ID).is_some()))
    }

    /// Returns the command, and the id from its [`KEPT_ID`] column.
    fn of_cells(&self, cells: &[Cell]) -> anyhow::Result<(Value, Option<String>)> {
        let Header { names, .. } = self.header.as_ref().context("there is no header")?;
        let mut request = json!({});
        for ((Cell { text: cell, .. }, column), name) in cells.iter().zip(&self.columns).zip(names)
        {
            if let Some(column) = column {
                column.put(cell, &mut request);
            }
            let is_lost = name.is_empty() && !cell.trim().is_empty() && !self.skip.contains(name);
            ensure!(!is_lost, "{cell:?} is in a column without a name; ignore it with --skip ''");
        }
        let cell = |wanted: &str| {
            names.iter().position(|name| name == wanted).map(|at| cells[at].text.trim().to_owned())
        };
        let ids = self.sources.each_ref().map(|source| cell(source.column));
        Ok((self.command(ids, request)?, cell(KEPT_ID)))
    }

    fn of_object(&self, mut request: Map<String, Value>) -> anyhow::Result<Value> {
        let id = |source: &IdSource| {
            json_ids::find(&request, source.column).map(|field| as_id(field.value)).transpose()
        };
        let ids = [id(&self.sources[0])?, id(&self.sources[1])?];
        for source in &self.sources {
            let path = json_ids::path_of(&request, source.column);
            let stays =
                if path.len() == 1 { source.is_in_request } else { source.is_path_in_request };
            if !stays {
                json_ids::remove(&mut request, &path);
            }
        }
        request.retain(|name, _| !self.skip.contains(name));
        self.command(ids, request.into())
    }

    fn command(&self, ids: [Option<String>; 2], request: Value) -> anyhow::Result<Value> {
        let mut body = json!({"entity_type": self.entity_type, "command": self.command});
        body["request"] = request;
        for (source, id) in self.sources.iter().zip(ids) {
            // An empty entity id is sent, and the server reports the error. An empty command id
            // must fail here, because nothing would link the corrected line to this one.
            let id = id.or(source.is_named.then(String::new));
            let is_lacking = source.field == "command_id" && id.as_deref() == Some("");
            ensure!(!is_lacking, "the line has no {}", source.column);
            if let Some(id) = id {
                body[source.field] = id.into();
            }
        }
        let has_entity = self.makes_ids || body.get("entity_id").is_some();
        ensure!(has_entity, "specify the column of the {} id with --id-from", self.entity_type);
        Ok(body)
    }
}

/// Replaces an unknown name with the one known name that differs from it only in case.
fn match_case(name: &mut String, sources: &[IdSource; 2], described: &Described, schema: &Value) {
    let parts = described.parts(schema).into_iter();
    let fields = parts.filter_map(|part| part["properties"].as_object()).flat_map(Map::keys);
    let known = fields.map(String::as_str).chain(sources.iter().map(|source| source.column));
    let mut alike = known.filter(|known| known.eq_ignore_ascii_case(name));
    if let Some(first) = alike.next()
        && alike.all(|other| other == first)
        && Column::of(described, schema, name).is_err()
    {
        first.clone_into(name);
    }
}

/// Maps each header name to its field, or to `None` if the column is not part of the request.
fn columns(
    names: &[String],
    sources: &[IdSource; 2],
    skip: &[String],
    described: &Described,
    schema: &Value,
) -> anyhow::Result<Vec<Option<Column>>> {
    for IdSource { column, .. } in sources.iter().filter(|source| source.is_named) {
        let is_there = names.iter().any(|name| name == column);
        ensure!(is_there, "there is no column {column:?}; the header has {names:?}");
    }
    let mut columns: Vec<Option<Column>> = Vec::new();
    for (at, name) in names.iter().enumerate() {
        let source = sources.iter().find(|source| source.column == name);
        let is_ignored = ["", REASON].contains(&name.as_str()) || skip.contains(name);
        let is_read = !is_ignored || source.is_some();
        ensure!(!is_read || !names[..at].contains(name), "there are two columns {name:?}");
        if is_ignored || name == KEPT_ID || source.is_some_and(|source| !source.is_in_request) {
            columns.push(None);
            continue;
        }
        let column =
            Column::of(described, schema, name).with_context(|| format!("column {name:?}"))?;
        let overlaps = columns.iter().flatten().any(|other| other.overlaps(&column));
        ensure!(!overlaps, "column {name:?} and an earlier column set the same field");
        columns.push(Some(column));
    }
    Ok(columns)
}
