//! The interface that handlers implement, whatever their language.

use async_trait::async_trait;
use quokka_core::execute::Execute;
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
    /// The schema version: the number of migration functions in `reshape`.
    pub shape: u32,
    /// A hash of `unique`, `expires` and `retention`, on which all writers must agree, or `None`
    /// if the type has none of them.
    pub unique: Option<String>,
    /// Identifies the individual `reshape` and `unique` functions.
    pub functions: Functions,
    /// The schemas of states, requests and responses.
    pub schemas: Schemas,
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
}

/// The handlers of one entity type, at one version of their code.
#[async_trait]
pub trait Handlers: Any + Send + Sync {
    /// Describes the type and its commands.
    fn description(&self) -> &Description;

    /// The entity type.
    fn entity_type(&self) -> &EntityType {
        &self.description().entity_type
    }

    /// The version of the code.
    fn version(&self) -> &HandlerVersion {
        &self.description().version
    }

    /// The commands, and whether each one creates entities.
    fn commands(&self) -> &BTreeMap<CommandName, Creates> {
        &self.description().commands
    }

    /// Whether only the server may send this command. [`Handlers::run`] runs it regardless, so that
    /// tests and replays can.
    fn is_internal(&self, _command: &CommandName) -> bool {
        false
    }

    /// What a command may run and read. `None` unless it is a transaction.
    fn uses(&self, _command: &CommandName) -> Option<&Uses> {
        None
    }

    /// The `query` export, which the views crate validates. `None` unless the type is queryable.
    fn query(&self) -> Option<&Json> {
        None
    }

    /// Whether documents expire, and how long events are kept.
    fn lifetime(&self) -> Lifetime {
        Lifetime::default()
    }

    /// The maximum length of an entity id.
    fn entity_id_max(&self) -> usize {
        self.description().entity_id_max
    }

    /// As [`Handlers::texts`].
    #[deprecated = "use `texts`, which does not keep a copy of the files that types share"]
    fn files(&self) -> Option<&BTreeMap<String, String>> {
        None
    }

    /// The source of the module and all its imports. `None` for Rust handlers.
    fn texts(&self) -> Option<Texts<'_>> {
        #[expect(deprecated, reason = "programs may implement only `files`")]
        let files = self.files()?;
        Some(files.iter().map(|(file, text)| (file.as_str(), text.as_str())).collect_tree())
    }

    /// A copy of [`Handlers::texts`], to store it.
    fn copy_files(&self) -> Option<BTreeMap<String, String>> {
        Some(
            self.texts()?.into_iter().map(|(file, text)| (file.into(), text.into())).collect_tree(),
        )
    }

    /// The path and the source of the module itself. `None` for Rust handlers.
    fn module_source(&self) -> Option<(&str, &str)> {
        let (texts, name) = (self.texts()?, self.entity_type());
        let find = |extension| texts.get_key_value(format!("{name}.{extension}").as_str());
        find("js").or_else(|| find("ts")).map(|(file, text)| (*file, *text))
    }

    /// For the wrapper of a view, the fields that the view's source names in `set`.
    fn set_fields(&self) -> Vec<&str> {
        Vec::new()
    }

    /// The names of the functions of `reshape`, in order; empty if they are an unnamed list.
    fn reshape_names(&self) -> &[String] {
        &[]
    }

    /// The top-level fields of the state schema in the order in which the code declares them, which
    /// [`Schemas`] does not keep. Empty if it is unknown.
    fn field_order(&self) -> &[String] {
        &[]
    }

    /// Whether a command is known to store its request, unchanged, as the whole state.
    fn replaces_state(&self, _command: &CommandName) -> bool {
        false
    }

    /// Lint warnings about the code. They do not prevent it from being served.
    fn warnings(&self) -> &[String] {
        &[]
    }

    /// Whether the type's code was removed. Its entities remain readable, but it has no commands.
    fn is_retired(&self) -> bool {
        false
    }

    /// Whether a command is likely to hang on this entity, because it recently did so on this or
    /// other entities. Called for every command, so it must be fast.
    fn is_suspect(&self, _entity_id: &EntityId, _command: &CommandName) -> bool {
        false
    }

    /// Runs all commands of the batch in order, as specified by [`Work::run_next`].
    ///
    /// JavaScript handlers are stopped at their resource limits. The call as a whole fails only if
    /// no handler could run, for example because no process can be started. It then has no effect.
    async fn run(&self, work: Work) -> Result<Ran, HandlersUnavailable>;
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
        let outcomes = std::iter::from_fn(|| work.run_next(handlers)).collect();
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
