//! Extracts the declarations of loaded modules.

use super::declared::{Declared, DeclaredCommand, DeclaredEntity};
use super::usage::Usage;
use quokka_core::transaction::{TargetRejection, Uses};
use quokka_core::{CollectTree, CommandName, Creates, EntityType, Json};
use quokka_handler::{Description, HandlerSet, uses_graph};
use quokka_views::Definition;
use quokka_views::collection::documents::{ELEMENTS, UNFIT};
use quokka_views::definition::spare::is_spare;
use serde_json::{Value, json};
use std::collections::BTreeMap;

impl Declared {
    /// What clients can use of these views and entity types: no retired types or internal commands.
    pub fn of<'v>(
        handlers: &HandlerSet,
        views: impl IntoIterator<Item = (&'v EntityType, &'v Definition)>,
    ) -> Declared {
        let mut declared = Declared::with_internal(handlers, views);
        for (name, entity) in &mut declared.entities {
            let code = &handlers[name.as_str()];
            entity.commands.retain(|command, _| !code.is_internal(&CommandName::trusted(command)));
        }
        declared
    }

    /// Removes commands, given as `type.command`: those that hooks run, which clients cannot send.
    #[must_use]
    pub fn without_commands(mut self, commands: &[String]) -> Declared {
        for (entity_type, command) in commands.iter().filter_map(|name| name.split_once('.')) {
            if let Some(entity) = self.entities.get_mut(entity_type) {
                entity.commands.remove(command);
            }
        }
        self.usage.is_transaction.retain(|name, _| !commands.contains(name));
        self
    }

    /// Like [`Declared::of`], with internal commands: what modules and their tests can use.
    pub fn with_internal<'v>(
        handlers: &HandlerSet,
        views: impl IntoIterator<Item = (&'v EntityType, &'v Definition)>,
    ) -> Declared {
        let views = Vec::from_iter(views);
        let mut declared = Declared { usage: Usage::of(handlers, &views), ..Declared::default() };
        for (name, handlers) in handlers.iter().filter(|(_, handlers)| !handlers.is_retired()) {
            declared.entities.insert(name.to_string(), entity(handlers.description()));
        }
        let own = declared.clone();
        for (name, code) in handlers {
            for command in code.commands().keys().filter(|command| code.uses(command).is_some()) {
                let entity = declared.entities.get_mut(name.as_str());
                if let Some(root) = entity.and_then(|it| it.commands.get_mut(command.as_str())) {
                    let reach = uses_graph::reach(handlers, name, command);
                    root.rejects =
                        root.rejects.take().and_then(|it| with_callees(it, &reach, &own));
                }
            }
        }
        for (name, definition) in views {
            let mut columns = definition.columns.clone();
            columns.retain(|name, _| name != UNFIT && !definition.elements.contains_key(name));
            columns.retain(|name, _| !is_spare(name));
            // Filters and groups treat an array as its elements.
            for (name, kind) in &definition.elements {
                columns.entry(name.trim_end_matches(ELEMENTS).to_owned()).or_insert(*kind);
            }
            let columns = serde_json::from_value(json!(columns)).unwrap_or_default();
            declared.views.insert(name.to_string(), columns);
        }
        declared
    }
}

/// Adds the rejections that a transaction may pass on. Returns `None` if a callee declares none.
fn with_callees(
    mut rejects: BTreeMap<String, Value>,
    reach: &Uses,
    all: &Declared,
) -> Option<BTreeMap<String, Value>> {
    let mut add = |code: &str, details: &Value| {
        let known = rejects.entry(code.to_owned()).or_insert_with(|| details.clone());
        // Two schemas cannot simply be combined, because their references would break.
        if known != details {
            *known = Value::Bool(true);
        }
    };
    let properties = json!({"entity_id": {"type": "string"}, "entity_type": {"type": "string"}});
    let target = json!({"type": "object", "properties": properties, "required": ["entity_id", "entity_type"]});
    for rejection in TargetRejection::ALL {
        if rejection == TargetRejection::Reentrant || !reach.commands.is_empty() {
            add(rejection.code(), &target);
        }
    }
    for (entity_type, command) in &reach.commands {
        let callee = all.entities.get(entity_type.as_str())?.commands.get(command.as_str())?;
        callee.rejects.as_ref()?.iter().for_each(|(code, details)| add(code, details));
    }
    Some(rejects)
}

fn entity(description: &Description) -> DeclaredEntity {
    let Description { schemas, functions, lifetime, .. } = description;
    let mut commands = BTreeMap::new();
    for (name, creates) in &description.commands {
        let own = schemas.commands.get(name).cloned().unwrap_or_default();
        let reads = description.reads.contains(name);
        let mut rejects: Option<BTreeMap<String, Value>> = own.rejects.map(|rejects| {
            rejects.into_iter().map(|(code, details)| (code, value(&details))).collect_tree()
        });
        if let Some(rejects) = rejects.as_mut().filter(|_| !reads && !functions.unique.is_empty()) {
            let properties = json!({"name": {"type": "string"}});
            let details = json!({"type": "object", "properties": properties, "required": ["name"]});
            rejects.entry("not-unique".into()).or_insert(details);
        }
        if let Some(rejects) = rejects.as_mut().filter(|_| !reads && lifetime.expires) {
            rejects.entry(quokka_core::expiry::INVALID_CODE.into()).or_insert(true.into());
        }
        let command = DeclaredCommand {
            is_for_new: *creates != Creates::Never,
            is_for_existing: *creates != Creates::Always,
            reads,
            request: own.request.as_ref().map(value),
            response: own.response.as_ref().map(value),
            rejects,
        };
        commands.insert(name.to_string(), command);
    }
    let state = schemas.state.as_ref().map(value);
    DeclaredEntity { state, id_max: description.entity_id_max, commands }
}

fn value(schema: &Json) -> Value {
    schema.parse().unwrap_or(Value::Bool(true))
}
