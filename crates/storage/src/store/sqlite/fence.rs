//! Makes a table reject any INSERT that omits `bundle_size`.
//!
//! SQLite cannot change a default with ALTER TABLE. Its manual recommends editing the stored table
//! definition instead ("Making Other Kinds Of Table Schema Changes"), which touches no rows.

use rusqlite::{Connection, TransactionBehavior};

/// A default that overflows. Rows older than the column still read NULL, as it is not a literal.
const FAILING_DEFAULT: &str = "DEFAULT (abs(-9223372036854775808))";

/// `table` is the quoted name.
pub(super) fn fence(connection: &mut Connection, table: &str) -> Result<(), rusqlite::Error> {
    let name = table.trim_matches('"');
    let definition = |connection: &Connection| {
        let read = "SELECT sql FROM sqlite_schema WHERE type = 'table' AND name = ?1";
        connection.query_row(read, [name], |row| row.get::<_, String>(0))
    };
    if definition(connection)?.contains(FAILING_DEFAULT) {
        return Ok(());
    }
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    // Another process may have changed it since.
    let fenced = with_failing_default(&definition(&transaction)?)
        .ok_or_else(|| rusqlite::Error::InvalidColumnName("bundle_size".into()))?;
    // Validate the definition first, because an invalid one would make the whole file unreadable.
    Connection::open_in_memory()?.execute(&fenced, [])?;
    let version: i64 = transaction.pragma_query_value(None, "schema_version", |row| row.get(0))?;
    transaction.pragma_update(None, "writable_schema", true)?;
    let change = "UPDATE sqlite_schema SET sql = ?1 WHERE type = 'table' AND name = ?2";
    transaction.execute(change, [fenced.as_str(), name])?;
    // This makes other connections reload the schema.
    transaction.pragma_update(None, "schema_version", version + 1)?;
    transaction.commit()
}

fn with_failing_default(definition: &str) -> Option<String> {
    let column = definition.find(" bundle_size ")?;
    let end = column + definition[column..].find(',')?;
    let (before, after) = definition.split_at(end);
    let before = before.trim_end_matches(FAILING_DEFAULT);
    Some(format!("{before} {FAILING_DEFAULT}{after}"))
}
