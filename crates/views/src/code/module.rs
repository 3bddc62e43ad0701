//! Loads a directory of view modules. Their functions run like handlers: in handler processes, and
//! under the same limits.
//!
//! Each module is wrapped in one that exposes its definition and its function as commands, so
//! everything that holds for handlers holds for views. One command maps many events, which is much
//! cheaper than one command each. Only if it fails are the events mapped one by one, to find the
//! cause.

use super::imports;
use crate::catalog::{Code, Shapes};
use crate::collection::documents;
use crate::collection::spare_fields::SpareFields;
use crate::definition::{Definition, FIELDS, KnownNames, search};
use crate::rows::change::{self, Change};
use async_trait::async_trait;
use futures_util::future::join_all;
use quokka_core::{
    AfterRefusal, CollectTree, CommandId, CommandName, EntityId, EntityType, Event, EventOutcome,
    Failure, Invocation, Json, LoadedEntity, Outcome, Work,
};
use quokka_handler::js::{
    self, LoadError, Options, Problem, Sources, VIEWS_DIRECTORY as DIRECTORY,
};
use quokka_handler::{HandlerSet, Handlers, HandlersUnavailable};
use quokka_platform::task::{self, BoxFuture};
use quokka_storage::log::Entry;
use serde_json::value::RawValue;
use serde_path_to_error::Segment;
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// The most events that one command maps, and their approximate maximum size in bytes.
const EVENTS_MAX: usize = 100;
const EVENTS_BYTES_MAX: usize = 1 << 20;
/// How many commands run at once.
const COMMANDS_MAX: usize = 4;
/// The most bytes that one command may return.
const BYTES_MAX: usize = 8 << 20;
/// Mapping stops at about this many bytes of changes, until those are applied.
const CHANGES_BYTES_MAX: usize = 8 << 20;
/// About how many bytes a change takes in memory in addition to its JSON.
const CHANGE_OVERHEAD: usize = 256;

/// What each event changes in a view, or why its function failed.
pub(crate) type Mapped = Vec<Result<Vec<Change>, String>>;

/// Maps events to row changes.
#[async_trait]
pub trait Map: Send + Sync + 'static {
    /// Returns one result for each event, in order.
    async fn map(&self, entries: &[Arc<Entry>]) -> Result<Mapped, HandlersUnavailable>;

    /// False if the changes are known not to depend on the caller of an event.
    fn may_read_caller(&self) -> bool {
        true
    }

    /// Like [`Map::map`], but may stop after any event once the changes use too much memory.
    async fn map_prefix(&self, entries: &[Arc<Entry>]) -> Result<Mapped, HandlersUnavailable> {
        let mut mapped = self.map(entries).await?;
        mapped.resize(entries.len(), Ok(Vec::new()));
        Ok(mapped)
    }
}

/// A loaded view module.
#[derive(Clone)]
pub struct Module {
    /// The view's name.
    pub name: EntityType,
    /// What the module declares.
    pub definition: Arc<Definition>,
    /// Changes whenever the code does.
    pub version: String,
    /// The source files of its directory, or `None` if it is generated or written in Rust.
    pub files: Option<Arc<Code>>,
    /// Warnings about its code. The view is served regardless.
    pub warnings: Vec<String>,
    /// Errors in its source that would otherwise appear only when events arrive. Each names its
    /// file.
    pub problems: Vec<Problem>,
    /// Maps events to changes.
    pub map: Arc<dyn Map>,
    /// The schema versions of the generation that it runs for, or `None` for the active ones.
    pub(crate) shapes: Option<Shapes>,
    /// The preparation that has the migrations to those versions until they are active.
    pub(crate) preparation: Option<u64>,
    /// What the view of a type may store beyond its definition.
    pub(crate) spare_fields: SpareFields,
}

impl Module {
    /// A view without source files. Column positions depend on the definition, so a changed
    /// definition is a new version even if `function`, the version of `map`, is the same.
    pub(crate) fn compiled(
        name: EntityType,
        function: &str,
        definition: Arc<Definition>,
        map: Arc<dyn Map>,
    ) -> Module {
        let hash = Sha256::digest(format!("{function}\n{}", definition.fingerprint()));
        let version = data_encoding::HEXLOWER.encode(&hash[..8]);
        Module {
            name,
            definition,
            version,
            files: None,
            warnings: Vec::new(),
            problems: Vec::new(),
            map,
            shapes: None,
            preparation: None,
            spare_fields: SpareFields::default(),
        }
    }

    /// Whether it is the generated view of a queryable type. Each event then replaces or deletes
    /// the row with its entity's id, so earlier events never matter.
    pub(crate) fn is_generated(&self) -> bool {
        documents::type_of(self.name.as_str()).is_some()
    }

    /// Whether an event changes the view. A rejection changes only the version of a document.
    pub fn applies(&self, event: &Event) -> bool {
        event.outcome == EventOutcome::Accepted || (self.is_generated() && event.state.is_some())
    }

    /// Whether an event removes what its entity has contributed, instead of being mapped.
    pub fn is_undone_by(&self, event: &Event) -> bool {
        event.is_deletion() && !self.definition.retain
    }

    /// Whether an event ends what its entity has contributed before.
    pub fn ends_contributions(&self, event: &Event) -> bool {
        self.is_undone_by(event) || (self.definition.replace && self.applies(event))
    }

    /// Maps the events whose states could be migrated. The others fail with that reason.
    pub(crate) async fn map_migrated(
        &self,
        shaped: Vec<Result<Arc<Entry>, String>>,
    ) -> Result<Mapped, HandlersUnavailable> {
        let given: Vec<Arc<Entry>> = shaped.iter().flatten().cloned().collect();
        let mut mapped = self.map.map(&given).await?.into_iter();
        let mut next = |_| mapped.next().unwrap_or(Ok(Vec::new()));
        Ok(shaped.into_iter().map(|entry| entry.and_then(&mut next)).collect())
    }
}

/// The source of a module that exposes a view's exports as commands. It is hashed into the version
/// of the view, so it must not change: every view would count as new code, which cannot be built if
/// retention has dropped its events.
fn hashed_wrapper(name: &str) -> String {
    format!(
        "import * as module from \"./{DIRECTORY}{name}\";
const view = module.default;
const define = () => {{
  if (typeof view !== \"object\" || view === null) throw new TypeError(\"the module has no `export default {{ … }}`\");
  if (typeof view.map !== \"function\") throw new TypeError(\"the view has no function `map(event)`\");
  if (Object.prototype.toString.call(view.map) !== \"[object Function]\") throw new TypeError(\"map must be a plain function, neither async nor a generator\");
  const {{ map, ...definition }} = view;
  return definition;
}};
export const commands = {{
  define: {{ creates: \"if-missing\", handle: define }},
  map: {{ creates: \"if-missing\", handle: (state, events) => events.map((event) => copy(view.map(event) ?? null)) }},
}};
// What a function returns for one event may be changed by it for the next one.
function copy(value) {{
  if (Array.isArray(value)) return value.map(copy);
  if (typeof value !== \"object\" || value === null || Object.getPrototypeOf(value) !== Object.prototype) return value;
  return Object.fromEntries(Object.entries(value).map(([name, member]) => [name, copy(member)]));
}}
"
    )
}

/// The wrapper that runs. It also turns the columns that are set to `undefined` into `null`, which
/// JSON would omit. A field that is not a column stays omitted.
fn wrapper(name: &str) -> String {
    let with_nulls = "function withNulls(returned) {
  if (Array.isArray(returned)) return returned.map(withNulls);
  const set = returned?.set;
  if (typeof set !== \"object\" || set === null) return returned;
  const isCleared = (name) => set[name] === undefined && Object.hasOwn(view.columns ?? {}, name);
  const nulls = Object.keys(set).filter(isCleared).map((name) => [name, null]);
  if (nulls.length === 0) return returned;
  return { ...returned, set: { ...set, ...Object.fromEntries(nulls) } };
}
";
    hashed_wrapper(name).replace("view.map(event)", "withNulls(view.map(event))") + with_nulls
}

/// The version of a view, given its loaded wrapper and the name of its own file.
fn version_of(handlers: &dyn Handlers, file: &str) -> String {
    let name = handlers.entity_type();
    let texts = handlers.texts().unwrap_or_default().into_iter();
    let files = texts.map(|(file, text)| (file.to_owned(), text.to_owned())).collect_tree();
    let mut sources = Sources { files, modules: vec![name.clone()] };
    sources.files.insert(format!("{name}.js"), hashed_wrapper(file));
    let imports: BTreeSet<String> = sources.files.keys().cloned().collect_tree();
    sources.version(name, &imports)
}

/// Reads the view modules in a directory, and what they import from the entities directory.
pub async fn read_sources(directory: &Path, entities: Option<&Path>) -> Result<Sources, LoadError> {
    let (path, entities) = (directory.to_owned(), entities.map(Path::to_owned));
    let read = task::run_blocking(move || read_with_imports(&path, entities.as_deref())).await;
    read.map_err(|error| LoadError::Process(error.to_string()))?.map_err(LoadError::Sources)
}

/// Like [`read_sources`], with blocking I/O.
pub fn read_with_imports(
    directory: &Path,
    entities: Option<&Path>,
) -> Result<Sources, Vec<Problem>> {
    let mut sources = Sources::read(directory)?;
    if let Some(entities) = entities {
        imports::add_imported(&mut sources, directory, entities);
    }
    Ok(sources)
}

/// Loads modules from their sources. `label` names their processes. The entity types and sinks that
/// they refer to are checked if `known` is given.
pub fn load<'a>(
    own: &'a Sources,
    label: &'a str,
    known: Option<&'a KnownNames>,
    options: &'a Options,
) -> BoxFuture<'a, Result<Vec<Module>, LoadError>> {
    Box::pin(async move {
        let loaded: HandlerSet = js::load_view_wrappers(&wrapped(own), label, options)
            .await
            .map_err(|error| match error {
                LoadError::Sources(problems) => LoadError::Sources(
                    problems.into_iter().map(|problem| in_directory(own, problem)).collect(),
                ),
                error @ LoadError::Process(_) => error,
            })?;
        let (mut modules, mut problems) = (Vec::new(), Vec::new());
        let directory = format!("{}/", label.trim_end_matches('/'));
        let wrapped_directory = format!("{directory}{DIRECTORY}");
        let files = Arc::new(stored_files(own, &loaded));
        for (name, handlers) in loaded {
            let file = js::module_file(&own.files, name.as_str());
            let source = own.files.get(&file).map(String::as_str).unwrap_or_default();
            let problem = |words: &[&str], message| Problem {
                file: file.clone(),
                place: js::locate(source, words),
                message,
            };
            let declared = run(&*handlers, "define", Json::null()).await;
            let declared = declared.map_err(|error| LoadError::Process(error.to_string()))?;
            let definition = match define(declared, known, problem) {
                Ok(definition) => Arc::new(definition),
                Err(found) => {
                    problems.extend(found);
                    continue;
                }
            };
            let fields = handlers.description().set_fields.iter().map(String::as_str);
            let unknown_columns = fields.filter(|name| definition.column(name).is_none());
            let unknown_columns =
                unknown_columns.map(|name| problem(&["set", name], definition.no_column(name)));
            let version = version_of(&*handlers, &file);
            let unwrapped = |warning: &String| warning.replacen(&wrapped_directory, &directory, 1);
            let warnings: Vec<String> = handlers.warnings().iter().map(unwrapped).collect();
            warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
            modules.push(Module {
                name,
                definition: definition.clone(),
                version,
                files: Some(files.clone()),
                warnings,
                problems: unknown_columns.collect(),
                map: Arc::new(JsMap { handlers, definition, chunk_events_max: EVENTS_MAX.into() }),
                shapes: None,
                preparation: None,
                spare_fields: SpareFields::default(),
            });
        }
        if problems.is_empty() { Ok(modules) } else { Err(LoadError::Sources(problems)) }
    })
}

/// The files to store with the views. They are part of a release's digest, which an `.mjs` file
/// must not change unless it is imported.
fn stored_files(own: &Sources, loaded: &HandlerSet) -> Code {
    let is_imported = |file: &str| {
        let mut imports = loaded.values().filter_map(|handlers| handlers.texts());
        imports.any(|texts| texts.contains_key(js::sibling(DIRECTORY, file).as_str()))
    };
    let mut own = own.clone();
    own.files.retain(|file, _| !file.ends_with(".mjs") || is_imported(file));
    own.needed()
}

/// Moves the modules into a subdirectory, and puts their wrappers at the top level.
fn wrapped(own: &Sources) -> Sources {
    let in_directory = own
        .files
        .iter()
        .map(|(name, text)| (js::sibling(DIRECTORY, name), text.clone()))
        .collect_tree();
    let mut sources = Sources { files: in_directory, modules: own.modules.clone() };
    for name in &sources.modules {
        let file = js::module_file(&own.files, name.as_str());
        sources.files.insert(format!("{name}.js"), wrapper(&file));
    }
    sources
}

/// An error message, with the tokens that locate it in the module's source.
type Fault = (Vec<String>, String);

/// Returns a module's definition, or all of its errors, given the result of its command `define`.
fn define(
    declared: Result<Json, String>,
    known: Option<&KnownNames>,
    problem: impl Fn(&[&str], String) -> Problem,
) -> Result<Definition, Vec<Problem>> {
    let declared = declared.map_err(|message| {
        // Drop the location: it refers to the wrapper, which users never see.
        let text = message.split_once("TypeError: ").map_or(&*message, |(_, text)| text);
        vec![problem(&["default"], text.to_owned())]
    })?;
    let definition =
        read_declaration(declared.parse().unwrap_or_default()).map_err(|(words, message)| {
            vec![problem(&Vec::from_iter(words.iter().map(String::as_str)), message)]
        })?;
    let faults = known.into_iter().flat_map(|known| definition.faults(known));
    let problems = Vec::from_iter(faults.map(|(words, message)| problem(&words, message)));
    if problems.is_empty() { Ok(definition) } else { Err(problems) }
}

/// Parses what a view declares.
pub(crate) fn read_declaration(mut declared: serde_json::Value) -> Result<Definition, Fault> {
    let mut names = declared.as_object().into_iter().flat_map(|fields| fields.keys());
    if let Some(name) = names.find(|name| !FIELDS.contains(&name.as_str())) {
        let expected = FIELDS.join("`, `");
        let message = format!("unknown field `{name}`, expected one of `{expected}`");
        return Err((vec![name.clone()], message));
    }
    let weights = search::take_weights(&mut declared).map_err(|it| (vec!["search".into()], it))?;
    let mut definition: Definition =
        serde_path_to_error::deserialize(declared).map_err(fault_of)?;
    definition.weights = weights;
    Ok(definition)
}

fn fault_of(error: serde_path_to_error::Error<serde_json::Error>) -> Fault {
    let word = |segment: &Segment| {
        if let Segment::Map { key } = segment { Some(key.clone()) } else { None }
    };
    let words: Vec<String> = error.path().iter().filter_map(word).collect();
    let path = if words.is_empty() { String::new() } else { words.join(".") + ": " };
    (words, format!("{path}{}", error.inner()))
}

fn in_directory(own: &Sources, problem: Problem) -> Problem {
    let file = own.files.keys().find(|name| js::sibling(DIRECTORY, name) == problem.file).cloned();
    let wrapped = own.modules.iter().find(|name| format!("{name}.js") == problem.file);
    let file = file.or_else(|| Some(js::module_file(&own.files, wrapped?.as_str())));
    let mut message = problem.message.replace(DIRECTORY, "");
    if message.contains("cannot import \"../") {
        message.push_str(" (views can import only from their own directory and from --entities)");
    }
    Problem { file: file.unwrap_or(problem.file), message, place: problem.place }
}

struct JsMap {
    handlers: Arc<dyn Handlers>,
    definition: Arc<Definition>,
    /// Lowered while changes are large, so that little mapping work is discarded.
    chunk_events_max: AtomicUsize,
}

#[async_trait]
impl Map for JsMap {
    fn may_read_caller(&self) -> bool {
        self.handlers.description().may_read_caller
    }

    async fn map(&self, entries: &[Arc<Entry>]) -> Result<Mapped, HandlersUnavailable> {
        let mut mapped = Vec::with_capacity(entries.len());
        while mapped.len() < entries.len() {
            mapped.extend(self.map_prefix(&entries[mapped.len()..]).await?);
        }
        Ok(mapped)
    }

    async fn map_prefix(&self, entries: &[Arc<Entry>]) -> Result<Mapped, HandlersUnavailable> {
        let (mut mapped, mut bytes) = (Vec::with_capacity(entries.len()), 0);
        for chunks in chunks(entries, self.chunk_events_max.load(Relaxed)).chunks(COMMANDS_MAX) {
            let results = join_all(chunks.iter().map(|chunk| self.map_chunk(chunk))).await;
            for (chunk, result) in chunks.iter().zip(results) {
                let result = result?;
                let texts = split(&result, chunk.len());
                for at in 0..chunk.len() {
                    let (text_bytes, changes) = match &texts {
                        Ok(texts) => self.read(texts[at]),
                        Err(reason) if chunk.len() == 1 => (0, Err(reason.clone())),
                        Err(_) => match split(&self.map_chunk(&chunk[at..=at]).await?, 1) {
                            Ok(texts) => self.read(texts[0]),
                            Err(reason) => (0, Err(reason)),
                        },
                    };
                    bytes += text_bytes + changes.as_ref().map_or(0, Vec::len) * CHANGE_OVERHEAD;
                    mapped.push(changes);
                    if bytes > CHANGES_BYTES_MAX {
                        let fitting = mapped.len() / (2 * COMMANDS_MAX);
                        self.chunk_events_max.store(fitting.clamp(1, EVENTS_MAX), Relaxed);
                        return Ok(mapped);
                    }
                }
            }
        }
        self.chunk_events_max.store(EVENTS_MAX, Relaxed);
        Ok(mapped)
    }
}

/// What the function returned for each of `count` events.
fn split(result: &Result<Json, String>, count: usize) -> Result<Vec<&RawValue>, String> {
    let text = result.as_ref().map_err(String::clone)?.as_str();
    let texts: Vec<&RawValue> = serde_json::from_str(text).map_err(|error| error.to_string())?;
    if texts.len() == count { Ok(texts) } else { Err("map returned no result".into()) }
}

/// Splits events into chunks, one for each command.
fn chunks(entries: &[Arc<Entry>], events_max: usize) -> Vec<&[Arc<Entry>]> {
    let (mut chunks, mut rest) = (Vec::new(), entries);
    while !rest.is_empty() {
        let mut bytes = 0;
        let fits = |entry: &&Arc<Entry>| {
            bytes += entry.weight();
            bytes < EVENTS_BYTES_MAX
        };
        let (chunk, after) =
            rest.split_at(rest.iter().take(events_max).take_while(fits).count().max(1));
        chunks.push(chunk);
        rest = after;
    }
    chunks
}

impl JsMap {
    async fn map_chunk(
        &self,
        entries: &[Arc<Entry>],
    ) -> Result<Result<Json, String>, HandlersUnavailable> {
        let mut request = String::from("[");
        for entry in entries {
            request.push_str(if request.len() > 1 { "," } else { "" });
            entry.write(&mut request);
        }
        request.push(']');
        run(&*self.handlers, "map", Json::trusted(request)).await
    }

    /// The length of what the function returned for one event, and the changes in it.
    fn read(&self, returned: &RawValue) -> (usize, Result<Vec<Change>, String>) {
        (returned.get().len(), change::read(returned.get(), &self.definition))
    }
}

/// Runs one command of the wrapper.
async fn run(
    handlers: &dyn Handlers,
    command: &str,
    request: Json,
) -> Result<Result<Json, String>, HandlersUnavailable> {
    let task = Invocation::new(CommandId::trusted("view"), CommandName::trusted(command), request);
    let work = Work {
        entities: vec![LoadedEntity::new(EntityId::trusted("view"))],
        tasks: vec![task],
        done: 0,
        bytes_left: usize::MAX,
        row_bytes_max: BYTES_MAX,
        after_refusal: AfterRefusal::GoOn,
        ended: None,
        time_max: None,
        shape: 0,
    };
    Ok(match handlers.run(work).await?.outcomes.pop() {
        Some(Outcome::Accepted { response, .. }) => Ok(response),
        Some(Outcome::Rejected { rejection }) => {
            Err(format!("map threw the rejection {rejection}"))
        }
        Some(Outcome::Failed(Failure::HandlerFailed(fault))) => {
            Err(fault.message.replace(DIRECTORY, ""))
        }
        Some(Outcome::Failed(Failure::ResponseInvalid(errors))) => Err(errors
            .into_iter()
            .map(|error| format!("{} {}", error.message, error.pointer))
            .collect::<Vec<_>>()
            .join("; ")),
        outcome => Err(format!("map could not be run: {outcome:?}")),
    })
}
