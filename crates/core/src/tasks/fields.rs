//! The options of a task, before they are interpreted.

use crate::{CommandName, Json};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

pub(super) struct Fields<'o>(pub BTreeMap<String, &'o RawValue>);

impl Fields<'_> {
    pub(super) fn parse(options: &str) -> Result<Fields<'_>, String> {
        serde_json::from_str(options).map(Fields).map_err(|_| "options must be an object".into())
    }

    pub(super) fn only(&self, known: &[&str]) -> Result<(), String> {
        match self.0.keys().find(|name| !known.contains(&name.as_str())) {
            Some(name) => {
                Err(format!("unknown option {name}; expected one of {}", known.join(", ")))
            }
            None => Ok(()),
        }
    }

    pub(super) fn get<T: DeserializeOwned>(
        &self,
        name: &str,
        form: &str,
    ) -> Result<Option<T>, String> {
        let read = self.0.get(name).map(|raw| serde_json::from_str(raw.get()));
        read.transpose().map_err(|_| format!("{name} must be {form}"))
    }

    pub(super) fn command(&self, name: &str) -> Result<Option<CommandName>, String> {
        let text: Option<String> = self.get(name, "the name of a command")?;
        let command = text.map(|text| CommandName::new(&text)).transpose();
        command.map_err(|error| format!("{name}: {error}"))
    }

    pub(super) fn document(&self, name: &str) -> Json {
        self.0.get(name).map_or_else(Json::null, |raw| Json::trusted(raw.get()))
    }
}
