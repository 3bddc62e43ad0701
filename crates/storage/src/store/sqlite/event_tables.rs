//! Lists the tables of events.

use super::connection;
use super::queries::table;
use crate::store::error::StoreError;
use crate::store::{ADDED_COLUMNS, EVENT_COLUMNS};
use quokka_core::EntityType;
use rusqlite::Connection;

/// The entity types that have a table of events.
pub(super) fn tables(connection: &Connection) -> Result<Vec<EntityType>, StoreError> {
    tables_with(connection, EVENT_COLUMNS)
}

/// See [`crate::store::EventStore::complete_tables`].
pub(super) fn complete_tables(connection: &Connection) -> Result<Vec<EntityType>, StoreError> {
    let mut complete = Vec::new();
    for entity_type in tables_with(connection, &[EVENT_COLUMNS, &ADDED_COLUMNS].concat())? {
        if connection::missing_key(connection, &table(&entity_type))?.is_none() {
            complete.push(entity_type);
        }
    }
    Ok(complete)
}

/// The entity types whose table has all these columns, sorted.
fn tables_with(connection: &Connection, wanted: &[&str]) -> Result<Vec<EntityType>, StoreError> {
    let columns = wanted.iter().map(|column| format!("'{column}'")).collect::<Vec<_>>().join(", ");
    let sql = format!(
        "SELECT name FROM sqlite_master AS tables WHERE type = 'table' AND \
         (SELECT COUNT(*) FROM pragma_table_info(tables.name) AS columns WHERE columns.name IN ({columns})) = {}",
        wanted.len()
    );
    let mut statement = connection.prepare(&sql)?;
    let names: Vec<String> =
        statement.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?;
    let mut found: Vec<EntityType> = names.iter().filter_map(|name| entity_type_of(name)).collect();
    found.sort();
    Ok(found)
}

/// The entity type of a table, or `None` if the name is not valid for an event table.
fn entity_type_of(table: &str) -> Option<EntityType> {
    EntityType::new(
        table.strip_prefix('_').filter(|name| name.starts_with("sqlite_")).unwrap_or(table),
    )
    .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_complete_only_with_all_columns_and_keys() {
        let connection = Connection::open_in_memory().unwrap();
        connection::create_events(&connection, "whole").unwrap();
        connection::create_events(&connection, "outdated").unwrap();
        let others = "ALTER TABLE outdated DROP COLUMN tasks; \
            CREATE TABLE keyless AS SELECT * FROM whole";
        connection.execute_batch(others).unwrap();
        let all = ["keyless", "outdated", "whole"].map(EntityType::trusted);
        assert_eq!(tables(&connection).unwrap(), all);
        assert_eq!(complete_tables(&connection).unwrap(), all[2..]);
    }
}
