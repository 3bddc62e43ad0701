//! Loads modules into a new pool of handler processes.

use super::language::sources::{Sources, locate, module_file};
use super::large::residents;
use super::options::Options;
use super::process::pool::{Pool, Start, StartError, Worker};
use super::process::protocol::{self, End, Load, Manifest, Message, Problem, Report, Settings};
use super::{documents, engine};
use crate::cost::Cost;
use crate::{Description, HandlerSet, Handlers, HandlersUnavailable, Ran, Source, uses_graph};
use async_trait::async_trait;
use quokka_core::{CollectTree, CommandName, EntityId, EntityType, HandlerVersion, Work};
use quokka_platform::task::{self, BoxFuture};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::warn;

/// Why a directory of modules cannot be loaded.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LoadError {
    /// The sources have errors. All of them are displayed, one per line.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
    Sources(Vec<Problem>),
    /// No handler process could be started.
    #[error("cannot run handlers: {0}")]
    Process(String),
}

/// What is loaded.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Code {
    /// Entity types from files or from a deploy. A proven mistake is an error.
    New,
    /// Entity types that may be active already. They must load, so a mistake is a warning.
    Stored,
    /// The wrappers of views. A mistake is an error only in development mode.
    Views,
}

/// Loads a directory of modules. On error, no process is left running.
pub async fn load(directory: &Path, options: &Options) -> Result<HandlerSet, LoadError> {
    let path = directory.to_owned();
    let sources = blocking(move || Sources::read(&path)).await?.map_err(LoadError::Sources)?;
    load_new_sources(&sources, &directory.display().to_string(), options).await
}

/// Loads modules that were already read, and may be active. `label` identifies the processes in
/// `ps` output.
pub async fn load_sources(
    sources: &Sources,
    label: &str,
    options: &Options,
) -> Result<HandlerSet, LoadError> {
    load_types(sources, label, options, Code::Stored).await
}

/// As [`load_sources`], but refuses code in which a lint proves a mistake.
pub async fn load_new_sources(
    sources: &Sources,
    label: &str,
    options: &Options,
) -> Result<HandlerSet, LoadError> {
    load_types(sources, label, options, Code::New).await
}

async fn load_types(
    sources: &Sources,
    label: &str,
    options: &Options,
    code: Code,
) -> Result<HandlerSet, LoadError> {
    let loaded = start(sources, label, options, code).await?;
    let problem = |uses_graph::InvalidUses { entity_type, command, reason }| {
        let file = module_file(&sources.files, entity_type.as_str());
        let path = ["commands", command.as_str(), "uses"];
        let place = sources.files.get(&file).and_then(|source| locate(source, &path));
        Problem { file, place, message: format!("commands.{command}: {reason}") }
    };
    let problems: Vec<Problem> = uses_graph::check(&loaded).into_iter().map(problem).collect();
    if !problems.is_empty() {
        return Err(LoadError::Sources(problems));
    }
    loaded.values().flat_map(|one| one.warnings()).for_each(|warning| warn!("{warning}"));
    Ok(loaded)
}

/// As [`load_sources`], but the caller logs [`Description::warnings`], and the modules may use
/// types that are not among them.
pub async fn load_without_logging(
    sources: &Sources,
    label: &str,
    options: &Options,
) -> Result<HandlerSet, LoadError> {
    start(sources, label, options, Code::Stored).await
}

/// As [`load_without_logging`], for modules whose commands map events. They get no random bytes.
pub async fn load_view_wrappers(
    sources: &Sources,
    label: &str,
    options: &Options,
) -> Result<HandlerSet, LoadError> {
    start(sources, label, options, Code::Views).await
}

fn start<'a>(
    sources: &'a Sources,
    label: &'a str,
    options: &'a Options,
    code: Code,
) -> BoxFuture<'a, Result<HandlerSet, LoadError>> {
    Box::pin(async move {
        let sources = sources.clone().with_built_in();
        let (needed, sources) = blocking(move || (sources.needed(), sources)).await?;
        let ignored_files = ignored_files(&sources, &needed);
        let refuses_mistakes = code == Code::New || (code == Code::Views && options.dev);
        let settings = Settings {
            time_limit: options.time_limit,
            memory_limit: options.memory_limit,
            needs_filter: options.needs_filter,
            random: options.random,
            is_dev: options.dev,
            are_views: code == Code::Views,
            refuses_mistakes,
            resident_min: options.resident_min,
            plain_after_useless: options.plain_after_useless,
        };
        let modules = sources.modules.clone();
        let load = Load { parent: std::process::id(), files: needed, modules, settings };
        let steps = load.steps();
        let load = blocking(move || protocol::frame(&Message::Load(load))).await?;
        // Processes start in a different directory, so make a relative path absolute. A bare name
        // is looked up in PATH as usual.
        let is_path = options.program.components().nth(1).is_some();
        let program = if is_path {
            std::path::absolute(&options.program)
        } else {
            Ok(options.program.clone())
        };
        let start = Start {
            program: program.map_err(|error| LoadError::Process(error.to_string()))?,
            label: label.to_owned(),
            steps,
            load: load.map_err(|error| LoadError::Process(error.to_string()))?,
            stall_limit: options.stall_limit,
            is_quiet: options.is_quiet,
            resident_min: options.resident_min,
            resident_bytes_max: residents::bytes_max(options.memory_limit),
        };
        let (worker, reports, end) = first_worker(&start).await?;
        let mut manifests: Vec<Manifest> = Vec::new();
        let mut problems = Vec::new();
        let reported = reports.len();
        for report in reports {
            match report {
                Ok(manifest) => manifests.push(manifest),
                Err(found) => problems.extend(found),
            }
        }
        if refuses_mistakes {
            problems.extend(manifests.iter().flat_map(|manifest| manifest.errors.iter().cloned()));
        }
        if end != End::Done {
            let name = sources.modules.get(reported).map_or("", EntityType::as_str);
            problems.push(engine::too_slow(module_file(&sources.files, name)));
        }
        if !problems.is_empty() {
            // Modules that share a broken import report the same problem.
            problems.sort();
            problems.dedup();
            return Err(LoadError::Sources(problems));
        }
        for Problem { file, message, .. } in
            manifests.iter().filter_map(|manifest| manifest.slow.as_ref())
        {
            warn!(
                file,
                reason = message,
                "this module needs a new JavaScript engine for every command, which is slow"
            );
        }
        let (pool, label) = (Pool::new(start, options.processes.get(), worker), label.to_owned());
        blocking(move || describe(&sources, manifests, ignored_files, &label, &pool)).await
    })
}

/// Runs work that grows with the size of the sources.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, LoadError> {
    task::run_blocking(work).await.map_err(|error| LoadError::Process(error.to_string()))
}

/// Starts the first process. One death may have any cause, but a file at which two processes in a
/// row die is at fault.
async fn first_worker(start: &Start) -> Result<(Worker, Vec<Report>, End), LoadError> {
    let unavailable = |reason| LoadError::Process(super::worker_hook::explain(reason));
    let suspect = match Worker::start(start).await {
        Ok(started) => return Ok(started),
        Err(StartError { file: None, reason }) => return Err(unavailable(reason)),
        Err(StartError { file: Some(file), .. }) => file,
    };
    Worker::start(start).await.map_err(|StartError { file, reason }| {
        if file.as_ref() != Some(&suspect) {
            return unavailable(reason);
        }
        warn!(file, reason, "a file ends the process that loads it");
        let message = "loading this file ends the handler process: its code, or code that it \
                       imports, is nested too deeply or needs too much memory";
        LoadError::Sources(vec![Problem::new(&suspect, message)])
    })
}

/// Creates the handlers of the modules that a pool has loaded. They share the texts of their files.
fn describe(
    sources: &Sources,
    manifests: Vec<Manifest>,
    mut ignored_files: Vec<Problem>,
    label: &str,
    pool: &Arc<Pool>,
) -> HandlerSet {
    let texts: BTreeMap<&String, Arc<str>> =
        sources.files.iter().map(|(file, text)| (file, text.as_str().into())).collect_tree();
    let mut set = HandlerSet::new();
    for (index, (entity_type, manifest)) in sources.modules.iter().zip(manifests).enumerate() {
        let file = module_file(&sources.files, entity_type.as_str());
        let shared = |file: &String| Some((file.clone(), texts.get(file)?.clone()));
        let texts = manifest.imports.iter().chain([&file]).filter_map(shared).collect_tree();
        let directory = label.trim_end_matches('/');
        let mistakes = manifest.errors.iter().chain(&manifest.mistakes).cloned();
        let mistakes = mistakes.chain(ignored_files.drain(..));
        let warnings = mistakes.map(|found| format!("{directory}/{found}")).collect();
        let description = Description {
            entity_type: entity_type.clone(),
            version: HandlerVersion(sources.version(entity_type, &manifest.imports).into()),
            commands: manifest.commands,
            entity_id_max: manifest.entity_id_max,
            reads: manifest.reads,
            internal: manifest.internal,
            uses: manifest.uses,
            replacing_state: manifest.built_in.puts,
            query: manifest.query,
            lifetime: manifest.lifetime,
            shape: manifest.shape,
            reshape_names: manifest.reshape_names,
            unique: manifest.unique,
            functions: manifest.functions,
            schemas: manifest.schemas,
            field_order: manifest.field_order,
            set_fields: manifest.set_fields,
            may_read_caller: manifest.may_read_caller,
            source: Some(Source { file, texts }),
            warnings,
            is_retired: false,
        };
        let in_server = documents::Commands::new(manifest.built_in.in_server, &description.schemas)
            .unwrap_or_default();
        let cost = pool.cost_of(index);
        let handlers = JsHandlers { description, in_server, cost, index, pool: pool.clone() };
        set.insert(entity_type.clone(), Arc::new(handlers));
    }
    set
}

/// Warnings for top-level TypeScript files that are not served.
fn ignored_files(sources: &Sources, needed: &BTreeMap<String, String>) -> Vec<Problem> {
    let mut found = Vec::new();
    for file in sources.files.keys().filter(|file| !needed.contains_key(*file)) {
        let Ok(name) = EntityType::new(file.trim_end_matches(".ts")) else { continue };
        let message = match sources.modules.contains(&name) {
            true => format!("is not served, because {name}.js takes precedence"),
            false => "is not served, because it has no `export const commands`".into(),
        };
        found.push(Problem::new(file, message));
    }
    found
}

/// The handlers of one entity type.
pub(crate) struct JsHandlers {
    description: Description,
    /// The commands that the server can run without a process.
    in_server: documents::Commands,
    cost: Arc<Cost>,
    pub(crate) index: usize,
    pub(crate) pool: Arc<Pool>,
}

#[async_trait]
impl Handlers for JsHandlers {
    fn description(&self) -> &Description {
        &self.description
    }

    fn is_suspect(&self, entity_id: &EntityId, command: &CommandName) -> bool {
        self.pool.slots.is_suspect(self.index, entity_id, command)
    }

    fn time_per_command(&self) -> Duration {
        self.cost.per_command()
    }

    async fn run(&self, work: Work) -> Result<Ran, HandlersUnavailable> {
        let began = Instant::now();
        let Some(ran) = documents::run(&self.description, &self.in_server, &work) else {
            return self.pool.run(self.index, work).await;
        };
        self.cost.note(began.elapsed(), &ran.outcomes);
        Ok(ran)
    }
}
