//! Turns what a handler did with tasks into the `tasks` field of its event.

use super::firing::Firing;
use super::names::{ALL, check_length, generated_name};
use super::options::{changes, check};
use crate::{CommandId, CommandName, EntityId, EntityType, Json};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// What a handler has set and cancelled.
#[derive(Debug, Default)]
pub struct Requested {
    /// An object: options by task name, and `null` for each cancellation.
    pub named: Option<Json>,
    /// An array with the options of each call that has no name.
    pub unnamed: Option<Json>,
    /// Whether all tasks that earlier commands of the entity have set are cancelled.
    pub cancels_all: bool,
}

impl Requested {
    /// Names the unnamed calls and validates all tasks. `writes` is as for [`check`].
    pub fn into_field(
        self,
        (entity_type, entity_id): (&EntityType, &EntityId),
        command_id: &CommandId,
        now: i64,
        writes: impl Fn(&CommandName) -> bool,
    ) -> Result<Option<Json>, String> {
        let mut tasks = self.named;
        if let Some(unnamed) = &self.unnamed {
            let calls: Vec<&RawValue> =
                serde_json::from_str(unnamed.as_str()).map_err(|error| error.to_string())?;
            // The name goes into the webhook id, so it must survive a lost commit. The id of a
            // fired command does not: it holds a version and a time.
            let cause = match Firing::of(command_id) {
                Some(firing) => format!("fired {}", firing.origin),
                None => command_id.to_string(),
            };
            let named = calls.iter().enumerate();
            let named = named.map(|(index, options)| (generated_name(&cause, index), *options));
            tasks = Some(with(tasks.as_ref(), named)?);
        }
        if let Some(tasks) = &tasks {
            check(tasks, entity_type, now, writes)?;
            for (name, _) in changes(tasks) {
                check_length(entity_type, entity_id, &name)?;
            }
        }
        if self.cancels_all {
            tasks = Some(with(tasks.as_ref(), [(ALL.to_owned(), RawValue::NULL)])?);
        }
        Ok(tasks)
    }
}

/// Adds fields to an object, in canonical order.
fn with<'j>(
    object: Option<&'j Json>,
    more: impl IntoIterator<Item = (String, &'j RawValue)>,
) -> Result<Json, String> {
    let mut fields: BTreeMap<String, &RawValue> =
        serde_json::from_str(object.map_or("{}", Json::as_str))
            .map_err(|error| error.to_string())?;
    fields.extend(more);
    Ok(Json::object(fields.iter().map(|(name, value)| (name.as_str(), value.get()))))
}
