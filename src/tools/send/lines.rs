//! Converts the records of a file to commands and bundles, and assigns their ids.

use super::described::Described;
use super::file::{Input, Record, Records, parse_object};
use super::ids::Ids;
use super::json_ids::{self, as_id};
use super::layout::Layout;
use super::requests::{Command, Requests};
use super::screen::Screen;
use super::table::Header;
use anyhow::{Context, bail, ensure};
use quokka_core::Json;
use quokka_core::csv::{KEPT_ID, REASON};
use quokka_core::shard::shard_rank;
use serde_json::Value;
use std::collections::HashMap;

const NEEDS_BATCH: &str = "the line has no command id, so a retry cannot be distinguished from a \
    new, identical command. Name the batch, such as --batch rent-2027-01 (each line runs once per \
    name), or select a column of unique ids with --command-id-from";

/// A line that is ready to be sent.
pub(super) struct Line {
    pub(crate) number: u64,
    pub(crate) record: Record,
    /// The JSON that is sent to the server.
    pub(crate) text: String,
    pub(crate) to: Target,
    /// `None` for a bundle whose commands have their own ids.
    pub(crate) id: Option<String>,
    /// Whether the id was generated from the line's content. A different request with such an id
    /// can only be a corrected version of this line.
    pub(crate) is_id_made: bool,
    /// Lines that may run in any order are sent by rank, and otherwise as in the file.
    pub(crate) rank: u64,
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
    /// Both are `None` for JSON.
    layout: Option<Layout<'a>>,
    screen: Option<Screen>,
    ids: Ids,
    /// Whether this is a file of refused lines.
    has_kept_ids: bool,
    /// The field that `--id-from` names, until a line of JSON has it.
    missing_id_field: Option<&'a str>,
}

/// A command or bundle before it is given an id.
struct Draft {
    command: Command,
    id: Option<String>,
    is_id_wanted: bool,
}

impl<'a> Lines<'a> {
    pub(super) fn open(input: &'a Input, described: &'a Described) -> anyhow::Result<Lines<'a>> {
        let records = Records::open(&input.file, input.encoding.as_deref())?;
        let requests = match (&input.command, records.header()) {
            (Some(command), _) => Some(Requests::new(input, described, command)?),
            (None, None) => None,
            (None, Some(_)) => bail!("a CSV file requires --command TYPE.COMMAND"),
        };
        let ids = Ids::new(input.batch.as_deref())?;
        let layout = requests.as_ref().zip(records.header());
        let layout =
            layout.map(|(requests, header)| Layout::new(input, requests, header)).transpose()?;
        let screen = layout.as_ref().map(Layout::screen);
        let is_json = requests.is_some() && records.header().is_none();
        let missing_id_field = input.id_from.as_deref().filter(|_| is_json);
        let has_kept_ids = false;
        Ok(Lines {
            input,
            described,
            records,
            requests,
            layout,
            screen,
            ids,
            has_kept_ids,
            missing_id_field,
        })
    }

    /// The header for refused lines.
    pub(super) fn header(&self) -> Option<Header> {
        self.layout.as_ref().map(Layout::typed_header)
    }

    /// What was assumed about the columns.
    pub(super) fn notices(&self) -> Vec<String> {
        let Some(layout) = &self.layout else { return Vec::new() };
        let inferred = Vec::from_iter(layout.inferred().map(|(_, name)| name)).join(", ");
        let ignored = Vec::from_iter(layout.presumed_metadata()).join(", ");
        let all = [
            ("columns without a schema are read as", inferred),
            ("these columns are not sent, because they are the metadata of an export:", ignored),
        ];
        let given = all.into_iter().filter(|(_, names)| !names.is_empty());
        given.map(|(text, names)| format!("{text} {names}")).collect()
    }

    /// Validates and counts all lines, and returns to the first.
    pub(super) fn check(mut self, on_line: impl Fn()) -> anyhow::Result<(u64, Lines<'a>)> {
        let mut count = 0;
        while self.read()?.is_some() {
            count += 1;
            on_line();
        }
        self.screen.as_ref().map_or(Ok(()), Screen::finish)?;
        if let Some(name) = self.missing_id_field {
            bail!("no line has the field {name:?}; correct --id-from");
        }
        let records = Records::open(&self.input.file, self.input.encoding.as_deref())?;
        ensure!(records.header() == self.records.header(), "the file has changed");
        let screen = self.layout.as_ref().map(Layout::screen);
        Ok((count, Lines { records, screen, has_kept_ids: false, ..self }))
    }

    pub(super) fn next(&mut self) -> anyhow::Result<Option<Line>> {
        let Some((number, record, draft)) = self.read()? else { return Ok(None) };
        let Draft { command: Command { mut body, identity }, mut id, is_id_wanted } = draft;
        if is_id_wanted {
            let sent = identity.map(|it| std::mem::replace(&mut body["request"], it));
            let canonical = Json::canonical_around(body.to_string().as_bytes(), 3)?;
            if let Some(request) = sent {
                body["request"] = request;
            }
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
        // The server writes documents faster if those of a shard arrive together.
        let is_document = self.requests.as_ref().is_some_and(Requests::are_documents);
        let rank = body["entity_id"].as_str().filter(|_| is_document).map_or(0, shard_rank);
        Ok(Some(Line { number, record, text, to, id, is_id_made: is_id_wanted, rank }))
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
        let (mut command, kept_id) = match (record, &self.requests, &self.layout) {
            (Record::Cells(cells), Some(requests), Some(layout)) => {
                layout.command(requests, cells)?
            }
            (Record::Cells(_), ..) => bail!("CSV needs --command"),
            (Record::Object(text), requests, _) => {
                let mut object = parse_object(text)?;
                let sources = requests.as_ref().map(|it| it.sources.each_ref().map(|id| id.column));
                json_ids::check(text, &object, sources.unwrap_or(["entity_id", "command_id"]))?;
                self.missing_id_field.take_if(|name| json_ids::find(&object, name).is_some());
                object.remove(REASON);
                let kept_id = object.remove(KEPT_ID).as_ref().map(as_id).transpose()?;
                match requests {
                    Some(requests) => (requests.of_object(object)?, kept_id),
                    None => (Command { body: object.into(), identity: None }, kept_id),
                }
            }
        };
        self.has_kept_ids |= kept_id.is_some();
        let body = &mut command.body;
        let commands =
            body["commands"].as_array().map_or(std::slice::from_ref(&*body), Vec::as_slice);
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
        Ok(Draft { command, id, is_id_wanted })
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
