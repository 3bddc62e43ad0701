//! Loads modules, and keeps their idle realms.

use super::schema_cache::SchemaCache;
use crate::js::language::context::LoadContext;
use crate::js::language::module::Module;
use crate::js::language::sources::module_file;
use crate::js::language::{lints, set_fields};
use crate::js::process::protocol::{End, Input, Load, Loading, Message, Problem, VIEWS_DIRECTORY};
use crate::js::process::watchdog::Shared;
use quokka_core::EntityType;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The CPU time limit for loading one module.
pub(super) const LOAD_TIME_LIMIT: Duration = Duration::from_secs(2);

/// All modules of a handler process.
pub(crate) struct Engine {
    pub(super) shared: Arc<Shared>,
    pub(super) load: LoadContext,
    pub(super) schemas: SchemaCache,
    /// The type of each module, and its realms that no command is running in.
    modules: Vec<(EntityType, RefCell<Vec<Rc<Module>>>)>,
    input: RefCell<Input>,
}

impl Engine {
    /// Loads all modules, and sends the server a report for each.
    pub(crate) fn load(
        load: Load,
        shared: &Arc<Shared>,
        input: Input,
    ) -> Result<Rc<Engine>, String> {
        let mut engine = Engine {
            shared: shared.clone(),
            load: LoadContext::new(&load, shared),
            modules: Vec::new(),
            schemas: SchemaCache::default(),
            input: RefCell::new(input),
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
            engine.modules.push((entity_type.clone(), Vec::from_iter(module.map(Rc::new)).into()));
            shared.output().push(&Loading::Ends(Box::new(report)))?;
        }
        shared.limit(load.time_limit);
        shared.output().flush(End::Done);
        Ok(Rc::new(engine))
    }

    /// Reads the server's next message, or returns `None` if it has closed the pipe.
    pub(crate) fn read(&self) -> Result<Option<Message<'static>>, String> {
        self.input.borrow_mut().read()
    }

    pub(super) fn module_of(&self, entity_type: &EntityType) -> Option<usize> {
        self.modules.iter().position(|(name, _)| name == entity_type)
    }

    /// Takes the realm of a module that was used last, or creates one. Returns `None` on failure.
    pub(super) fn take_realm(&self, module: usize) -> Option<Rc<Module>> {
        let (entity_type, idle) = self.modules.get(module)?;
        let realm = idle.borrow_mut().pop();
        realm.or_else(|| {
            self.shared.idle();
            Module::load(entity_type, &self.load).ok().map(|(module, _)| Rc::new(module))
        })
    }

    /// Keeps a realm for the module's next command.
    pub(super) fn keep_realm(&self, module: usize, realm: Rc<Module>) {
        self.modules[module].1.borrow_mut().push(realm);
    }

    /// Evicts the resident states that the server cannot refer to.
    pub(super) fn forget_unnamed(&self) {
        for (_, idle) in &self.modules {
            idle.borrow().iter().for_each(|realm| realm.residents().forget_unnamed());
        }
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
