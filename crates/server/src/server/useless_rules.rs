//! Finds rules of `[auth.roles]` that allow nothing, because a type, command, view or claim that
//! they need does not exist.

use quokka_core::EntityType;
use quokka_handler::HandlerSet;
use quokka_platform::access;
use quokka_platform::access::rule::Rule;
use quokka_platform::access::settings::Auth;
use quokka_views::Module;
use quokka_views::definition::KEY;
use quokka_views::definition::value::Kind;

/// Returns one line per such rule. `tables` lists the entity types that are readable without code.
pub(super) fn useless_rules(
    auth: &Auth,
    handlers: &HandlerSet,
    tables: &[EntityType],
    views: &[Module],
) -> Vec<String> {
    let mut found = Vec::new();
    for (role, settings) in &auth.roles {
        for text in &settings.rules {
            let reason =
                Rule::parse(text).ok().and_then(|rule| missing(&rule, handlers, tables, views));
            found.extend(
                reason
                    .map(|reason| format!("auth.roles.{role}: {text:?} allows nothing: {reason}")),
            );
        }
    }
    found.extend(access::warnings(auth));
    found
}

fn missing(
    rule: &Rule,
    handlers: &HandlerSet,
    tables: &[EntityType],
    views: &[Module],
) -> Option<String> {
    let (kind, Some(name), part) = rule.names() else { return None };
    match kind {
        "command" => match (handlers.get(name), part) {
            (None, _) => Some(format!("there is no entity type {name} that accepts commands")),
            (Some(handlers), Some(command)) => match handlers.commands().get_key_value(command) {
                None => Some(format!("{name} has no command {command}")),
                Some((command, _)) => handlers
                    .is_internal(command)
                    .then(|| format!("the command {name}.{command} is internal")),
            },
            (Some(_), None) => None,
        },
        "read" | "history" | "feed" | "erase" => {
            let is_there =
                handlers.contains_key(name) || tables.iter().any(|table| table.as_str() == name);
            (!is_there).then(|| format!("there is no entity type {name}"))
        }
        "view" => {
            let Some(view) = views.iter().find(|view| view.name.as_str() == name) else {
                return Some(format!("there is no view {name}"));
            };
            let column = part.filter(|column| *column != KEY)?;
            match view.definition.column(column) {
                Some((_, Kind::String)) => None,
                Some(_) => Some(format!("the column {column} is not a string column")),
                None => Some(format!("the view has no column {column}")),
            }
        }
        _ => None,
    }
}
