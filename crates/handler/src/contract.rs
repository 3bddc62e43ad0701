//! The interface that handlers implement, whatever their language.

use async_trait::async_trait;
use quokka_core::execute::Execute;
use quokka_core::ids::ENTITY_ID_LIMIT;
use quokka_core::lifetime::Lifetime;
use quokka_core::transaction::Uses;
use quokka_core::{
    CollectTree, CommandName, Creates, EntityId, EntityType, HandlerVersion, Json, Outcome, State,
    Work,
};
use sha2::{Digest, Sha256};
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// An entity type and its commands, at one version of their code.
#[derive(Debug, Clone)]
pub struct Description {
    /// The entity type.
    pub entity_type: EntityType,
    /// The version of the code.
    pub version: HandlerVersion,
    /// The commands, and whether each one creates entities.
    pub commands: BTreeMap<CommandName, Creates>,
    /// The maximum length of an entity id.
    pub entity_id_max: usize,
    /// The read-only commands.
    pub reads: BTreeSet<CommandName>,
    /// The commands that only the server may send. [`Handlers::run`] runs them regardless, so that
    /// tests and replays can.
    pub internal: BTreeSet<CommandName>,
    /// What each transaction may run and read.
    pub uses: BTreeMap<CommandName, Uses>,
    /// The commands that are known to store their request, unchanged, as the whole state.
    pub replacing_state: BTreeSet<CommandName>,
    /// The `query` export, which the views crate validates. `None` unless the type is queryable.
    pub query: Option<Json>,
    /// Whether documents expire, and how long events are kept.
    pub lifetime: Lifetime,
    /// The schema version: the number of migration functions in `reshape`.
    pub shape: u32,
    /// The names of the functions of `reshape`, in order; empty if they are an unnamed list.
    pub reshape_names: Vec<String>,
    /// A hash of `unique`, `expires` and `retention`, on which all writers must agree, or `None`
    /// if the type has none of them.
    pub unique: Option<String>,
    /// Identifies the individual `reshape` and `unique` functions.
    pub functions: Functions,
    /// The schemas of states, requests and responses.
    pub schemas: Schemas,
    /// The top-level fields of the state schema in the order in which the code declares them, which
    /// [`Schemas`] does not keep. Empty if it is unknown.
    pub field_order: Vec<String>,
    /// For the wrapper of a view, the fields that the view's source names in `set`.
    pub set_fields: BTreeSet<String>,
    /// For the wrapper of a view, false if its `map` is known not to read the caller of an event.
    pub may_read_caller: bool,
    /// The source of the module and all its imports. `None` for Rust handlers.
    pub source: Option<Source>,
    /// Lint warnings about the code. They do not prevent it from being served.
    pub warnings: Vec<String>,
    /// Whether the type's code was removed. Its entities remain readable, but it has no commands.
    pub is_retired: bool,
}

impl Description {
    /// Describes a type that has no commands, declares nothing, and allows the longest ids.
    pub fn new(entity_type: EntityType, version: HandlerVersion) -> Description {
        Description {
            entity_type,
            version,
            commands: BTreeMap::new(),
            entity_id_max: ENTITY_ID_LIMIT,
            reads: BTreeSet::new(),
            internal: BTreeSet::new(),
            uses: BTreeMap::new(),
            replacing_state: BTreeSet::new(),
            query: None,
            lifetime: Lifetime::default(),
            shape: 0,
            reshape_names: Vec::new(),
            unique: None,
            functions: Functions::default(),
            schemas: Schemas::default(),
            field_order: Vec::new(),
            set_fields: BTreeSet::new(),
            may_read_caller: true,
            source: None,
            warnings: Vec::new(),
            is_retired: false,
        }
    }
}

/// The files of a module. Modules that import the same file share its text.
#[derive(Debug, Clone)]
pub struct Source {
    /// The path of the module's own file.
    pub(crate) file: String,
    /// The contents of that file and of all its imports, by path.
    pub(crate) texts: BTreeMap<String, Arc<str>>,
}

/// The JSON Schemas of an entity type, as written in its code.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Schemas {
    /// The state schema.
    pub state: Option<Json>,
    /// The schemas of each command.
    pub commands: BTreeMap<CommandName, CommandSchemas>,
}

/// The JSON Schemas of one command.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct CommandSchemas {
    /// The request schema.
    pub request: Option<Json>,
    /// The response schema.
    pub response: Option<Json>,
    /// The schema of the details of each rejection code, or `None` if `rejects` is not declared.
    pub rejects: Option<BTreeMap<String, Json>>,
}

/// The functions of `reshape` and `unique`.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Functions {
    /// The source of each `reshape` function, without whitespace. Empty for Rust handlers.
    pub reshape: Vec<String>,
    /// The names of the `unique` functions.
    pub unique: Vec<String>,
    /// A hash of the code that they may depend on. `None` if their own source determines their
    /// results, and for Rust handlers.
    pub unique_inputs: Option<String>,
    /// The paths of the fields that `unique` and `expires` are known to read, each with the export
    /// that reads it, such as `unique.email`.
    pub fields: Vec<(String, Vec<String>)>,
}

/// The handlers of one entity type, at one version of their code.
#[async_trait]
pub trait Handlers: Any + Send + Sync {
    /// Describes the type and its commands.
    fn description(&self) -> &Description;

    /// Whether a command is likely to hang on this entity, because it recently did so on this or
    /// other entities. Called for every command, so it must be fast.
    fn is_suspect(&self, _entity_id: &EntityId, _command: &CommandName) -> bool {
        false
    }

    /// How long a command has recently taken, without the round trip to its process or thread. Zero
    /// if that is unknown.
    fn time_per_command(&self) -> Duration {
        Duration::ZERO
    }

    /// Runs all commands of the batch in order, as specified by [`Work::run_next`].
    ///
    /// JavaScript handlers are stopped at their resource limits. The call as a whole fails only if
    /// no handler could run, for example because no process can be started. It then has no effect.
    async fn run(&self, work: Work) -> Result<Ran, HandlersUnavailable>;
}

/// Shorthands for the [`Description`].
impl dyn Handlers {
    /// The entity type.
    pub fn entity_type(&self) -> &EntityType {
        &self.description().entity_type
    }

    /// The version of the code.
    pub fn version(&self) -> &HandlerVersion {
        &self.description().version
    }

    /// The commands, and whether each one creates entities.
    pub fn commands(&self) -> &BTreeMap<CommandName, Creates> {
        &self.description().commands
    }

    /// The maximum length of an entity id.
    pub fn entity_id_max(&self) -> usize {
        self.description().entity_id_max
    }

    /// Whether only the server may send this command.
    pub fn is_internal(&self, command: &CommandName) -> bool {
        self.description().internal.contains(command)
    }

    /// What a command may run and read. `None` unless it is a transaction.
    pub fn uses(&self, command: &CommandName) -> Option<&Uses> {
        self.description().uses.get(command)
    }

    /// The `query` export. `None` unless the type is queryable.
    pub fn query(&self) -> Option<&Json> {
        self.description().query.as_ref()
    }

    /// Whether documents expire, and how long events are kept.
    pub fn lifetime(&self) -> Lifetime {
        self.description().lifetime
    }

    /// The names of the functions of `reshape`.
    pub fn reshape_names(&self) -> &[String] {
        &self.description().reshape_names
    }

    /// Lint warnings about the code.
    pub fn warnings(&self) -> &[String] {
        &self.description().warnings
    }

    /// Whether the type's code was removed.
    pub fn is_retired(&self) -> bool {
        self.description().is_retired
    }

    /// The source of the module and all its imports. `None` for Rust handlers.
    pub fn texts(&self) -> Option<Texts<'_>> {
        let Source { texts, .. } = self.description().source.as_ref()?;
        Some(texts.iter().map(|(file, text)| (file.as_str(), &**text)).collect_tree())
    }

    /// A copy of the texts, to store it.
    pub fn copy_files(&self) -> Option<BTreeMap<String, String>> {
        let Source { texts, .. } = self.description().source.as_ref()?;
        Some(texts.iter().map(|(file, text)| (file.clone(), text.to_string())).collect_tree())
    }

    /// The path and the source of the module itself. `None` for Rust handlers.
    pub fn module_source(&self) -> Option<(&str, &str)> {
        let Source { file, texts } = self.description().source.as_ref()?;
        Some((file, texts.get(file)?))
    }
}

/// The contents of source files, by path.
pub type Texts<'t> = BTreeMap<&'t str, &'t str>;

/// The result of running a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ran {
    /// One outcome per command.
    pub outcomes: Vec<Outcome>,
    /// The full state of each entity after the last command, or `None` if it does not exist.
    pub states: Vec<Option<Json>>,
}

impl Ran {
    /// Runs a batch with handlers that always return full states, never patches.
    pub fn whole(mut work: Work, handlers: &mut (impl Execute + ?Sized)) -> Ran {
        let began = Instant::now();
        let mut outcomes = Vec::with_capacity(work.tasks.len());
        while let Some(outcome) = work.run_next(handlers) {
            outcomes.push(outcome);
            work.check_time(began.elapsed());
        }
        let states = work
            .entities
            .into_iter()
            .map(|entity| entity.state.as_ref().and_then(State::text).cloned())
            .collect();
        Ran { outcomes, states }
    }
}

/// Handlers cannot run at the moment. A retry may succeed.
#[derive(Debug, Clone, thiserror::Error)]
#[error("cannot run handlers: {0}")]
pub struct HandlersUnavailable(pub String);

impl HandlersUnavailable {
    /// The source of a transaction's entities has aborted it.
    pub(crate) fn not_fetched() -> HandlersUnavailable {
        HandlersUnavailable("an entity of the transaction could not be loaded".into())
    }
}

/// Why a command with `uses` fails at its first call if no driver runs it.
pub(crate) const NEEDS_TRANSACTION: &str =
    "the command uses other entities, so it must run as a transaction";

/// The handlers of all entity types. A reload replaces the whole set.
pub type HandlerSet = BTreeMap<EntityType, Arc<dyn Handlers>>;

/// Computes [`Description::unique`] from the names and sources of the functions. Indentation and
/// line endings do not affect the hash.
pub(super) fn name_unique<'f>(
    functions: impl Iterator<Item = (&'f str, &'f str)>,
    expires: Option<&str>,
    lifetime: Lifetime,
) -> Option<String> {
    let history = lifetime.history.map(|period| period.as_millis().to_string());
    let mut functions: BTreeMap<&str, &str> = BTreeMap::<&'f str, &'f str>::from_iter(functions);
    functions.extend(expires.map(|text| ("\0expires", text)));
    functions.extend(history.as_deref().map(|text| ("\0retention", text)));
    let mut hash = Sha256::new();
    for (name, text) in &functions {
        hash.update(format!("{name}\0{}\0", text.split_whitespace().collect::<Vec<_>>().join(" ")));
    }
    (!functions.is_empty()).then(|| data_encoding::HEXLOWER.encode(&hash.finalize()[..8]))
}
