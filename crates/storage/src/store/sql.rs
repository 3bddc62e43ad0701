//! Engine-independent SQL. It is used for auxiliary tables that other applications may also read,
//! such as those of views, and by [`super::prune`] and `restore` on event rows.
//!
//! Statements are built with `sea-query`. Values are kept separate from the SQL text, and each
//! engine binds them in its own way.

pub mod long_reads;

use super::StoreError;
use sea_query::{
    MysqlQueryBuilder, QueryStatementWriter, SchemaStatementBuilder, SqliteQueryBuilder, Value,
};

/// The SQL dialect of an engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// MySQL.
    MySql,
    /// MariaDB, which differs in the names of collations.
    MariaDb,
    /// SQLite.
    Sqlite,
}

/// A statement with its values.
#[derive(Debug, Clone, PartialEq)]
pub struct Sql {
    /// The SQL, with a question mark for each value and nowhere else.
    pub text: String,
    /// In the order of the question marks.
    pub values: Vec<Value>,
}

/// A row. Each cell is a string as the engine formats it, or `None` for NULL.
pub type Cells = Vec<Option<String>>;

impl Dialect {
    /// The collation that compares strings byte for byte, including trailing spaces, or `None` if
    /// that is the default.
    pub fn text_collation(self) -> Option<&'static str> {
        match self {
            Dialect::MySql => Some("utf8mb4_0900_bin"),
            Dialect::MariaDb => Some("utf8mb4_nopad_bin"),
            Dialect::Sqlite => None,
        }
    }

    /// A statement that reads or changes rows.
    // Other crates reuse the instances of a generic function only if it is never inlined.
    #[inline(never)]
    pub fn query(self, statement: &impl QueryStatementWriter) -> Sql {
        let (text, values) = match self {
            Dialect::MySql | Dialect::MariaDb => statement.build(MysqlQueryBuilder),
            Dialect::Sqlite => statement.build(SqliteQueryBuilder),
        };
        Sql { text, values: values.0 }
    }

    /// A statement that creates or drops a table or an index.
    #[inline(never)]
    pub fn schema(self, statement: &impl SchemaStatementBuilder) -> Sql {
        let text = match self {
            Dialect::MySql | Dialect::MariaDb => statement.build(MysqlQueryBuilder),
            Dialect::Sqlite => statement.build(SqliteQueryBuilder),
        };
        Sql { text, values: Vec::new() }
    }
}

impl Sql {
    /// A statement without values.
    pub fn plain(text: impl Into<String>) -> Sql {
        Sql { text: text.into(), values: Vec::new() }
    }

    /// Whether it creates, alters or drops a table or a view. Comments may come first.
    pub(super) fn changes_schema(&self) -> bool {
        let first = self.text.lines().find(|line| !line.starts_with("--")).unwrap_or_default();
        ["CREATE ", "ALTER ", "DROP "].iter().any(|verb| first.starts_with(verb))
    }

    /// Whether it replaces a view, and so waits for the transactions that have read that.
    pub(super) fn replaces_view(&self) -> bool {
        self.text.starts_with("CREATE OR REPLACE VIEW ")
    }
}

/// A value in a form that every engine can bind.
pub(super) enum Bound<'v> {
    Null,
    Integer(i128),
    Real(f64),
    Text(&'v str),
}

/// Converts a value. Fails for types that quokka's statements do not use.
pub(super) fn bound(value: &Value) -> Result<Bound<'_>, StoreError> {
    let integer = |number: Option<i128>| number.map_or(Bound::Null, Bound::Integer);
    Ok(match value {
        Value::Bool(value) => integer(value.map(i128::from)),
        Value::Int(value) => integer(value.map(i128::from)),
        Value::BigInt(value) => integer(value.map(i128::from)),
        Value::SmallUnsigned(value) => integer(value.map(i128::from)),
        Value::Unsigned(value) => integer(value.map(i128::from)),
        Value::BigUnsigned(value) => integer(value.map(i128::from)),
        Value::Double(value) => value.map_or(Bound::Null, Bound::Real),
        Value::String(value) => value.as_deref().map_or(Bound::Null, Bound::Text),
        other => {
            return Err(StoreError::Corrupt(format!(
                "a statement contains a value of an unsupported type: {other:?}"
            )));
        }
    })
}
