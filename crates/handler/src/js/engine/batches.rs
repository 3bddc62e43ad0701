//! Loads modules, and runs batches on them.

use super::resident_commands;
use super::schema_cache::SchemaCache;
use super::session::{Limits, Session, Stop};
use crate::js::language::context::LoadContext;
use crate::js::language::module::Module;
use crate::js::language::sources::module_file;
use crate::js::language::{lints, set_fields};
use crate::js::process::protocol::{End, Flush, Keep, Load, Loading, Problem, VIEWS_DIRECTORY};
use crate::js::process::watchdog::Shared;
use quokka_core::Work;
use quokka_core::transaction::{Cursor, Entry};
use std::sync::Arc;
use std::time::Duration;

/// The CPU time limit for loading one module.
pub(super) const LOAD_TIME_LIMIT: Duration = Duration::from_secs(2);

/// All modules of a handler process.
pub(crate) struct Engine {
    pub(super) shared: Arc<Shared>,
    pub(super) load: LoadContext,
    pub(super) modules: Vec<Option<Module>>,
    schemas: SchemaCache,
}

impl Engine {
    /// Loads all modules, and sends the server a report for each.
    pub(crate) fn load(load: Load, shared: &Arc<Shared>) -> Result<Engine, String> {
        let mut engine = Engine {
            shared: shared.clone(),
            load: LoadContext::new(&load, shared),
            modules: Vec::new(),
            schemas: SchemaCache::default(),
        };
        shared.limit(LOAD_TIME_LIMIT);
        for entity_type in &load.modules {
            let file = module_file(&load.files, entity_type.as_str());
            shared.begin_file(&file);
            shared.begin();
            let loaded = Module::load(entity_type, &engine.load);
            let is_overrun = shared.is_overrun();
            shared.idle();
            let (module, report) = match loaded {
                Ok((module, mut manifest)) => {
                    manifest.mistakes = lints::find(&module, &manifest, engine.load.files());
                    if load.are_views {
                        let view =
                            module_file(&load.files, &format!("{VIEWS_DIRECTORY}{entity_type}"));
                        let source = engine.load.files().get(&view);
                        manifest.set_fields = set_fields::find(source.map_or("", String::as_str));
                    }
                    (Some(module), Ok(manifest))
                }
                Err(_) if is_overrun => (None, Err(vec![too_slow(file)])),
                Err(problems) => (None, Err(problems)),
            };
            engine.modules.push(module);
            shared.output().push(&Loading::Ends(Box::new(report)))?;
        }
        shared.limit(load.time_limit);
        shared.output().flush(End::Done);
        Ok(engine)
    }

    /// Runs a batch, and sends its outcomes to the server.
    pub(crate) fn run(
        &mut self,
        module: usize,
        flush: Flush,
        keep: Keep,
        mut work: Work,
    ) -> Result<(), String> {
        let limits = Limits::new(&keep, &self.load);
        if let Some(loaded) = self.modules.get(module).and_then(Option::as_ref)
            && !resident_commands::begin_batch(loaded, &keep, &mut work)
        {
            self.shared.output().flush(End::Missing);
            return Ok(());
        }
        let end = loop {
            let run = |session: &mut Session<'_, '_>| run_tasks(session, flush, &mut work);
            match self.with_session(module, limits, &[], run)?? {
                Stop::Finished => break End::Done,
                Stop::NeedsNewRealm if self.renew(module) => {}
                Stop::NeedsNewRealm | Stop::NeedsNewProcess | Stop::Retry => {
                    break End::NeedsNewProcess;
                }
            }
        };
        if let (End::Done, Some(loaded)) = (end, &self.modules[module]) {
            resident_commands::end_batch(loaded, &keep, limits, &work);
        }
        self.shared.idle();
        self.shared.output().flush(end);
        Ok(())
    }

    pub(super) fn module(&self, module: usize) -> Result<&Module, String> {
        self.modules
            .get(module)
            .and_then(Option::as_ref)
            .ok_or_else(|| "a module is not loaded".into())
    }

    /// Enters the realm of a module.
    pub(super) fn with_session<T>(
        &self,
        module: usize,
        limits: Limits,
        journal: &[Entry],
        run: impl FnOnce(&mut Session<'_, '_>) -> T,
    ) -> Result<T, String> {
        let module = self.module(module)?;
        module.context().with(|ctx| {
            let prelude = module.prelude(&ctx).map_err(|error| error.to_string())?;
            Ok(run(&mut Session {
                module,
                ctx: &ctx,
                prelude,
                shared: &self.shared,
                bytes_max: 0,
                limits,
                cursor: Cursor::new(journal),
                schemas: &self.schemas,
                unwrap: None,
                has_changed_resident: false,
                stop: Stop::Finished,
            }))
        })
    }

    /// Recreates the realm of a module. Returns false on failure.
    pub(super) fn renew(&mut self, module: usize) -> bool {
        self.shared.idle();
        let entity_type = self.modules[module].take().map(|old| old.entity_type().clone());
        let loaded = entity_type.and_then(|name| Module::load(&name, &self.load).ok());
        self.modules[module] = loaded.map(|(module, _)| module);
        self.modules[module].is_some()
    }
}

/// The problem reported for a module that exceeds [`LOAD_TIME_LIMIT`].
pub(crate) fn too_slow(file: String) -> Problem {
    let message = format!(
        "loading the module takes more than {} seconds of CPU time",
        LOAD_TIME_LIMIT.as_secs()
    );
    Problem { file, place: None, message }
}

fn run_tasks(session: &mut Session<'_, '_>, flush: Flush, work: &mut Work) -> Result<Stop, String> {
    while session.stop == Stop::Finished {
        let Some(outcome) = session.run_next(work)? else { break };
        let mut output = session.shared.output();
        output.push(&outcome)?;
        if flush == Flush::EachCommand {
            output.flush(End::More);
        }
    }
    if session.stop == Stop::NeedsNewRealm && !session.take_texts(work) {
        session.stop = Stop::NeedsNewProcess;
    }
    Ok(session.stop)
}
