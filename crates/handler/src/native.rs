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

mod code;
mod context;
mod failure;
mod field_names;
#[path = "../assets/finite.rs"]
mod finite;
mod merge;
mod rejection;
mod tasks;

pub(crate) use code::{Code, NativeHandlers};
pub use context::Context;
pub use rejection::Rejection;
pub use tasks::{Call, Fired, Job, Timer};

use super::contract::{CommandSchemas, Functions, Schemas, name_unique};
use super::random::RandomKey;
use super::schema::Schema;
use super::{Description, Handlers};
use code::{Command, Migration, Run, Unique, call, read, write};
use quokka_core::ids::{ENTITY_ID_DEFAULT_MAX, ENTITY_ID_LIMIT};
use quokka_core::lifetime::Lifetime;
use quokka_core::transaction::Uses;
use quokka_core::{CollectTree, CommandName, Creates, EntityType, Failure, HandlerVersion, Json};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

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
    reshape: Vec<Migration>,
    unique: BTreeMap<String, Unique>,
    query: Option<Json>,
    expires: Option<Unique>,
    lifetime: Lifetime,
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
        Entity {
            name: entity_type.into(),
            version: None,
            entity_id_max: ENTITY_ID_DEFAULT_MAX,
            commands: BTreeMap::new(),
            state: None,
            reshape: Vec::new(),
            unique: BTreeMap::new(),
            query: None,
            expires: None,
            lifetime: Lifetime::default(),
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

    /// Hides a command from clients, who get `unknown-command`. Transactions, timers and the
    /// results of calls can still run it.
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

    /// Makes a command a transaction, and declares what it may use: `"type.command"` allows
    /// [`Context::run`], and `"type"` allows [`Context::read`].
    ///
    /// The command must already have been added. Its handler starts again after each call, so it
    /// must be deterministic.
    #[must_use]
    pub fn uses<'t>(mut self, command: &str, targets: impl IntoIterator<Item = &'t str>) -> Entity {
        if cfg!(panic = "abort") {
            self.errors.push("transactions need a build with panic = \"unwind\"".into());
        }
        match self.commands.get_mut(command) {
            Some(found) => {
                self.errors.extend(targets.into_iter().filter_map(|it| found.uses.add(it).err()))
            }
            None => self.errors.push(format!("cannot set the uses of unknown command {command}")),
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

    /// Deletes a document at the `time` that its state gives: milliseconds since 1970, a value that
    /// serializes as an RFC 3339 string, or `None` for never.
    ///
    /// Change [`Entity::version`] whenever you change the function. Otherwise stored documents do
    /// not expire before their former times.
    #[must_use]
    pub fn expires<S: DeserializeOwned, T: Serialize>(
        mut self,
        time: impl Fn(S) -> T + Send + Sync + 'static,
    ) -> Entity {
        self.lifetime.expires = true;
        self.expires = Some(Box::new(move |state| {
            let time = time(read(state, Failure::StateInvalid)?);
            // NaN is as invalid as any other value that is not a time.
            Ok(tasks::exact(&time).unwrap_or_else(|_| Json::empty_object()))
        }));
        self
    }

    /// Permanently drops events that are older than `history`, except those that hold a current
    /// state. A command id is then idempotent only within that period.
    ///
    /// The setting `entities.allow_retention` must allow it.
    #[must_use]
    pub fn retention(mut self, history: Duration) -> Entity {
        self.lifetime.history = Some(history);
        self
    }

    /// Makes the documents of this type queryable at `GET /v1/entities/TYPE`.
    ///
    /// The definition has the same fields as the `query` export of a JavaScript module, such as
    /// `json!({ "indexes": [["owner"]] })`. It is validated when the server starts.
    #[must_use]
    pub fn query(mut self, definition: &serde_json::Value) -> Entity {
        let text = Json::from_serialize(definition);
        self.query = text.map_err(|error| self.errors.push(format!("query: {error}"))).ok();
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
                let command = Command {
                    creates,
                    reads: false,
                    is_internal: false,
                    uses: Uses::default(),
                    run,
                    request: None,
                };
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
        let Entity { name, commands, state, reshape, unique, expires, mut errors, .. } = self;
        if commands.is_empty() && errors.is_empty() {
            errors.push("at least one command is required".into());
        }
        let entity_type = EntityType::new(&name).map_err(|error| errors.push(error.to_string()));
        let (Ok(entity_type), true) = (entity_type, errors.is_empty()) else {
            return Err(EntityError { entity_type: name, errors });
        };
        let shape = reshape.len() as u32;
        let names = unique.keys().map(|name| (name.as_str(), ""));
        let unique_by = name_unique(names, expires.as_ref().map(|_| ""), self.lifetime);
        let version = self.version.unwrap_or_else(|| {
            let (shape, unique) = (shape.to_string(), unique_by.as_deref().unwrap_or_default());
            let names = commands.keys().map(CommandName::as_str);
            default_version([entity_type.as_str(), &shape, unique].into_iter().chain(names))
        });
        let reading = commands.iter().filter(|(_, command)| command.reads);
        let creates =
            commands.iter().map(|(name, command)| (name.clone(), command.creates)).collect_tree();
        let mut schemas = Schemas { state: state.as_ref().map(Schema::text), ..Schemas::default() };
        for (name, command) in &commands {
            let request = command.request.as_ref().map(Schema::text);
            schemas.commands.insert(name.clone(), CommandSchemas { request, ..Default::default() });
        }
        let internal = commands.iter().filter(|(_, command)| command.is_internal);
        let transactions = commands.iter().filter(|(_, command)| !command.uses.is_empty());
        let description = Description {
            commands: creates,
            entity_id_max: self.entity_id_max,
            reads: reading.map(|(name, _)| name.clone()).collect_tree(),
            internal: internal.map(|(name, _)| name.clone()).collect_tree(),
            uses: transactions.map(|(name, it)| (name.clone(), it.uses.clone())).collect_tree(),
            query: self.query,
            lifetime: self.lifetime,
            shape,
            unique: unique_by,
            schemas,
            functions: Functions {
                unique: unique.keys().cloned().collect(),
                ..Functions::default()
            },
            ..Description::new(entity_type.clone(), HandlerVersion(version.into()))
        };
        let code =
            Arc::new(Code { entity_type, commands, state, reshape, unique, expires, random });
        Ok(Arc::new(NativeHandlers { description, code, cost: Default::default() }))
    }
}

fn default_version<'p>(parts: impl Iterator<Item = &'p str>) -> String {
    let mut hash = Sha256::new();
    for part in [env!("CARGO_PKG_VERSION")].into_iter().chain(parts) {
        hash.update(part);
        hash.update([0]);
    }
    data_encoding::HEXLOWER.encode(&hash.finalize()[..8])
}

#[cfg(test)]
mod tests;
