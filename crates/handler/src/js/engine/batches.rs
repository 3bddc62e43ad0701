//! Loads modules, and runs batches on them.

use super::recorded;
use super::session::{Limits, Session, Stop};
use crate::js::language::context::LoadContext;
use crate::js::language::mistakes;
use crate::js::language::module::Module;
use crate::js::language::sources::module_file;
use crate::js::process::protocol::{End, Flush, Keep, Load, Problem, Report};
use crate::js::process::watch::Shared;
use quokka_core::Work;
use std::sync::Arc;
use std::time::Duration;

/// The CPU time limit for loading one module.
pub const LOAD_TIME_LIMIT: Duration = Duration::from_secs(2);

/// All modules of a handler process.
pub struct Engine {
    shared: Arc<Shared>,
    load: LoadContext,
    modules: Vec<Option<Module>>,
}

impl Engine {
    /// Loads all modules, and sends the server a report for each.
    pub fn load(load: Load, shared: &Arc<Shared>) -> Result<Engine, String> {
        let mut engine = Engine {
            shared: shared.clone(),
            load: LoadContext::new(&load, shared),
            modules: Vec::new(),
        };
        shared.limit(LOAD_TIME_LIMIT);
        for entity_type in &load.modules {
            shared.begin();
            let loaded = Module::load(entity_type, &engine.load);
            let is_overrun = shared.is_overrun();
            shared.idle();
            let (module, report): (_, Report) = match loaded {
                Ok((module, mut manifest)) => {
                    manifest.mistakes = mistakes::find(&module, &manifest, engine.load.files());
                    (Some(module), Ok(manifest))
                }
                Err(_) if is_overrun => {
                    (None, Err(vec![too_slow(module_file(&load.files, entity_type.as_str()))]))
                }
                Err(problems) => (None, Err(problems)),
            };
            engine.modules.push(module);
            shared.output().push(&report)?;
        }
        shared.limit(load.time_limit);
        shared.output().flush(End::Done);
        Ok(engine)
    }

    /// Runs a batch, and sends its outcomes to the server.
    pub fn run(
        &mut self,
        module: usize,
        flush: Flush,
        keep: Keep,
        mut work: Work,
    ) -> Result<(), String> {
        let limits = Limits::new(&keep, &self.load);
        if let Some(loaded) = self.modules.get(module).and_then(Option::as_ref)
            && !recorded::begin_batch(loaded, &keep, &mut work)
        {
            self.shared.output().flush(End::Missing);
            return Ok(());
        }
        let end = loop {
            let Some(loaded) = self.modules.get(module).and_then(Option::as_ref) else {
                return Err("a module is not loaded".into());
            };
            match run_tasks(loaded, &self.shared, flush, limits, &mut work)? {
                Stop::Finished => {
                    recorded::end_batch(loaded, &keep, limits, &work);
                    break End::Done;
                }
                Stop::NeedsNewProcess | Stop::Retry => break End::NeedsNewProcess,
                Stop::NeedsNewRealm => {
                    self.shared.idle();
                    let entity_type = loaded.entity_type().clone();
                    self.modules[module] = None;
                    self.modules[module] =
                        Module::load(&entity_type, &self.load).ok().map(|(module, _)| module);
                    if self.modules[module].is_none() {
                        break End::NeedsNewProcess;
                    }
                }
            }
        };
        self.shared.idle();
        self.shared.output().flush(end);
        Ok(())
    }
}

/// The problem reported for a module that exceeds [`LOAD_TIME_LIMIT`].
pub fn too_slow(file: String) -> Problem {
    let message = format!(
        "loading the module takes more than {} seconds of CPU time",
        LOAD_TIME_LIMIT.as_secs()
    );
    Problem { file, place: None, message }
}

fn run_tasks(
    module: &Module,
    shared: &Shared,
    flush: Flush,
    limits: Limits,
    work: &mut Work,
) -> Result<Stop, String> {
    module.context().with(|ctx| {
        let prelude = module.prelude(&ctx).map_err(|error| error.to_string())?;
        let mut session = Session {
            module,
            ctx: &ctx,
            prelude,
            shared,
            bytes_max: work.row_bytes_max,
            limits,
            unwrap: None,
            has_changed_resident: false,
            stop: Stop::Finished,
        };
        while session.stop == Stop::Finished {
            let entity = work.tasks.get(work.done).map(|task| task.entity);
            session.has_changed_resident = false;
            let Some(outcome) = work.run_next(&mut session) else { break };
            if session.stop == Stop::Retry {
                break;
            }
            if let Some(entity) = entity {
                session.settle(&work.entities[entity].id, &outcome)?;
            }
            let mut output = shared.output();
            output.push(&outcome)?;
            if flush == Flush::EachCommand {
                output.flush(End::More);
            }
        }
        if session.stop == Stop::NeedsNewRealm && !session.take_texts(work) {
            session.stop = Stop::NeedsNewProcess;
        }
        Ok(session.stop)
    })
}
