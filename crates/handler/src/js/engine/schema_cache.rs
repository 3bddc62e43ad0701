//! Compiled schemas of the results that handlers get from other entities.

use crate::integers::Integers;
use quokka_core::Json;
use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

/// The 64-bit integers of callees' schemas. A callee's module may be in another process.
#[derive(Default)]
pub(super) struct SchemaCache(RefCell<HashMap<Json, Option<Rc<Integers>>>>);

impl SchemaCache {
    pub(super) fn integers(&self, schema: &Json) -> Option<Rc<Integers>> {
        let compile = || Some(Rc::new(Integers::of(&schema.parse().ok()?).ok()??));
        self.0.borrow_mut().entry(schema.clone()).or_insert_with(compile).clone()
    }
}
