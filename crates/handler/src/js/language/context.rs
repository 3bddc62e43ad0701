//! The sources and settings that modules are loaded with.

use super::fresh::Forms;
use super::imports::Scripts;
use crate::js::process::protocol::{Load, Problem};
use crate::js::process::watchdog::Shared;
use crate::random::RandomKey;
use quokka_core::EntityType;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

/// A module rewritten as functions, or the reason why that is not possible.
pub(crate) type KnownForms = Rc<Result<Forms, Problem>>;

/// The sources and settings that modules are loaded with.
#[derive(Clone)]
pub(crate) struct LoadContext {
    pub(super) scripts: Scripts,
    pub(super) memory_limit: usize,
    pub(super) random: RandomKey,
    pub(super) are_views: bool,
    pub(super) shared: Arc<Shared>,
    /// The analysis of each module, cached from its first load.
    pub(super) forms: Rc<RefCell<BTreeMap<EntityType, KnownForms>>>,
    /// The minimum serialized size of a resident state.
    pub resident_min: usize,
    /// `handlers.dev`: whether a rejection that is not thrown fails the command.
    pub is_dev: bool,
    /// How many runs of a command skip recording after it did not pay off.
    pub plain_after_useless: u32,
}

impl LoadContext {
    /// Creates the context from the server's message.
    pub(crate) fn new(load: &Load, shared: &Arc<Shared>) -> LoadContext {
        LoadContext {
            scripts: Scripts::new(load.files.clone(), |file| shared.begin_file(file)),
            memory_limit: load.memory_limit,
            random: load.random,
            are_views: load.are_views,
            shared: shared.clone(),
            forms: Rc::default(),
            resident_min: load.resident_min,
            is_dev: load.is_dev,
            plain_after_useless: load.plain_after_useless,
        }
    }

    /// The source files, with TypeScript types stripped.
    pub(crate) fn files(&self) -> &Rc<BTreeMap<String, String>> {
        &self.scripts.files
    }

    /// The JavaScript memory limit of a module, in bytes.
    pub(crate) fn memory_limit(&self) -> usize {
        self.memory_limit
    }
}
