//! What modules are loaded from.

use super::fresh::Forms;
use super::imports::Scripts;
use crate::js::process::protocol::{Load, Problem};
use crate::js::process::watch::Shared;
use crate::random::RandomKey;
use quokka_core::EntityType;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

/// The functions of a module, or why there are none.
pub type KnownForms = Rc<Result<Forms, Problem>>;

/// What modules are loaded from.
#[derive(Clone)]
pub struct LoadContext {
    pub(super) scripts: Scripts,
    pub(super) memory_limit: usize,
    pub(super) random: RandomKey,
    pub(super) shared: Arc<Shared>,
    /// What was found out about each module when it was loaded first.
    pub(super) forms: Rc<RefCell<BTreeMap<EntityType, KnownForms>>>,
    /// From how many bytes of text on a state is kept.
    pub resident_min: usize,
    /// `handlers.dev`: whether a rejection that is not thrown fails the command.
    pub is_dev: bool,
    /// How many calls of a command read their state anew once recording was of no use.
    pub plain_after_useless: u32,
}

impl LoadContext {
    /// From the server's message.
    pub fn new(load: &Load, shared: &Arc<Shared>) -> LoadContext {
        LoadContext {
            scripts: Scripts::new(load.files.clone()),
            memory_limit: load.memory_limit,
            random: load.random,
            shared: shared.clone(),
            forms: Rc::default(),
            resident_min: load.resident_min,
            is_dev: load.is_dev,
            plain_after_useless: load.plain_after_useless,
        }
    }

    /// The files, without types.
    pub fn files(&self) -> &Rc<BTreeMap<String, String>> {
        &self.scripts.files
    }

    /// The most bytes of JavaScript memory of a module.
    pub fn memory_limit(&self) -> usize {
        self.memory_limit
    }
}
