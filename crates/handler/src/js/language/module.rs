//! One entity type's module, loaded into a realm of its own.

use super::context::{KnownForms, LoadContext};
use super::evaluate::{evaluate, prepare};
use super::exports::{self, Command, Exports};
use super::fault::{self, Explained};
use super::host::Host;
use super::imports::Imports;
use super::memory::Memory;
use super::prelude::{Prelude, SavedPrelude};
use super::sources::module_file;
use crate::contract::name_unique;
use crate::integers::Integers;
use crate::js::large::record::{Recorder, SavedRecorder};
use crate::js::large::residents::Residents;
use crate::js::process::protocol::{Manifest, Problem};
use crate::schema::Schema;
use crate::{Functions, Schemas};
use quokka_core::batch::{HandlerFaultKind, Trace};
use quokka_core::{CommandName, EntityType, HandlerFault};
use rquickjs::context::intrinsic;
use rquickjs::{Array, Context, Ctx, Error, Function, Object, Persistent, Runtime, Value};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// How much of the stack JavaScript may use.
const STACK_MAX: usize = 1 << 20;
/// What a realm offers; `Performance`, `WeakRef` and `DOMException` have no place in handlers.
type Intrinsics = (
    intrinsic::Date,
    intrinsic::Eval,
    intrinsic::RegExpCompiler,
    intrinsic::RegExp,
    intrinsic::Json,
    intrinsic::Proxy,
    intrinsic::MapSet,
    intrinsic::TypedArrays,
    intrinsic::Promise,
);

/// A loaded module. The order of the fields is the order in which they must go: values before their
/// engine.
pub struct Module {
    commands: BTreeMap<CommandName, Command>,
    state_schema: Option<Schema>,
    reshape_names: Vec<String>,
    unique: Vec<String>,
    prelude: SavedPrelude,
    namespace: Persistent<Object<'static>>,
    residents: RefCell<Residents>,
    recorder: RefCell<Option<SavedRecorder>>,
    /// The functions that evaluate it anew; none where it keeps nothing, or where each command
    /// needs a realm of its own.
    functions: Option<Persistent<Array<'static>>>,
    forms: KnownForms,
    context: Context,
    host: Rc<Host>,
    entity_type: EntityType,
    file: String,
    files: Rc<BTreeMap<String, String>>,
    is_stained: Rc<Cell<bool>>,
    memory: Rc<Memory>,
    is_dev: bool,
}

impl Module {
    /// Loads a module: evaluates it and its imports, reads what it exports, and prepares evaluating
    /// it anew.
    pub fn load(
        entity_type: &EntityType,
        from: &LoadContext,
    ) -> Result<(Module, Manifest), Vec<Problem>> {
        let file = module_file(from.files(), entity_type.as_str());
        let broken = |error: Error| {
            vec![Problem { file: file.clone(), place: None, message: error.to_string() }]
        };
        let memory = Memory::new(from.memory_limit);
        let runtime = Runtime::new_with_alloc(memory.allocator()).map_err(broken)?;
        runtime.set_max_stack_size(STACK_MAX);
        let shared = from.shared.clone();
        runtime.set_interrupt_handler(Some(Box::new(move || shared.is_overrun())));
        let is_stained = Rc::new(Cell::new(false));
        let stain = is_stained.clone();
        // Code that makes a promise has left, or can leave, a job in the queue. Jobs are never run,
        // and must not pile up.
        runtime.set_promise_hook(Some(Box::new(move |_, _, _, _| stain.set(true))));
        let imports = Imports::new(from.scripts.clone());
        runtime.set_loader(imports.clone(), imports.clone());
        let context = Context::custom::<Intrinsics>(&runtime).map_err(broken)?;
        let host = Rc::new(Host::new(entity_type, from.random));
        let loaded: Result<_, Vec<Problem>> = context.with(|ctx| {
            let prelude = Prelude::run(&ctx, &host, from.is_dev).map_err(broken)?;
            let evaluated = evaluate(&ctx, &file, &imports)?;
            let exports = exports::read(&evaluated.namespace, &file, from.files(), &prelude)?;
            let (functions, forms) =
                prepare(&evaluated, entity_type, from, &prelude, &exports.commands, &is_stained);
            let namespace = Persistent::save(&ctx, evaluated.namespace);
            Ok((exports, SavedPrelude::new(&ctx, prelude), namespace, functions, forms))
        });
        let (exports, prelude, namespace, functions, forms) = loaded?;
        let Exports { commands, state_schema, entity_id_max, reshape, reshape_names, unique } =
            exports;
        let reading = commands.iter().filter(|(_, command)| command.reads);
        is_stained.set(false);
        let manifest = Manifest {
            commands: commands
                .iter()
                .map(|(name, command)| (name.clone(), command.creates))
                .collect(),
            entity_id_max,
            reads: reading.map(|(name, _)| name.clone()).collect(),
            shape: reshape.len() as u32,
            reshape_names: reshape_names.clone(),
            functions: Functions { reshape, unique: unique.keys().cloned().collect() },
            unique: name_unique(unique.iter().map(|(name, text)| (name.as_str(), text.as_str()))),
            schemas: Schemas {
                state: state_schema.as_ref().map(Schema::text),
                commands: commands
                    .iter()
                    .map(|(name, one)| (name.clone(), one.schemas()))
                    .collect(),
            },
            imports: imports.found.borrow().clone(),
            slow: forms.as_ref().as_ref().err().cloned(),
            mistakes: Vec::new(),
        };
        let (entity_type, files) = (entity_type.clone(), from.files().clone());
        let (residents, recorder) = Default::default();
        Ok((
            Module {
                commands,
                state_schema,
                reshape_names,
                unique: unique.into_keys().collect(),
                prelude,
                namespace,
                residents,
                recorder,
                functions,
                forms,
                context,
                host,
                entity_type,
                file,
                files,
                is_stained,
                memory,
                is_dev: from.is_dev,
            },
            manifest,
        ))
    }

    /// The entity type of the module.
    pub fn entity_type(&self) -> &EntityType {
        &self.entity_type
    }

    /// The module's file.
    pub fn file(&self) -> &str {
        &self.file
    }

    /// Where its code runs.
    pub fn context(&self) -> &Context {
        &self.context
    }

    /// The memory of its engine.
    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    /// What its code may ask of the process.
    pub fn host(&self) -> &Host {
        &self.host
    }

    /// A command.
    pub fn command(&self, name: &CommandName) -> Option<&Command> {
        self.commands.get(name)
    }

    /// A command's handler, the object that describes it, and the exports of a module in which
    /// nothing is left of other commands.
    pub fn handler<'js>(
        &self,
        ctx: &Ctx<'js>,
        renew: &Function<'js>,
        name: &CommandName,
    ) -> Result<(Value<'js>, Value<'js>, Object<'js>), Error> {
        if let Some(functions) = &self.functions {
            let made: Array<'js> = renew.call((functions.clone().restore(ctx)?, name.as_str()))?;
            return Ok((made.get(0)?, made.get(1)?, made.get(2)?));
        }
        let command = self.command(name).ok_or(Error::Unknown)?;
        Ok((
            command.handle.clone().restore(ctx)?.into_value(),
            command.object.clone().restore(ctx)?.into_value(),
            self.exports(ctx, renew)?,
        ))
    }

    /// Those exports alone.
    pub fn exports<'js>(
        &self,
        ctx: &Ctx<'js>,
        renew: &Function<'js>,
    ) -> Result<Object<'js>, Error> {
        if let Some(functions) = &self.functions {
            return renew.call::<_, Array<'js>>((functions.clone().restore(ctx)?, ""))?.get(2);
        }
        if !self.is_lasting() {
            // This is the first command of the realm, and the last.
            self.is_stained.set(true);
        }
        self.namespace.clone().restore(ctx)
    }

    /// The property of `reshape` that migrates a state of this shape: a name or an index.
    pub fn reshape_key(&self, shape: u32) -> String {
        self.reshape_names.get(shape as usize).cloned().unwrap_or_else(|| shape.to_string())
    }

    /// The names of the functions of `unique`.
    pub fn unique(&self) -> &[String] {
        &self.unique
    }

    /// Whether commands can follow one another in this realm.
    pub fn is_lasting(&self) -> bool {
        self.forms.is_ok()
    }

    /// The states that the realm keeps.
    pub fn residents(&self) -> std::cell::RefMut<'_, Residents> {
        self.residents.borrow_mut()
    }

    /// What records changes, made when it is needed first.
    pub fn recorder<'js>(&self, ctx: &Ctx<'js>) -> Result<Recorder<'js>, Error> {
        let mut saved = self.recorder.borrow_mut();
        if saved.is_none() {
            *saved = Some(Recorder::new(ctx)?.save(ctx));
        }
        saved.as_ref().ok_or(Error::Unknown)?.restore(ctx)
    }

    /// What states must look like.
    pub fn state_schema(&self) -> Option<&Schema> {
        self.state_schema.as_ref()
    }

    /// Where integers of states are BigInts; none where nothing says so.
    pub fn integers(&self) -> Option<&Integers> {
        self.state_schema.as_ref().and_then(Schema::integers)
    }

    /// Whether a command has left something in the engine that must not stay.
    pub fn is_stained(&self) -> bool {
        self.is_stained.get()
    }

    /// What all commands of the realm need.
    pub fn prelude<'js>(&self, ctx: &Ctx<'js>) -> Result<Prelude<'js>, Error> {
        self.prelude.restore(ctx)
    }

    /// What an error of the engine means, with file and line.
    pub fn describe(&self, error: Error, thrown: &Value<'_>) -> HandlerFault {
        // Asked first, since looking at what was thrown takes memory, too.
        let was_refused = self.memory.was_refused();
        let Explained { kind, place, message, stack } = fault::explain(error, thrown, &self.files);
        if was_refused {
            let message = "the handler used more memory than allowed";
            return self.fault(HandlerFaultKind::MemoryLimit, place, message, stack);
        }
        self.fault(kind, place, &message, stack)
    }

    /// A fault of the code that a stack leads to.
    pub fn fault_at(&self, kind: HandlerFaultKind, message: &str, stack: &str) -> HandlerFault {
        self.fault(kind, fault::place_in(stack, &self.files), message, stack.to_owned())
    }

    fn fault(
        &self,
        kind: HandlerFaultKind,
        place: Option<(String, u32, u32)>,
        message: &str,
        stack: String,
    ) -> HandlerFault {
        // The functions that evaluate a module anew have a first line that is longer than that of
        // the file.
        let shift = |file: &str, line: u32| {
            if let (1, Ok(forms)) = (line, self.forms.as_ref()) { forms.shift(file) } else { 0 }
        };
        let Some((file, line, column)) = place else {
            return HandlerFault::new(kind, format!("{}: {message}", self.file));
        };
        let column = column.saturating_sub(shift(&file, line)).max(1);
        let message = format!("{file}:{line}:{column}: {message}");
        HandlerFault { kind, message, trace: Some(Box::new(Trace { file, line, column, stack })) }
    }

    /// `handlers.dev`: whether a rejection that is not thrown fails the command.
    pub fn is_dev(&self) -> bool {
        self.is_dev
    }
}
