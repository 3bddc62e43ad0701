//! Handlers written in Rust: functions from a request and a state to a response or a rejection.
//!
//! They run in the server process, one batch at a time, on the runtime's blocking thread pool. A
//! slow handler therefore delays only its own partition, and the thread switch is paid once per
//! batch. A panic fails only the command that caused it. There are no time or memory limits: a Rust
//! handler is trusted like the rest of the binary.
//!
//! The state is deserialized into the handler's own type, and serialized again afterwards. Fields
//! that the type does not declare are preserved, so an older version does not drop what a newer one
//! has stored.

mod context;
mod merge;
mod tasks;

pub use context::Context;
pub use tasks::{Call, Fired, Timer};

use super::contract::Functions;
use super::contract::name_unique;
use super::contract::{CommandSchemas, Schemas};
use super::random::RandomKey;
use super::schema::Schema;
use super::{Description, Handlers, HandlersUnavailable, Ran};
use async_trait::async_trait;
use quokka_core::batch::{self, Decision, Execute, HandlerFaultKind, SchemaError};
use quokka_core::ids::{ENTITY_ID_DEFAULT_MAX, ENTITY_ID_LIMIT};
use quokka_core::unique::{UniqueChange, UniqueValue};
use quokka_core::{
    Change, CommandName, Creates, EntityId, EntityType, Failure, HandlerFault, HandlerVersion,
    Json, Work,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// A handler's decision to reject a command, for example because of insufficient funds.
///
/// Changes to the state are discarded. The rejection is recorded as an event, and every retry of
/// the command gets the same rejection.
#[derive(Debug, Clone)]
pub struct Rejection {
    code: String,
    message: String,
    details: Result<Json, String>,
}

impl Rejection {
    /// Creates a rejection with a machine-readable code and a human-readable message.
    ///
    /// The code must be a letter followed by at most 63 letters, digits and `_ . : -`. If a handler
    /// returns a rejection with an invalid code, the command fails instead.
    pub fn new(code: impl Into<String>, message: impl Into<String>) -> Rejection {
        Rejection { code: code.into(), message: message.into(), details: Ok(Json::null()) }
    }

    /// Attaches machine-readable details. The command fails if they cannot be serialized as JSON.
    #[must_use]
    pub fn details(self, details: impl Serialize) -> Rejection {
        Rejection { details: Json::from_serialize(&details), ..self }
    }

    fn document(&self) -> Result<Json, Failure> {
        let rest = self.code.strip_prefix(|first: char| first.is_ascii_alphabetic());
        let is_part =
            |character: char| character.is_ascii_alphanumeric() || "_.:-".contains(character);
        if !rest.is_some_and(|rest| rest.len() < 64 && rest.chars().all(is_part)) {
            return Err(exception(format!("{:?} is not a valid rejection code", self.code)));
        }
        let details = self
            .details
            .as_ref()
            .map_err(|error| invalid(Failure::ResponseInvalid, "/details", error))?;
        let details =
            if details.is_null() { String::new() } else { format!(",\"details\":{details}") };
        let text = |text: &str| Json::from_serialize(text).map_err(exception);
        Ok(Json::trusted(format!(
            "{{\"code\":{}{details},\"message\":{}}}",
            text(&self.code)?,
            text(&self.message)?
        )))
    }
}

/// A function that can handle a command.
///
/// This is implemented for every `Fn(Request, &mut State) -> Result<Response, Rejection>`, with or
/// without a [`&Context`](Context) as the third argument. `Signature` distinguishes the two forms,
/// and is inferred.
pub trait Handle<Signature>: Send + Sync + 'static {
    /// The type that the request is deserialized into.
    type Request: DeserializeOwned;
    /// The type that the entity's state is deserialized into.
    type State: DeserializeOwned + Serialize + 'static;
    /// The type of the response.
    type Response: Serialize;

    /// Handles one command.
    fn handle(
        &self,
        request: Self::Request,
        state: &mut Self::State,
        context: &Context<'_>,
    ) -> Result<Self::Response, Rejection>;
}

impl<F, R, S, T> Handle<fn(R, S) -> T> for F
where
    F: Fn(R, &mut S) -> Result<T, Rejection> + Send + Sync + 'static,
    R: DeserializeOwned,
    S: DeserializeOwned + Serialize + 'static,
    T: Serialize,
{
    type Request = R;
    type State = S;
    type Response = T;

    fn handle(&self, request: R, state: &mut S, _: &Context<'_>) -> Result<T, Rejection> {
        self(request, state)
    }
}

impl<F, R, S, T> Handle<fn(R, S, &Context<'static>) -> T> for F
where
    F: Fn(R, &mut S, &Context<'_>) -> Result<T, Rejection> + Send + Sync + 'static,
    R: DeserializeOwned,
    S: DeserializeOwned + Serialize + 'static,
    T: Serialize,
{
    type Request = R;
    type State = S;
    type Response = T;

    fn handle(&self, request: R, state: &mut S, context: &Context<'_>) -> Result<T, Rejection> {
        self(request, state, context)
    }
}

type Run = Box<dyn Fn(&Context<'_>) -> Result<Decision, Failure> + Send + Sync>;

type Reshape = Box<dyn Fn(&mut serde_json::Value) + Send + Sync>;
type Unique = Box<dyn Fn(&Json) -> Result<Json, Failure> + Send + Sync>;

struct Command {
    creates: Creates,
    reads: bool,
    is_internal: bool,
    run: Run,
    request: Option<Schema>,
}

/// A builder for an entity type whose handlers are Rust functions.
///
/// A handler takes the request, a mutable reference to the state and optionally a [`Context`]. It
/// returns a response or a [`Rejection`]. It may run more than once for a command, so it should be
/// deterministic and have no side effects. A panic fails only that command.
///
/// Stored fields that the state type does not declare are preserved. The builder methods never
/// fail: [`Entity::build`] reports all errors together.
///
/// # Examples
///
/// ```
/// # use quokka_handler::native as quokka;
/// use quokka::{Entity, Rejection};
/// #[derive(Default, serde::Serialize, serde::Deserialize)]
/// struct Account { balance: u64 }
///
/// fn open(amount: u64, account: &mut Account) -> Result<(), Rejection> {
///     account.balance = amount;
///     Ok(())
/// }
/// fn charge(amount: u64, account: &mut Account) -> Result<u64, Rejection> {
///     let too_low =
///         || Rejection::new("insufficient_funds", "balance too low").details(account.balance);
///     account.balance = account.balance.checked_sub(amount).ok_or_else(too_low)?;
///     Ok(account.balance)
/// }
/// let account = Entity::new("account").creates("open", open).command("charge", charge);
/// ```
pub struct Entity {
    name: String,
    version: Option<String>,
    entity_id_max: usize,
    commands: BTreeMap<CommandName, Command>,
    state: Option<Schema>,
    reshape: Vec<Reshape>,
    unique: BTreeMap<String, Unique>,
    errors: Vec<String>,
}

/// The error returned when the definition of an [`Entity`] is invalid.
#[derive(Debug, Clone, thiserror::Error)]
#[error("entity type {entity_type}: {}", .errors.join("; "))]
pub struct EntityError {
    /// The name of the entity type.
    pub entity_type: String,
    /// All errors in the definition.
    pub errors: Vec<String>,
}

impl Entity {
    /// Creates an entity type with this name and no commands.
    pub fn new(entity_type: impl Into<String>) -> Entity {
        let entity_id_max = ENTITY_ID_DEFAULT_MAX;
        Entity {
            name: entity_type.into(),
            version: None,
            entity_id_max,
            commands: BTreeMap::new(),
            state: None,
            reshape: Vec::new(),
            unique: BTreeMap::new(),
            errors: Vec::new(),
        }
    }

    /// Adds a command that changes an existing entity. It fails if the entity does not exist.
    #[must_use]
    pub fn command<Signature, H: Handle<Signature>>(self, name: &str, handler: H) -> Entity {
        self.add(name, Creates::Never, handler, || None)
    }

    /// Adds a command that creates an entity. It fails if the entity already exists.
    ///
    /// The handler starts from the state type's [`Default`] value.
    #[must_use]
    pub fn creates<Signature, H: Handle<Signature>>(self, name: &str, handler: H) -> Entity
    where
        H::State: Default,
    {
        self.add(name, Creates::Always, handler, || Some(H::State::default()))
    }

    /// Adds a command that changes an entity, and creates it if it does not exist.
    ///
    /// For a new entity, the handler starts from the state type's [`Default`] value.
    #[must_use]
    pub fn creates_if_missing<Signature, H: Handle<Signature>>(
        self,
        name: &str,
        handler: H,
    ) -> Entity
    where
        H::State: Default,
    {
        self.add(name, Creates::IfMissing, handler, || Some(H::State::default()))
    }

    /// Adds a read-only command for an existing entity.
    ///
    /// It records no event, and changes to the state are discarded. It fails if the handler deletes
    /// the entity, or sets or cancels a task.
    #[must_use]
    pub fn reads<Signature, H: Handle<Signature>>(mut self, name: &str, handler: H) -> Entity {
        self = self.command(name, handler);
        if let Some(command) = self.commands.get_mut(name) {
            command.reads = true;
        }
        self
    }

    /// Hides a command from clients, who get `unknown-command`. Timers and the results of calls can
    /// still run it.
    ///
    /// The command must already have been added.
    #[must_use]
    pub fn internal(mut self, command: &str) -> Entity {
        match self.commands.get_mut(command) {
            Some(command) => command.is_internal = true,
            None => self.errors.push(format!("cannot make unknown command {command} internal")),
        }
        self
    }

    /// Appends a migration that converts a stored state to the next schema version.
    ///
    /// The schema version is the number of migrations, and they run in the order in which they were
    /// added. Never remove a migration that has been deployed.
    #[must_use]
    pub fn reshape(
        mut self,
        change: impl Fn(&mut serde_json::Value) + Send + Sync + 'static,
    ) -> Entity {
        self.reshape.push(Box::new(change));
        self
    }

    /// Adds a unique constraint: no two entities of this type may have the same `value`.
    ///
    /// An entity for which `value` returns `None` is exempt. Only the name identifies the
    /// constraint, so rename it whenever you change the function. Otherwise stored states are not
    /// indexed again.
    #[must_use]
    pub fn unique<S: DeserializeOwned, V: Serialize>(
        mut self,
        name: &str,
        value: impl Fn(S) -> V + Send + Sync + 'static,
    ) -> Entity {
        let of_text = move |state: &Json| {
            write(&value(read(state, Failure::StateInvalid)?), Failure::StateInvalid)
        };
        if self.unique.insert(name.to_owned(), Box::new(of_text)).is_some() {
            self.errors.push(format!("the unique constraint {name} is defined twice"));
        }
        self
    }

    /// Sets the handler version that is stored with each event: 1 to 16 printable ASCII characters,
    /// without spaces.
    ///
    /// The default is a hash of the quokka version, the schema version, and the names of the type,
    /// its commands and its unique constraints. It does not change when only a handler's body does.
    #[must_use]
    pub fn version(mut self, version: impl Into<String>) -> Entity {
        let version = version.into();
        if version.is_empty()
            || version.len() > 16
            || !version.bytes().all(|byte| byte.is_ascii_graphic())
        {
            self.errors
                .push(format!("the version {version:?} is not 1 to 16 printable characters"));
        }
        self.version = Some(version);
        self
    }

    /// Sets the maximum length of an entity id, from 1 to 64 characters.
    #[must_use]
    pub fn entity_id_max(mut self, length: usize) -> Entity {
        if !(1..=ENTITY_ID_LIMIT).contains(&length) {
            self.errors
                .push(format!("the maximum entity id length must be from 1 to {ENTITY_ID_LIMIT}"));
        }
        self.entity_id_max = length;
        self
    }

    /// Validates every new state against a JSON Schema. A command that violates it fails.
    #[must_use]
    pub fn state_schema(mut self, schema: &serde_json::Value) -> Entity {
        self.state = self.schema("the state", schema);
        self
    }

    /// Validates the requests of a command against a JSON Schema, before its handler runs.
    ///
    /// The command must already have been added.
    #[must_use]
    pub fn request_schema(mut self, command: &str, schema: &serde_json::Value) -> Entity {
        let schema = self.schema(&format!("requests of {command}"), schema);
        match self.commands.get_mut(command) {
            Some(command) => command.request = schema,
            None => self.errors.push(format!("cannot set the schema of unknown command {command}")),
        }
        self
    }

    fn schema(&mut self, what: &str, schema: &serde_json::Value) -> Option<Schema> {
        let compiled = Json::from_serialize(schema).and_then(|schema| {
            Schema::compile(&schema)
                .map_err(|error| format!("{} at {:?}", error.message, error.pointer))
        });
        compiled
            .map_err(|error| self.errors.push(format!("invalid JSON Schema for {what}: {error}")))
            .ok()
    }

    fn add<Signature, H: Handle<Signature>>(
        mut self,
        name: &str,
        creates: Creates,
        handler: H,
        new: fn() -> Option<H::State>,
    ) -> Entity {
        let run: Run = Box::new(move |context| call(&handler, new, context));
        match CommandName::new(name) {
            Err(error) => self.errors.push(format!("{name:?}: {error}")),
            Ok(name) => {
                let command =
                    Command { creates, reads: false, is_internal: false, run, request: None };
                if self.commands.insert(name.clone(), command).is_some() {
                    self.errors.push(format!("the command {name} is defined twice"));
                }
            }
        }
        self
    }

    /// Validates the definition and returns the handlers. `random` seeds [`Context::random`].
    ///
    /// # Errors
    ///
    /// Fails if the type has no commands, if a name, version, id length or schema is invalid, or if
    /// a command or unique constraint is defined twice. The error lists every problem.
    pub fn build(self, random: RandomKey) -> Result<Arc<dyn Handlers>, EntityError> {
        let Entity { name, version, entity_id_max, commands, state, reshape, unique, mut errors } =
            self;
        if commands.is_empty() && errors.is_empty() {
            errors.push("at least one command is required".into());
        }
        let entity_type = EntityType::new(&name).map_err(|error| errors.push(error.to_string()));
        let (Ok(entity_type), true) = (entity_type, errors.is_empty()) else {
            return Err(EntityError { entity_type: name, errors });
        };
        let shape = reshape.len() as u32;
        let unique_by = name_unique(unique.keys().map(|name| (name.as_str(), "")));
        let version = version.unwrap_or_else(|| {
            let (shape, unique) = (shape.to_string(), unique_by.as_deref().unwrap_or_default());
            let names = commands.keys().map(CommandName::as_str);
            default_version([entity_type.as_str(), &shape, unique].into_iter().chain(names))
        });
        let reading = commands.iter().filter(|(_, command)| command.reads);
        let creates =
            commands.iter().map(|(name, command)| (name.clone(), command.creates)).collect();
        let mut schemas = Schemas { state: state.as_ref().map(Schema::text), ..Schemas::default() };
        for (name, command) in &commands {
            let request = command.request.as_ref().map(Schema::text);
            schemas.commands.insert(name.clone(), CommandSchemas { request, ..Default::default() });
        }
        let description = Description {
            entity_type: entity_type.clone(),
            version: HandlerVersion(version.into()),
            commands: creates,
            entity_id_max,
            reads: reading.map(|(name, _)| name.clone()).collect(),
            shape,
            unique: unique_by,
            schemas,
            functions: Functions { reshape: Vec::new(), unique: unique.keys().cloned().collect() },
        };
        let code = Arc::new(Code { entity_type, commands, state, reshape, unique, random });
        Ok(Arc::new(NativeHandlers { description, code }))
    }
}

fn default_version<'p>(parts: impl Iterator<Item = &'p str>) -> String {
    let mut hash = Sha256::new();
    for part in [env!("CARGO_PKG_VERSION")].into_iter().chain(parts) {
        hash.update(part);
        hash.update([0]);
    }
    let mut version = data_encoding::HEXLOWER.encode(&hash.finalize());
    version.truncate(16);
    version
}

/// Deserializes the request and state, calls a handler, and serializes the result.
fn call<Signature, H: Handle<Signature>>(
    handler: &H,
    new: fn() -> Option<H::State>,
    context: &Context<'_>,
) -> Result<Decision, Failure> {
    let request = read(context.call.request, Failure::InvalidRequest)?;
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
    if context.is_deleted.get() {
        return Ok(Decision::Accept {
            response,
            state: Change::Deleted,
            unique: None,
            tasks: None,
        });
    }
    let mut after = write(&state, Failure::StateInvalid)?;
    if let (Some(stored), Some(known)) = (stored, known) {
        after =
            merge::keep_unknown(stored, &known, after, |merged| merged.parse::<H::State>().is_ok())
                .map_err(|error| invalid(Failure::StateInvalid, "", error))?;
    }
    Ok(Decision::Accept { response, state: after.into(), unique: None, tasks: None })
}

fn read<T: DeserializeOwned>(
    document: &Json,
    failure: fn(Vec<SchemaError>) -> Failure,
) -> Result<T, Failure> {
    let mut reader = serde_json::Deserializer::from_str(document.as_str());
    serde_path_to_error::deserialize(&mut reader)
        .map_err(|error| invalid(failure, &pointer(error.path()), error.inner()))
}

fn write<T: Serialize>(
    value: &T,
    failure: fn(Vec<SchemaError>) -> Failure,
) -> Result<Json, Failure> {
    Json::from_serialize(value).map_err(|error| invalid(failure, "", error))
}

/// Converts a path into a JSON pointer.
fn pointer(path: &serde_path_to_error::Path) -> String {
    use serde_path_to_error::Segment;
    let mut pointer = String::new();
    for segment in path {
        match segment {
            Segment::Seq { index } => pointer.push_str(&format!("/{index}")),
            Segment::Map { key } => {
                pointer.push_str(&format!("/{}", key.replace('~', "~0").replace('/', "~1")))
            }
            Segment::Enum { .. } | Segment::Unknown => {}
        }
    }
    pointer
}

fn invalid(
    failure: fn(Vec<SchemaError>) -> Failure,
    pointer: &str,
    message: impl std::fmt::Display,
) -> Failure {
    failure(vec![SchemaError { pointer: pointer.to_owned(), message: message.to_string() }])
}

fn exception(message: String) -> Failure {
    Failure::HandlerFailed(HandlerFault::new(HandlerFaultKind::Exception, message))
}

struct Code {
    entity_type: EntityType,
    commands: BTreeMap<CommandName, Command>,
    state: Option<Schema>,
    reshape: Vec<Reshape>,
    unique: BTreeMap<String, Unique>,
    random: RandomKey,
}

impl Code {
    fn call(&self, command: &Command, call: batch::Call<'_>) -> Result<Decision, Failure> {
        if let Some(schema) = &command.request {
            schema.check(call.request).map_err(Failure::InvalidRequest)?;
        }
        let random = || self.random.dice(&self.entity_type, call.entity_id, call.command_id);
        let context = Context::new(call, &random);
        let (response, state) = match without_panic(|| (command.run)(&context))?? {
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
        let tasks = context.checked_tasks(&self.entity_type, writes).map_err(exception)?;
        let mut after = Vec::new();
        if let Change::Whole(state) = &state {
            self.check_state(state)?;
            after = self.values(state)?;
        }
        let before = call.state.text().filter(|_| call.exists).map(|state| self.values(state).ok());
        let is_same =
            self.unique.is_empty() || before.as_ref().and_then(Option::as_ref) == Some(&after);
        let before = before.map(Option::unwrap_or_default);
        let unique = (!is_same).then(|| Box::new(UniqueChange { before, after }));
        Ok(Decision::Accept { response, state, unique, tasks })
    }

    fn check_state(&self, state: &Json) -> Result<(), Failure> {
        self.state
            .as_ref()
            .map_or(Ok(()), |schema| schema.check(state))
            .map_err(Failure::StateInvalid)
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

impl Execute for &Code {
    fn creates(&self, command: &CommandName) -> Option<Creates> {
        self.commands.get(command).map(|command| command.creates)
    }

    fn execute(&mut self, call: batch::Call<'_>) -> Result<Decision, Failure> {
        let command = self.commands.get(call.command).ok_or(Failure::UnknownCommand)?;
        self.call(command, call)
    }

    fn reads(&self, command: &CommandName) -> bool {
        self.commands.get(command).is_some_and(|command| command.reads)
    }

    fn reshape(&mut self, _: &EntityId, state: &Json, shape: u32) -> Result<Json, Failure> {
        let mut state = read(state, Failure::StateInvalid)?;
        without_panic(|| self.reshape[shape as usize](&mut state))?;
        write(&state, Failure::StateInvalid)
    }

    fn check(&mut self, state: &Json) -> Result<(), Failure> {
        self.check_state(state)
    }

    fn unique(&mut self, state: &Json) -> Result<Vec<UniqueValue>, Failure> {
        self.values(state)
    }
}

struct NativeHandlers {
    description: Description,
    code: Arc<Code>,
}

#[async_trait]
impl Handlers for NativeHandlers {
    fn description(&self) -> &Description {
        &self.description
    }

    fn is_internal(&self, command: &CommandName) -> bool {
        self.code.commands.get(command).is_some_and(|command| command.is_internal)
    }

    async fn run(&self, work: Work) -> Result<Ran, HandlersUnavailable> {
        let code = self.code.clone();
        let running = tokio::task::spawn_blocking(move || Ran::whole(work, &mut &*code));
        running.await.map_err(|error| HandlersUnavailable(error.to_string()))
    }
}

#[cfg(test)]
mod tests;
