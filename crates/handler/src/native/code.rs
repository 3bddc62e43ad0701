//! Runs the functions of an entity type that is written in Rust.

use super::failure::invalid;
use super::field_names;
use super::merge;
use super::tasks::exact;
use super::{Context, Handle};
use crate::contract::NEEDS_TRANSACTION;
use crate::cost::Cost;
use crate::random::RandomKey;
use crate::schema::{Schema, check, check_request, is_from_handler};
use crate::schema_errors::HIDDEN_KEY;
use crate::{Description, Handlers, HandlersUnavailable, Ran, cpu};
use async_trait::async_trait;
use quokka_core::execute::{Decision, Execute, SchemaError, exception};
use quokka_core::pointer::push_segment;
use quokka_core::transaction::{Transaction, Uses};
use quokka_core::unique::{UniqueChange, UniqueValue};
use quokka_core::{
    Change, CommandName, Creates, EntityId, EntityType, Failure, Json, Outcome, Work, execute,
};
use quokka_platform::task;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

pub(super) type Run = Box<dyn Fn(&Context<'_>) -> Result<Decision, Failure> + Send + Sync>;

pub(super) type Migration = Box<dyn Fn(&mut serde_json::Value) + Send + Sync>;
pub(super) type Unique = Box<dyn Fn(&Json) -> Result<Json, Failure> + Send + Sync>;

pub(super) struct Command {
    pub(crate) creates: Creates,
    pub(crate) reads: bool,
    pub(crate) is_internal: bool,
    pub(crate) uses: Uses,
    pub(crate) run: Run,
    pub(crate) request: Option<Schema>,
}

/// Deserializes the request and state, calls a handler, and serializes the result.
pub(super) fn call<Signature, H: Handle<Signature>>(
    handler: &H,
    new: fn() -> Option<H::State>,
    context: &Context<'_>,
) -> Result<Decision, Failure> {
    let request = read_request(context.call)?;
    // An empty object is treated as the state of a new entity.
    let before =
        context.call.state.text().ok_or_else(|| exception("the state is not loaded".into()))?;
    let (mut state, stored) = match new().filter(|_| *before == Json::empty_object()) {
        Some(state) => (state, None),
        None => (read(before, Failure::StateInvalid)?, Some(before)),
    };
    // Round-trip the stored state, to distinguish unknown fields from those that the handler
    // removes.
    let known = stored.map(|_| write(&state, Failure::StateInvalid)).transpose()?;
    let response = match handler.handle(request, &mut state, context) {
        Ok(response) => write(&response, Failure::ResponseInvalid)?,
        Err(rejection) => return Ok(Decision::Reject { rejection: rejection.document()? }),
    };
    if context.effects.is_deleted.get() {
        let state = Change::Deleted;
        return Ok(Decision::Accept { response, state, unique: None, tasks: None });
    }
    let mut after = write(&state, Failure::StateInvalid)?;
    if let (Some(stored), Some(known)) = (stored, known) {
        after =
            merge::keep_unknown(stored, &known, after, |merged| merged.parse::<H::State>().is_ok())
                .map_err(|error| invalid(Failure::StateInvalid, "", error))?;
    }
    Ok(Decision::Accept { response, state: after.into(), unique: None, tasks: None })
}

/// Deserializes a document. The error has no values or keys of maps, because it may be logged.
pub(super) fn read<T: DeserializeOwned>(
    document: &Json,
    failure: fn(Vec<SchemaError>) -> Failure,
) -> Result<T, Failure> {
    deserialize(document).map_err(|error| {
        let message = error.inner().to_string();
        let message = match message.starts_with("missing field") {
            true => message.as_str(),
            false => "the value does not fit the type that the handler takes",
        };
        let fields = field_names::along::<T>(error.path());
        let pointer = pointer(error.path(), &|key| fields.contains(&key));
        invalid(failure, &pointer, message)
    })
}

fn read_request<T: DeserializeOwned>(call: execute::Call<'_>) -> Result<T, Failure> {
    deserialize(call.request).or_else(|error| match is_from_handler(call) {
        true => read(call.request, Failure::InvalidRequest),
        false => {
            let pointer = pointer(error.path(), &|_| true);
            Err(invalid(Failure::InvalidRequest, &pointer, error.inner()))
        }
    })
}

fn deserialize<T: DeserializeOwned>(
    document: &Json,
) -> Result<T, serde_path_to_error::Error<serde_json::Error>> {
    let mut reader = serde_json::Deserializer::from_str(document.as_str());
    serde_path_to_error::deserialize(&mut reader)
}

pub(super) fn write<T: Serialize>(
    value: &T,
    failure: fn(Vec<SchemaError>) -> Failure,
) -> Result<Json, Failure> {
    exact(value).map_err(|error| invalid(failure, "", error))
}

/// Converts a path into a JSON pointer.
fn pointer(path: &serde_path_to_error::Path, is_shown: &dyn Fn(&str) -> bool) -> String {
    use serde_path_to_error::Segment;
    let mut pointer = String::new();
    for segment in path {
        match segment {
            Segment::Seq { index } => push_segment(&mut pointer, &index.to_string()),
            Segment::Map { key } if is_shown(key) => push_segment(&mut pointer, key),
            Segment::Map { .. } => push_segment(&mut pointer, HIDDEN_KEY),
            Segment::Enum { .. } | Segment::Unknown => {}
        }
    }
    pointer
}

pub(crate) struct Code {
    pub(super) entity_type: EntityType,
    pub(super) commands: BTreeMap<CommandName, Command>,
    pub(super) state: Option<Schema>,
    pub(super) reshape: Vec<Migration>,
    pub(super) unique: BTreeMap<String, Unique>,
    pub(super) expires: Option<Unique>,
    pub(super) random: RandomKey,
}

/// Runs commands, which may be part of a transaction.
struct Session<'a> {
    code: &'a Code,
    transaction: Option<&'a Transaction>,
}

impl Code {
    /// Runs one command of a transaction.
    pub(crate) fn run_in(&self, transaction: &Transaction, mut work: Work) -> Outcome {
        let mut session = Session { code: self, transaction: Some(transaction) };
        cpu::scope(|| work.run_next(&mut session)).unwrap_or(Outcome::NoRoom)
    }

    fn call(
        &self,
        command: &Command,
        call: execute::Call<'_>,
        transaction: Option<&Transaction>,
    ) -> Result<Decision, Failure> {
        check_request(command.request.as_ref(), call)?;
        let is_halted = Cell::new(false);
        let results = |request| {
            let reply = transaction.and_then(|transaction| transaction.call(request));
            is_halted.set(reply.is_none());
            reply.map(|reply| reply.result)
        };
        let context = Context::new(
            call,
            &self.entity_type,
            &self.random,
            (!command.uses.is_empty()).then_some(&results),
        );
        let decision = without_panic(|| (command.run)(&context));
        if let Some(reason) = context.effects.misuse.take() {
            return Err(exception(format!("{}.{}: {reason}", self.entity_type, call.command)));
        }
        if is_halted.get() {
            return Err(exception(NEEDS_TRANSACTION.into()));
        }
        let (response, state) = match decision?? {
            Decision::Accept { state: Change::Deleted, .. } if command.reads => {
                return Err(exception("delete: the command only reads".into()));
            }
            Decision::Accept { .. } if command.reads && context.has_tasks() => {
                return Err(exception("tasks: the command only reads".into()));
            }
            Decision::Accept { response, .. } if command.reads => {
                return Ok(Decision::Read(response));
            }
            Decision::Accept { response, state, .. } => (response, state),
            decision => return Ok(decision),
        };
        let writes = |name: &CommandName| self.commands.get(name).is_some_and(|one| !one.reads);
        let tasks = context.checked_tasks(writes).map_err(exception)?;
        let mut after = Vec::new();
        if let Change::Whole(state) = &state {
            check(self.state.as_ref(), state, Failure::StateInvalid)?;
            after = self.values(state)?;
        }
        let before = call.state.text().filter(|_| call.exists).map(|state| self.values(state).ok());
        let is_same =
            self.unique.is_empty() || before.as_ref().and_then(Option::as_ref) == Some(&after);
        let before = before.map(Option::unwrap_or_default);
        let unique = (!is_same).then(|| Box::new(UniqueChange { before, after }));
        Ok(Decision::Accept { response, state, unique, tasks })
    }

    fn values(&self, state: &Json) -> Result<Vec<UniqueValue>, Failure> {
        let mut values = Vec::new();
        for (name, value) in &self.unique {
            values.extend(UniqueValue::new(name, without_panic(|| value(state))??.as_str()));
        }
        Ok(values)
    }
}

fn without_panic<T>(run: impl FnOnce() -> T) -> Result<T, Failure> {
    catch_unwind(AssertUnwindSafe(run)).map_err(|panic| {
        let text =
            panic.downcast_ref::<&str>().copied().or_else(|| Some(panic.downcast_ref::<String>()?));
        exception(format!("the handler panicked: {}", text.unwrap_or("no message")))
    })
}

impl Execute for Session<'_> {
    fn creates(&self, command: &CommandName) -> Option<Creates> {
        self.code.commands.get(command).map(|command| command.creates)
    }

    fn execute(&mut self, call: execute::Call<'_>) -> Result<Decision, Failure> {
        let command = self.code.commands.get(call.command).ok_or(Failure::UnknownCommand)?;
        cpu::charge(&self.code.entity_type, call.command);
        self.code.call(command, call, self.transaction)
    }

    fn reads(&self, command: &CommandName) -> bool {
        self.code.commands.get(command).is_some_and(|command| command.reads)
    }

    fn reshape(&mut self, _: &EntityId, state: &Json, shape: u32) -> Result<Json, Failure> {
        let mut state = read(state, Failure::StateInvalid)?;
        without_panic(|| self.code.reshape[shape as usize](&mut state))?;
        write(&state, Failure::StateInvalid)
    }

    fn check(&mut self, state: &Json) -> Result<(), Failure> {
        check(self.code.state.as_ref(), state, Failure::StateInvalid)
    }

    fn has_expiry(&self) -> bool {
        self.code.expires.is_some()
    }

    fn expires(&mut self, state: &Json) -> Result<Json, Failure> {
        self.code.expires.as_ref().map_or(Ok(Json::null()), |time| without_panic(|| time(state))?)
    }

    fn unique(&mut self, state: &Json) -> Result<Vec<UniqueValue>, Failure> {
        self.code.values(state)
    }
}

pub(crate) struct NativeHandlers {
    pub(crate) description: Description,
    pub(crate) code: Arc<Code>,
    pub(crate) cost: Cost,
}

#[async_trait]
impl Handlers for NativeHandlers {
    fn description(&self) -> &Description {
        &self.description
    }

    fn time_per_command(&self) -> Duration {
        self.cost.per_command()
    }

    async fn run(&self, work: Work) -> Result<Ran, HandlersUnavailable> {
        let code = self.code.clone();
        let running = task::run_blocking(move || {
            let began = Instant::now();
            let mut session = Session { code: &code, transaction: None };
            let ran = cpu::scope(|| Ran::whole(work, &mut session));
            (ran, began.elapsed())
        });
        let (ran, took) = running.await.map_err(|error| HandlersUnavailable(error.to_string()))?;
        self.cost.note(took, &ran.outcomes);
        Ok(ran)
    }
}
