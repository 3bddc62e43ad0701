//! Column lists, and the rows that they select.

use crate::store::Content;
use crate::store::error::StoreError;
use crate::store::reader::{self, Cell, Reader};
use rusqlite::Row;
use rusqlite::types::ValueRef;

/// The columns that [`Reader::position`] decodes; the table follows.
pub(super) const SELECT_POSITION: &str = "SELECT version, event_id, committed_at";

/// The columns that [`Reader::head`] decodes; the table follows.
pub(super) const SELECT_HEAD: &str = "SELECT event_id, entity_id, version, handled_at, command_id";

/// The columns that [`Reader::event`] decodes; the table follows.
pub(super) fn select_event(content: Content) -> String {
    match content {
        Content::Whole => format!("SELECT {}", reader::EVENT),
        Content::WithoutState => {
            let columns = reader::EVENT.trim_end_matches(", state, state_base");
            format!("SELECT {}", reader::without_state(columns))
        }
    }
}

impl Cell for ValueRef<'_> {
    fn into_text(self) -> Option<Option<String>> {
        match self {
            ValueRef::Null => Some(None),
            ValueRef::Integer(number) => Some(Some(itoa::Buffer::new().format(number).into())),
            ValueRef::Text(text) => Some(Some(str::from_utf8(text).ok()?.into())),
            ValueRef::Real(_) | ValueRef::Blob(_) => None,
        }
    }
}

/// The cells of a row.
pub(super) fn cells<'r>(row: &'r Row) -> Reader<impl Iterator<Item = ValueRef<'r>>> {
    Reader((0..).map_while(|at: usize| row.get_ref(at).ok()))
}

/// All cells of a row of an auxiliary table, as strings.
pub(super) fn texts(row: &Row) -> Result<Vec<Option<String>>, StoreError> {
    let text = |at| {
        Ok(match row.get_ref(at)? {
            ValueRef::Null => None,
            ValueRef::Integer(number) => Some(number.to_string()),
            ValueRef::Real(number) => Some(ryu::Buffer::new().format(number).to_owned()),
            ValueRef::Text(text) | ValueRef::Blob(text) => {
                Some(String::from_utf8_lossy(text).into_owned())
            }
        })
    };
    (0..row.as_ref().column_count()).map(text).collect()
}
