//! What quokka asks of handlers, whatever they are written in.

use async_trait::async_trait;
use quokka_core::batch::Execute;
use quokka_core::{
    CommandName, Creates, EntityId, EntityType, HandlerVersion, Json, Outcome, State, Work,
};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// An entity type and its commands, at one version of their code.
#[derive(Debug, Clone)]
pub struct Description {
    /// The entity type.
    pub entity_type: EntityType,
    /// The version of the code.
    pub version: HandlerVersion,
    /// The commands, each with the entities that it is for.
    pub commands: BTreeMap<CommandName, Creates>,
    /// The longest entity id of this type.
    pub entity_id_max: usize,
    /// The commands that only read.
    pub reads: BTreeSet<CommandName>,
    /// How many functions its `reshape` has.
    pub shape: u32,
    /// Changes with the functions of `unique`; none where it has none.
    pub unique: Option<String>,
    /// What tells those functions apart.
    pub functions: Functions,
    /// What its documents look like.
    pub schemas: Schemas,
}

/// The JSON Schemas of an entity type, as they were written.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Schemas {
    /// Of its states.
    pub state: Option<Json>,
    /// Of its commands.
    pub commands: BTreeMap<CommandName, CommandSchemas>,
}

/// Those of one command.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct CommandSchemas {
    /// Of its requests.
    pub request: Option<Json>,
    /// Of its responses.
    pub response: Option<Json>,
    /// Of the details of its rejections, by their codes; none where it does not declare them.
    pub rejects: Option<BTreeMap<String, Json>>,
}

/// The functions of `reshape` and `unique`.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Functions {
    /// Their texts without white space; none of code that is part of a program.
    pub reshape: Vec<String>,
    /// Their names.
    pub unique: Vec<String>,
}

/// The handlers of one entity type, at one version of their code.
#[async_trait]
pub trait Handlers: Send + Sync + 'static {
    /// What is known of the type before any command runs.
    fn description(&self) -> &Description;

    /// The entity type.
    fn entity_type(&self) -> &EntityType {
        &self.description().entity_type
    }

    /// The version of the code.
    fn version(&self) -> &HandlerVersion {
        &self.description().version
    }

    /// The commands it knows.
    fn commands(&self) -> &BTreeMap<CommandName, Creates> {
        &self.description().commands
    }

    /// The longest entity id of this type.
    fn entity_id_max(&self) -> usize {
        self.description().entity_id_max
    }

    /// Its module and all that this imports, by their paths; none where it is part of a program.
    fn files(&self) -> Option<&BTreeMap<String, String>> {
        None
    }

    /// The names of the functions of `reshape`, in order; empty if they are an unnamed list.
    fn reshape_names(&self) -> &[String] {
        &[]
    }

    /// What in its code cannot work as it is meant, in words. It is served all the same.
    fn warnings(&self) -> &[String] {
        &[]
    }

    /// Whether the type's code is gone: its entities are read, and it takes no commands.
    fn is_retired(&self) -> bool {
        false
    }

    /// Whether a command is likely to hang on this entity, as it did lately here or elsewhere.
    /// Asked for every command, so it must be quick.
    fn is_suspect(&self, _entity_id: &EntityId, _command: &CommandName) -> bool {
        false
    }

    /// Runs all tasks of the batch, in order, by the rule of [`Work::run_next`].
    ///
    /// Ends within the limits given for handlers, whatever a handler does. Fails as a whole only
    /// where no handler could be run at all (no process can be started); nothing has happened then.
    async fn run(&self, work: Work) -> Result<Ran, HandlersUnavailable>;
}

/// What a run of a batch made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ran {
    /// One for each task.
    pub outcomes: Vec<Outcome>,
    /// Each entity's whole state after the last task; none where it does not exist.
    pub states: Vec<Option<Json>>,
}

impl Ran {
    /// Runs all tasks of a batch by handlers that tell every state as a whole.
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

/// No handler can be run now; trying again later may help.
#[derive(Debug, Clone, thiserror::Error)]
#[error("handlers cannot be run: {0}")]
pub struct HandlersUnavailable(pub String);

/// The handlers of all entity types: what a reload replaces as a whole.
pub type HandlerSet = BTreeMap<EntityType, Arc<dyn Handlers>>;

/// [`Description::unique`] of functions with these names and texts. Indents and ends of lines do
/// not count.
pub(super) fn name_unique<'f>(
    functions: impl Iterator<Item = (&'f str, &'f str)>,
) -> Option<String> {
    let functions: BTreeMap<&str, &str> = functions.collect();
    let mut hash = Sha256::new();
    for (name, text) in &functions {
        hash.update(format!("{name}\0{}\0", text.split_whitespace().collect::<Vec<_>>().join(" ")));
    }
    (!functions.is_empty()).then(|| data_encoding::HEXLOWER.encode(&hash.finalize()[..8]))
}
