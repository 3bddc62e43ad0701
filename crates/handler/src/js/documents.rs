//! Runs `put` and `patch` of `quokka:documents` in the server, which saves a call to a process.
//!
//! It handles only what plainly succeeds: small, valid objects of a type that has no `unique` or
//! `expires`, and only simple schemas. A batch with anything else runs in JavaScript, which defines
//! the results.

use super::process::protocol::DocumentCommand;
use crate::schema::Schema;
use crate::{Description, Ran, Schemas, cpu};
use quokka_core::execute::{Call, Decision, Execute};
use quokka_core::{CommandName, Creates, EntityId, Failure, Json, State, Work};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The largest request or state. A process keeps larger states parsed, which is faster.
const BYTES_MAX: usize = 4 << 10;
/// Only objects run here, so this schema is not worth parsing a request for.
const ANY_OBJECT: &str = r#"{"type":"object"}"#;

/// The commands of a type that the server can run.
#[derive(Default)]
pub(super) struct Commands {
    by_name: BTreeMap<CommandName, Command>,
    state_schema: Option<Schema>,
}

struct Command {
    kind: DocumentCommand,
    /// `None` also if it is [`ANY_OBJECT`], or if the request is checked as the state.
    request_schema: Option<Schema>,
}

impl Commands {
    /// Returns `None` if there are no commands, or if a schema does not compile.
    pub(super) fn new(
        kinds: BTreeMap<CommandName, DocumentCommand>,
        schemas: &Schemas,
    ) -> Option<Commands> {
        let mut by_name = BTreeMap::new();
        for (name, kind) in kinds {
            let request = &schemas.commands.get(&name)?.request;
            let is_checked_as_state = kind == DocumentCommand::Put && *request == schemas.state;
            let request =
                request.as_ref().filter(|it| !is_checked_as_state && it.as_str() != ANY_OBJECT);
            let request_schema = request.map(Schema::compile).transpose().ok()?;
            by_name.insert(name, Command { kind, request_schema });
        }
        if by_name.is_empty() {
            return None;
        }
        let state_schema = schemas.state.as_ref().map(Schema::compile).transpose().ok()?;
        Some(Commands { by_name, state_schema })
    }
}

/// Returns `None` if the batch must run in JavaScript.
pub(super) fn run(description: &Description, commands: &Commands, work: &Work) -> Option<Ran> {
    let is_small = |state: &State| state.len() < BYTES_MAX;
    let may_run = work.tasks.iter().all(|task| commands.by_name.contains_key(&task.command))
        && work.entities.iter().flat_map(|entity| &entity.state).all(is_small);
    if !may_run {
        return None;
    }
    let mut attempt = Attempt { description, commands, has_failed: false };
    let ran = cpu::scope(|| Ran::whole(work.clone(), &mut attempt));
    (!attempt.has_failed).then_some(ran)
}

struct Attempt<'a> {
    description: &'a Description,
    commands: &'a Commands,
    has_failed: bool,
}

impl Attempt<'_> {
    fn state_after(&self, Call { command, request, state, .. }: Call<'_>) -> Option<Json> {
        if !is_object(request.as_str()) || request.len().max(state.len()) >= BYTES_MAX {
            return None;
        }
        cpu::charge(&self.description.entity_type, command);
        let Command { kind, request_schema } = self.commands.by_name.get(command)?;
        let after = match kind {
            DocumentCommand::Put => request.clone(),
            DocumentCommand::Patch => merge(state.text()?.as_str(), request.as_str())?,
        };
        let is_valid = request_schema.as_ref().is_none_or(|it| it.accepts(request))
            && self.commands.state_schema.as_ref().is_none_or(|it| it.accepts(&after));
        is_valid.then_some(after)
    }

    fn fail(&mut self) -> Failure {
        self.has_failed = true;
        Failure::UnknownCommand
    }
}

impl Execute for Attempt<'_> {
    fn creates(&self, command: &CommandName) -> Option<Creates> {
        self.description.commands.get(command).copied()
    }

    fn execute(&mut self, call: Call<'_>) -> Result<Decision, Failure> {
        let state = if self.has_failed { None } else { self.state_after(call) };
        let state = state.ok_or_else(|| self.fail())?.into();
        Ok(Decision::Accept { response: Json::null(), state, unique: None, tasks: None })
    }

    fn reshape(&mut self, _: &EntityId, _: &Json, _: u32) -> Result<Json, Failure> {
        Err(self.fail())
    }
}

fn is_object(json: &str) -> bool {
    json.starts_with('{')
}

/// Applies a JSON Merge Patch. Returns `None` unless both are objects, or if a name looks like a
/// path or an operator.
fn merge(target: &str, patch: &str) -> Option<Json> {
    let members = |json| serde_json::from_str::<BTreeMap<String, &RawValue>>(json).ok();
    let before = members(target)?.into_iter().map(|(name, value)| (name, Cow::from(value.get())));
    let mut fields = BTreeMap::from_iter(before);
    for (name, value) in members(patch)? {
        if name.contains('.') || name.starts_with('$') {
            return None;
        }
        let (old, value) = (fields.remove(&name), value.get());
        if is_object(value) {
            let old = old.as_deref().filter(|old| is_object(old)).unwrap_or("{}");
            fields.insert(name, merge(old, value)?.to_string().into());
        } else if value != "null" {
            fields.insert(name, value.into());
        }
    }
    Some(Json::object(fields.iter().map(|(name, value)| (name.as_str(), &**value))))
}
