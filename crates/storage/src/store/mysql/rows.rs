//! The rows of the text protocol.

use crate::store::error::StoreError;
use crate::store::reader::{Cell, Reader};
use mysql_async::{Row, Value};

/// The cells of a row.
pub(super) type Cells = Reader<std::vec::IntoIter<Value>>;

impl Cell for Value {
    fn into_text(self) -> Option<Option<String>> {
        match self {
            Value::NULL => Some(None),
            Value::Bytes(bytes) => String::from_utf8(bytes).ok().map(Some),
            _ => None,
        }
    }
}

impl Cells {
    pub(super) fn new(row: Row) -> Cells {
        Reader(row.unwrap().into_iter())
    }

    /// All cells, as strings.
    pub(super) fn texts(row: Row) -> Result<Vec<Option<String>>, StoreError> {
        let texts: Option<_> = Cells::new(row).0.map(Cell::into_text).collect();
        texts.ok_or_else(|| StoreError::unreadable("a column of a view"))
    }

    /// The next cell, as bytes.
    pub(super) fn bytes(&mut self, column: &str) -> Result<Vec<u8>, StoreError> {
        match self.0.next() {
            Some(Value::Bytes(bytes)) => Ok(bytes),
            _ => Err(StoreError::unreadable(column)),
        }
    }
}
