//! Decodes text protocol rows into events.

use crate::store::KeptState;
use crate::store::error::StoreError;
use crate::store::events::read_outcome;
use bytestring::ByteString;
use mysql_async::{Row, Value};
use quokka_core::{
    BundlePart, CommandId, CommandName, EntityId, Event, EventPosition, HandlerVersion, Head, Json,
    Needs, StoredEvent, Version,
};
use std::str::FromStr;

/// The cells of a row, taken from left to right.
pub(super) struct Cells(std::vec::IntoIter<Value>);

impl Cells {
    pub(super) fn new(row: Row) -> Cells {
        Cells(row.unwrap().into_iter())
    }

    /// All cells, as strings.
    pub(super) fn texts(row: Row) -> Result<Vec<Option<String>>, StoreError> {
        let unreadable = || StoreError::unreadable("a column of a view");
        let text = |value| match value {
            Value::NULL => Ok(None),
            Value::Bytes(bytes) => String::from_utf8(bytes).map(Some).map_err(|_| unreadable()),
            _ => Err(unreadable()),
        };
        Cells::new(row).0.map(text).collect()
    }

    /// The next cell as a string, or `None` if it is NULL.
    pub(super) fn text_or_null(&mut self, column: &str) -> Result<Option<ByteString>, StoreError> {
        match self.0.next() {
            Some(Value::NULL) => Ok(None),
            Some(Value::Bytes(bytes)) => {
                ByteString::try_from(bytes).map(Some).map_err(|_| StoreError::unreadable(column))
            }
            _ => Err(StoreError::unreadable(column)),
        }
    }

    /// The next cell, as a string.
    pub(super) fn text(&mut self, column: &str) -> Result<ByteString, StoreError> {
        self.text_or_null(column)?.ok_or_else(|| StoreError::unreadable(column))
    }

    /// The next cell, as an integer.
    pub(super) fn number<T: FromStr>(&mut self, column: &str) -> Result<T, StoreError> {
        self.text(column)?.parse().map_err(|_| StoreError::unreadable(column))
    }

    /// The next cell as an integer, or `None` if it is NULL.
    pub(super) fn number_or_null<T: FromStr>(
        &mut self,
        column: &str,
    ) -> Result<Option<T>, StoreError> {
        let text = self.text_or_null(column)?;
        text.map(|text| text.parse().map_err(|_| StoreError::unreadable(column))).transpose()
    }

    /// The next cell, as bytes.
    pub(super) fn bytes(&mut self, column: &str) -> Result<Vec<u8>, StoreError> {
        match self.0.next() {
            Some(Value::Bytes(bytes)) => Ok(bytes),
            _ => Err(StoreError::unreadable(column)),
        }
    }

    fn state_of(&mut self, version: Version) -> Result<KeptState, StoreError> {
        let state = self.text_or_null("state")?.map(Json::trusted);
        let base = self.number_or_null("state_base")?;
        KeptState::from_columns(version, state, base)
    }

    /// Decodes a row of `statement::states`.
    pub(super) fn state(mut self) -> Result<(EntityId, KeptState), StoreError> {
        let id = EntityId::trusted(&self.text("entity_id")?);
        let version = self.number("version")?;
        Ok((id, self.state_of(version)?))
    }

    /// Decodes a row of `statement::newest_positions` or `statement::positions`.
    pub(super) fn position(mut self) -> Result<(EntityId, EventPosition), StoreError> {
        let id = self.entity_id()?;
        Ok((
            id,
            EventPosition {
                version: self.number("version")?,
                event_id: self.number("event_id")?,
                committed_at: self.number("committed_at")?,
            },
        ))
    }

    pub(super) fn entity_id(&mut self) -> Result<EntityId, StoreError> {
        Ok(EntityId::trusted(&self.text("entity_id")?))
    }

    /// Decodes the columns after the first in a row of `statement::ends`.
    pub(super) fn head(&mut self) -> Result<Head, StoreError> {
        Ok(Head {
            event_id: self.number("event_id")?,
            entity_id: self.entity_id()?,
            version: self.number("version")?,
            handled_at: self.number("handled_at")?,
            command_id: CommandId::trusted(&self.text("command_id")?),
        })
    }

    fn bundle(&mut self) -> Result<Option<BundlePart>, StoreError> {
        let id = self.text_or_null("bundle_id")?;
        let (size, index) =
            (self.number_or_null("bundle_size")?, self.number_or_null("bundle_index")?);
        BundlePart::from_columns(id.as_deref(), size, index)
            .map_err(|_| StoreError::unreadable("bundle_id"))
    }

    pub(super) fn event(mut self) -> Result<StoredEvent, StoreError> {
        let event_id = self.number("event_id")?;
        let entity_id = EntityId::trusted(&self.text("entity_id")?);
        let version = self.number("version")?;
        let command_id = CommandId::trusted(&self.text("command_id")?);
        let command = CommandName::trusted(&self.text("command_name")?);
        let outcome = read_outcome(&self.text("outcome")?)?;
        let handler_version = HandlerVersion((&*self.text("handler_version")?).into());
        let request = self.text_or_null("request")?.map_or_else(Json::null, Json::trusted);
        let response = Json::trusted(self.text("response")?);
        let handled_at = self.number("handled_at")?;
        let committed_at = self.number("committed_at")?;
        let bundle = self.bundle()?;
        let caller = self.text_or_null("caller")?.map(Json::trusted);
        let shape = self.number_or_null("shape")?.unwrap_or(0);
        let tasks = self.text_or_null("tasks")?.map(Json::trusted);
        let KeptState { state, patch, .. } = self.state_of(version)?;
        let needs = Needs::default();
        let event = Event {
            event_id,
            entity_id,
            version,
            command_id,
            command,
            outcome,
            handler_version,
            request,
            response,
            state,
            patch,
            handled_at,
            bundle,
            caller,
            shape,
            tasks,
            needs,
        };
        Ok(StoredEvent { event, committed_at })
    }
}
