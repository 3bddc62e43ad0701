//! Finds the commands of a module that the server can run itself: see [`crate::js::documents`].

use super::exports::{Command, Exports};
use crate::js::process::protocol::DocumentCommand;
use quokka_core::{CollectTree, CommandName};
use rquickjs::{Error, Function, Object, Value};
use std::collections::BTreeMap;

/// `built_in` has the exports of this version's `quokka:documents`.
pub(super) fn unchanged_commands(
    built_in: &Object<'_>,
    exports: &Exports,
) -> BTreeMap<CommandName, DocumentCommand> {
    if exports.state_schema.is_some() || !exports.unique.is_empty() || exports.expires.is_some() {
        return BTreeMap::new();
    }
    let Ok(handles) = handles(built_in) else {
        built_in.ctx().catch();
        return BTreeMap::new();
    };
    let kind = |command: &Command| {
        let handle = command.handle.clone().restore(built_in.ctx()).ok()?.into_value();
        let is_plain = !command.reads
            && command.uses.is_empty()
            && command.response.is_none()
            && command.request.as_ref()?.text().as_str() == r#"{"type":"object"}"#;
        handles.iter().find(|(own, _)| is_plain && *own == handle).map(|(_, kind)| *kind)
    };
    let commands = exports.commands.iter();
    commands.filter_map(|(name, command)| Some((name.clone(), kind(command)?))).collect_tree()
}

fn handles<'js>(built_in: &Object<'js>) -> Result<[(Value<'js>, DocumentCommand); 2], Error> {
    let commands: Object<'js> = built_in.get::<_, Function<'js>>("documents")?.call(())?;
    let handle = |name: &str| commands.get::<_, Object<'js>>(name)?.get::<_, Value<'js>>("handle");
    Ok([(handle("put")?, DocumentCommand::Put), (handle("patch")?, DocumentCommand::Patch)])
}
