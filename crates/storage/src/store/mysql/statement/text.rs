//! The statement buffer, and the escaping of values.

use crate::store::sql::{Bound, bound};
use crate::store::{Sql, StoreError};
use memchr::memchr2_iter;
use quokka_core::EntityType;

const CTRL_Z: u8 = 0x1a;

/// A statement under construction.
#[derive(Clone)]
pub(in crate::store::mysql) struct Statement(pub(in crate::store::mysql) Vec<u8>);

/// The table of an entity type, quoted because its name may be a SQL keyword.
pub(in crate::store::mysql) fn table(entity_type: &EntityType) -> String {
    format!("`{entity_type}`")
}

impl Statement {
    pub(in crate::store::mysql) fn new(sql: &str) -> Statement {
        Statement(sql.as_bytes().to_vec())
    }

    /// The bytes to send.
    pub(in crate::store::mysql) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(in crate::store::mysql) fn sql(&mut self, sql: &str) -> &mut Statement {
        self.0.extend_from_slice(sql.as_bytes());
        self
    }

    pub(in crate::store::mysql) fn append(&mut self, other: &Statement) -> &mut Statement {
        self.0.extend_from_slice(other.as_bytes());
        self
    }

    pub(in crate::store::mysql) fn number(&mut self, number: u64) -> &mut Statement {
        self.sql(itoa::Buffer::new().format(number))
    }

    /// Writes a string literal. Only a quote can end one, and only a backslash changes the meaning
    /// of what follows. NUL and Ctrl-Z are escaped for tools that read statements line by line.
    pub(in crate::store::mysql) fn text(&mut self, text: &str) -> &mut Statement {
        self.0.push(b'\'');
        let bytes = text.as_bytes();
        let mut from = 0;
        for at in memchr2_iter(0, CTRL_Z, bytes) {
            self.escape_quotes(&bytes[from..at]);
            self.sql(if bytes[at] == CTRL_Z { "\\Z" } else { "\\0" });
            from = at + 1;
        }
        self.escape_quotes(&bytes[from..]);
        self.0.push(b'\'');
        self
    }

    /// Writes bytes, with a backslash before each quote and backslash.
    fn escape_quotes(&mut self, bytes: &[u8]) {
        let mut from = 0;
        for at in memchr2_iter(b'\'', b'\\', bytes) {
            self.0.extend_from_slice(&bytes[from..at]);
            self.0.push(b'\\');
            from = at;
        }
        self.0.extend_from_slice(&bytes[from..]);
    }

    pub(in crate::store::mysql) fn text_or_null(&mut self, text: Option<&str>) -> &mut Statement {
        match text {
            Some(text) => self.text(text),
            None => self.sql("NULL"),
        }
    }

    pub(in crate::store::mysql) fn number_or_null(
        &mut self,
        number: Option<u64>,
    ) -> &mut Statement {
        match number {
            Some(number) => self.number(number),
            None => self.sql("NULL"),
        }
    }

    /// Calls `one` for each item, with commas in between.
    pub(in crate::store::mysql) fn list<T>(
        &mut self,
        items: &[T],
        one: impl Fn(&mut Statement, &T),
    ) -> &mut Statement {
        for (at, item) in items.iter().enumerate() {
            if at > 0 {
                self.sql(",");
            }
            one(self, item);
        }
        self
    }
}

/// Builds a statement by replacing each placeholder with its escaped value.
pub(in crate::store::mysql) fn with_values(sql: &Sql) -> Result<Statement, StoreError> {
    let mut statement = Statement(Vec::with_capacity(sql.text.len()));
    let mut values = sql.values.iter();
    for (index, part) in sql.text.split('?').enumerate() {
        if index > 0 {
            match bound(
                values
                    .next()
                    .ok_or_else(|| StoreError::Corrupt("a statement lacks a value".into()))?,
            )? {
                Bound::Null => statement.sql("NULL"),
                Bound::Integer(number) => statement.sql(&number.to_string()),
                Bound::Real(number) => statement.sql(ryu::Buffer::new().format(number)),
                Bound::Text(text) => statement.text(text),
            };
        }
        statement.sql(part);
    }
    Ok(statement)
}
