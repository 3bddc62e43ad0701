//! Compares code with that of the rules in force.

use super::error::RulesError;
use crate::core::EntityType;
use crate::handler::Handlers;
use crate::handler::js::{self, Sources};
use crate::store::rules::Rules;
use crate::store::{Store, StoreError, sources};
use std::sync::Arc;

/// The code that put these rules in force; none where it is part of a program.
pub async fn code(
    store: &dyn Store,
    entity_type: &EntityType,
    rules: &Rules,
    options: &js::Options,
) -> Result<Option<Arc<dyn Handlers>>, StoreError> {
    let Some(files) = sources::files(store, entity_type, &rules.handler_version).await? else {
        return Ok(None);
    };
    let sources = Sources { files, modules: vec![entity_type.clone()] };
    let loaded = js::load_sources(&sources, "quokka_handlers", options).await;
    Ok(loaded.map_err(|error| StoreError::Unavailable(error.to_string()))?.remove(entity_type))
}

/// Refuses a list `reshape` that does not go on from that of `before`, which keeps these rules.
/// Gives back warnings of what else may not be meant.
pub fn compare(
    handlers: &dyn Handlers,
    rules: &Rules,
    before: Option<&dyn Handlers>,
) -> Result<Vec<String>, RulesError> {
    let (entity_type, code) = (handlers.entity_type(), handlers.description());
    let refused = |reason| Err(RulesError::Refused(entity_type.clone(), vec![reason]));
    if code.shape < rules.shape {
        return refused(format!(
            "reshape is shorter than the list in force ({}, not {}): \
             keep all functions, and undo one by adding another",
            code.shape, rules.shape
        ));
    }
    let old = before.map(|before| before.description().functions.clone()).unwrap_or_default();
    let (new, mut warnings) = (&code.functions, Vec::new());
    for (number, (was, is)) in (1..).zip(old.reshape.iter().zip(&new.reshape)) {
        if was == is {
            continue;
        }
        let has_come = |at: &usize| new.reshape[*at] == *was && old.reshape.get(*at) != Some(was);
        if let Some(at) = (0..new.reshape.len()).find(has_come) {
            return refused(format!(
                "function {number} of reshape has moved to place {}, so documents would see one \
                 twice or never: add new functions at the end",
                at + 1
            ));
        }
        warnings.push(format!(
            "{entity_type}: function {number} of reshape was changed; \
             documents that have seen it do not see it again"
        ));
    }
    for name in old.unique.iter().filter(|name| !new.unique.contains(name)) {
        warnings.push(format!("{entity_type}: this code drops unique.{name}, on all nodes"));
    }
    Ok(warnings)
}
