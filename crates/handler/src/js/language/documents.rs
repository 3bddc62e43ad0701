//! Finds the commands of a module that come from `quokka:documents`, and those among them that the
//! server can run itself: see [`crate::js::documents`].

use super::exports::Exports;
use super::sources::DOCUMENTS;
use crate::js::process::protocol::{BuiltInCommands, DocumentCommand};
use crate::schema::Schema;
use rquickjs::{Error, Function, Object, Value};
use std::collections::BTreeMap;
use std::rc::Rc;

/// `built_in` has the exports of `quokka:documents`. Stored code has its own copy of that module
/// among its `files`, which runs in JavaScript if its text differs from the current one.
pub(super) fn built_in_commands(
    built_in: &Object<'_>,
    exports: &Exports,
    files: &BTreeMap<String, String>,
) -> BuiltInCommands {
    let mut found = BuiltInCommands::default();
    let Ok(handles) = handles(built_in) else {
        built_in.ctx().catch();
        return found;
    };
    let is_current = files.get(DOCUMENTS.0).is_some_and(|text| text == DOCUMENTS.1);
    let is_simple = |schema: &Option<Rc<Schema>>| schema.as_deref().is_none_or(Schema::is_simple);
    let has_rules = !is_simple(&exports.state_schema)
        || !exports.unique.is_empty()
        || exports.expires.is_some();
    for (name, command) in exports.commands.iter().filter(|(_, command)| !command.reads) {
        let Ok(handle) = command.handle.clone().restore(built_in.ctx()) else { continue };
        let handle = handle.into_value();
        let Some((_, kind)) = handles.iter().find(|(own, _)| *own == handle) else { continue };
        if *kind == DocumentCommand::Put {
            found.puts.insert(name.clone());
        }
        let is_plain =
            is_simple(&command.request) && command.uses.is_empty() && command.response.is_none();
        if is_current && !has_rules && is_plain {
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
