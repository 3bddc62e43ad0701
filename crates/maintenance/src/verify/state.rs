//! The state of an entity, rebuilt from the rows read so far.

use quokka_core::Json;
use quokka_core::patch::{Draft, PatchError};
use serde_json::value::RawValue;

#[derive(Default)]
pub(super) enum State {
    /// The entity does not exist.
    #[default]
    None,
    Full(Json),
    Changed(Box<Draft>),
    /// Unknown until the next full state, because of a fault that was already reported.
    Unknown,
}

impl State {
    pub(super) fn of(full: Option<Json>) -> State {
        full.map_or(State::None, State::Full)
    }

    pub(super) fn text(&self) -> Option<Json> {
        match self {
            State::None | State::Unknown => None,
            State::Full(text) => Some(text.clone()),
            State::Changed(draft) => Some(draft.text()),
        }
    }

    /// Applies a patch. On error, the state becomes unknown.
    pub(super) fn apply(&mut self, patch: &Json) -> Result<(), String> {
        let message = |error: PatchError| error.to_string();
        let mut draft = match std::mem::replace(self, State::Unknown) {
            State::Unknown => return Ok(()),
            State::None => return Err("no earlier row contains a full state".into()),
            State::Full(text) => Box::new(Draft::new(&text).map_err(message)?),
            State::Changed(draft) => draft,
        };
        draft.apply(patch).map_err(message)?;
        *self = State::Changed(draft);
        Ok(())
    }

    /// Applies as much as possible of a patch that was made for a different state. If the patch as
    /// a whole does not apply, returns the skipped operations.
    pub(super) fn apply_what_fits(&mut self, patch: &Json) -> Option<Vec<String>> {
        let mut text = self.text().unwrap_or_else(Json::empty_object);
        self.apply(patch).err()?;
        let mut left_out = Vec::new();
        let operations: Vec<&RawValue> = serde_json::from_str(patch.as_str()).unwrap_or_default();
        for operation in operations {
            match patched(Some(text.clone()), &Json::trusted(format!("[{operation}]"))) {
                Some(changed) => text = changed,
                None => left_out.push(operation.to_string()),
            }
        }
        *self = State::Full(text);
        Some(left_out)
    }
}

/// The state after a patch, or `None` if the patch does not apply.
pub(super) fn patched(before: Option<Json>, patch: &Json) -> Option<Json> {
    let mut state = State::of(before);
    state.apply(patch).ok()?;
    state.text()
}
