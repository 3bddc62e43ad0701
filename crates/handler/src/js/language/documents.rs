//! Finds the commands of a module that come from `quokka:documents`, and those among them that the
//! server can run itself: see [`crate::js::documents`].

use super::exports::Exports;
use crate::js::process::protocol::{BuiltInCommands, DocumentCommand};
use rquickjs::{Error, Function, Object, Value};

/// `built_in` has the exports of this version's `quokka:documents`.
pub(super) fn built_in_commands(built_in: &Object<'_>, exports: &Exports) -> BuiltInCommands {
    let mut found = BuiltInCommands::default();
    let Ok(handles) = handles(built_in) else {
        built_in.ctx().catch();
        return found;
    };
    let has_rules =
        exports.state_schema.is_some() || !exports.unique.is_empty() || exports.expires.is_some();
    for (name, command) in exports.commands.iter().filter(|(_, command)| !command.reads) {
        let Ok(handle) = command.handle.clone().restore(built_in.ctx()) else { continue };
        let handle = handle.into_value();
        let Some((_, kind)) = handles.iter().find(|(own, _)| *own == handle) else { continue };
        if *kind == DocumentCommand::Put {
            found.puts.insert(name.clone());
        }
        let takes_any_object =
            command.request.as_ref().is_some_and(|it| it.text().as_str() == r#"{"type":"object"}"#);
        if !has_rules && takes_any_object && command.uses.is_empty() && command.response.is_none() {
            found.in_server.insert(name.clone(), *kind);
        }
    }
    found
}

fn handles<'js>(built_in: &Object<'js>) -> Result<[(Value<'js>, DocumentCommand); 2], Error> {
    let commands: Object<'js> = built_in.get::<_, Function<'js>>("documents")?.call(())?;
    let handle = |name: &str| commands.get::<_, Object<'js>>(name)?.get::<_, Value<'js>>("handle");
    Ok([(handle("put")?, DocumentCommand::Put), (handle("patch")?, DocumentCommand::Patch)])
}
