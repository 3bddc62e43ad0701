//! Decodes the rows of all engines. A cell that is missing or has another type is an error that
//! names its column, and is never taken for NULL.

use super::error::StoreError;
use super::events::KeptState;
use quokka_core::event::SAME_AS_STATE;
use quokka_core::{
    BundlePart, CommandId, CommandName, EntityId, Event, EventOutcome, EventPosition,
    HandlerVersion, Head, Json, Needs, StoredEvent, Version,
};
use std::str::FromStr;

/// The columns that [`Reader::event`] decodes.
pub(super) const EVENT: &str = "event_id, entity_id, version, command_id, command_name, outcome, \
    handler_version, request, response, handled_at, committed_at, bundle_id, bundle_size, \
    bundle_index, caller, shape, tasks, state, state_base";

/// Turns the columns of an event, up to `tasks`, into those of one that is read without its state.
pub(super) fn without_state(columns: &str) -> String {
    let request = format!(" CASE request WHEN '{SAME_AS_STATE}' THEN state ELSE request END,");
    columns.replace(" request,", &request) + ", NULL, NULL"
}

/// A cell as a driver returns it.
pub trait Cell {
    /// `Some(None)` for NULL, and `None` if it is neither valid text nor an integer.
    fn into_text(self) -> Option<Option<String>>;
}

impl Cell for Option<String> {
    fn into_text(self) -> Option<Option<String>> {
        Some(self)
    }
}

/// The cells of a row, taken from left to right.
pub struct Reader<I = std::vec::IntoIter<Option<String>>>(pub I);

impl<I: Iterator<Item: Cell>> Reader<I> {
    /// Takes a cell that may be NULL.
    pub(crate) fn text_or_null(&mut self, column: &str) -> Result<Option<String>, StoreError> {
        self.0.next().and_then(Cell::into_text).ok_or_else(|| StoreError::unreadable(column))
    }

    /// Takes a cell that must not be NULL.
    pub fn text(&mut self, column: &str) -> Result<String, StoreError> {
        self.text_or_null(column)?.ok_or_else(|| StoreError::unreadable(column))
    }

    /// Takes and parses a cell that may be NULL.
    pub(crate) fn optional<T: FromStr>(&mut self, column: &str) -> Result<Option<T>, StoreError> {
        let parsed = self.text_or_null(column)?.map(|text| text.parse()).transpose();
        parsed.map_err(|_| StoreError::unreadable(column))
    }

    /// Takes and parses a cell that must not be NULL.
    pub fn number<T: FromStr>(&mut self, column: &str) -> Result<T, StoreError> {
        self.optional(column)?.ok_or_else(|| StoreError::unreadable(column))
    }

    /// Takes a cell that holds JSON, or is NULL.
    pub(super) fn document(&mut self, column: &str) -> Result<Option<Json>, StoreError> {
        Ok(self.text_or_null(column)?.map(Json::trusted))
    }

    pub(super) fn entity_id(&mut self) -> Result<EntityId, StoreError> {
        Ok(EntityId::trusted(&self.text("entity_id")?))
    }

    /// Takes `version`, `event_id` and `committed_at`.
    pub(super) fn position(&mut self) -> Result<EventPosition, StoreError> {
        Ok(EventPosition {
            version: self.number("version")?,
            event_id: self.number("event_id")?,
            committed_at: self.number("committed_at")?,
        })
    }

    /// Takes `event_id`, `entity_id`, `version`, `handled_at` and `command_id`.
    pub(super) fn head(&mut self) -> Result<Head, StoreError> {
        Ok(Head {
            event_id: self.number("event_id")?,
            entity_id: self.entity_id()?,
            version: self.number("version")?,
            handled_at: self.number("handled_at")?,
            command_id: CommandId::trusted(&self.text("command_id")?),
        })
    }

    /// Takes `version`, `state` and `state_base`.
    pub(super) fn state(&mut self) -> Result<KeptState, StoreError> {
        let version = self.number("version")?;
        self.state_of(version)
    }

    fn state_of(&mut self, version: Version) -> Result<KeptState, StoreError> {
        KeptState::from_columns(version, self.document("state")?, self.optional("state_base")?)
    }

    fn bundle(&mut self) -> Result<Option<BundlePart>, StoreError> {
        let id = self.text_or_null("bundle_id")?;
        let (size, index) = (self.optional("bundle_size")?, self.optional("bundle_index")?);
        BundlePart::from_columns(id.as_deref(), size, index)
            .map_err(|_| StoreError::unreadable("bundle_id"))
    }

    /// Takes the columns of [`EVENT`].
    pub(super) fn event(&mut self) -> Result<StoredEvent, StoreError> {
        let mut event = Event {
            event_id: self.number("event_id")?,
            entity_id: self.entity_id()?,
            version: self.number("version")?,
            command_id: CommandId::trusted(&self.text("command_id")?),
            command: CommandName::trusted(&self.text("command_name")?),
            outcome: match self.text("outcome")?.as_str() {
                "accepted" => EventOutcome::Accepted,
                "rejected" => EventOutcome::Rejected,
                _ => return Err(StoreError::unreadable("outcome")),
            },
            handler_version: HandlerVersion(self.text("handler_version")?.as_str().into()),
            request: self.document("request")?.unwrap_or_else(Json::null),
            response: Json::trusted(self.text("response")?),
            handled_at: self.number("handled_at")?,
            bundle: None,
            caller: None,
            shape: 0,
            tasks: None,
            state: None,
            patch: None,
            needs: Needs::default(),
        };
        let committed_at = self.number("committed_at")?;
        event.bundle = self.bundle()?;
        event.caller = self.document("caller")?;
        event.shape = self.optional("shape")?.unwrap_or(0);
        event.tasks = self.document("tasks")?;
        KeptState { state: event.state, patch: event.patch, .. } = self.state_of(event.version)?;
        if event.request.as_str() == SAME_AS_STATE {
            event.request = event.state.clone().ok_or_else(|| StoreError::unreadable("request"))?;
        }
        Ok(StoredEvent { event, committed_at })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A row whose cells are given by column. `-` stands for NULL.
    fn event(cell: impl Fn(&str) -> &str) -> Result<StoredEvent, StoreError> {
        let cells = EVENT.split(", ").map(cell).map(|it| (it != "-").then(|| it.to_owned()));
        Reader(cells).event()
    }

    fn valid(column: &str) -> &'static str {
        match column {
            "outcome" => "accepted",
            "bundle_id" | "bundle_size" | "bundle_index" | "state_base" => "-",
            _ => "7",
        }
    }

    #[test]
    fn an_unreadable_cell_of_an_event_is_reported_with_its_column() {
        assert_eq!(event(|column| valid(column)).unwrap().event.state, Some(Json::trusted("7")));
        for (column, cell) in [
            ("event_id", "-1"),
            ("version", "-"),
            ("outcome", "maybe"),
            ("response", "-"),
            ("handled_at", "1.5"),
            ("committed_at", "-"),
            ("shape", "4294967296"),
            ("state_base", "x"),
        ] {
            let error = event(|it| if it == column { cell } else { valid(it) }).unwrap_err();
            assert_eq!(error.to_string(), StoreError::unreadable(column).to_string());
        }
    }

    #[test]
    fn a_request_that_is_stored_as_the_state_needs_a_whole_state() {
        for (state, base, expected) in
            [("{}", "-", Some("{}")), ("[]", "3", None), ("-", "-", None)]
        {
            let read = event(|column| match column {
                "request" => SAME_AS_STATE,
                "state" => state,
                "state_base" => base,
                _ => valid(column),
            });
            assert_eq!(read.ok().as_ref().map(|it| it.event.request.as_str()), expected);
        }
    }

    #[test]
    fn a_missing_cell_is_not_null() {
        let mut cells = Reader(vec![None].into_iter());
        assert_eq!(cells.optional::<u64>("shape").unwrap(), None);
        assert!(cells.optional::<u64>("shape").is_err());
    }
}
