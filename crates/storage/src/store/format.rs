//! The formats of the tables, and which programs may open them.
//!
//! Version 2 has the column `state_base` in the tables of events, version 3 has `bundle_id`,
//! `bundle_size` and `bundle_index`; tables of earlier versions are brought up to date where they
//! are made. In version 4 the newest row of an entity may hold a change, too. Version 5 has an
//! archive.
//!
//! Programs before version 5 know nothing of archived events, and would take an archived command
//! for a new one: so a table refuses those of version 2, the only released ones, before it loses a
//! row (`fence`). Until then, programs of an earlier version that run already go on, and
//! those that start later refuse to. What programs of version 2 write, this one reads: their rows
//! leave the columns of version 3 NULL, so that events of the bundles that they take look as if
//! each command had come alone. Those of version 3 take each newest row for a whole one and let
//! their changes start from it: `log/states.rs` reads on below, and they themselves cannot read
//! such events, only their newest state.
//!
//! Version 6 has the columns `caller`, `shape` and `tasks`, and leaves a way back to programs of
//! version 5, which do not know them. They demand certain columns of a table and
//! allow others, name each one that they read or write, and pass over members of archived lines
//! that they do not know. So they open the database and go on, and their rows leave the three NULL.
//! What they copy loses the three: events that they archive, bring back from files, or write again
//! into a file in which they erase others. Where they erase an entity in its table, `caller` and
//! `tasks` stay there until a program that knows them erases it once more.

use super::database::SqlStore;
use super::error::{OpenError, StoreError};
use super::sql::{Dialect, Sql};
use super::table::{self, IfExists, number, text};
use quokka_platform::program::{IN_WORDS, SCHEMA};

/// What this program leaves in `quokka_meta.schema_version`: programs of earlier formats refuse to
/// start. It is raised only where they would do harm.
pub const OLDEST_SCHEMA: u32 = 5;
/// The first released program of that format.
pub const OLDEST_PROGRAM: &str = "0.1.0 (commit caa1b03, schema 5)";

const ON_SERVERS: &str = include_str!("../../assets/schema/mysql/quokka_formats.sql");
const ON_SQLITE: &str = include_str!("../../assets/schema/sqlite/quokka_formats.sql");

/// Refuses a database that asks for a later program.
pub(super) fn admit(stored: u32) -> Result<(), OpenError> {
    if stored > SCHEMA { Err(OpenError::Newer { stored, known: SCHEMA }) } else { Ok(()) }
}

/// Says that `quokka_meta.schema_version` was raised.
pub(super) fn tell_raised(from: u32) {
    tracing::warn!(
        from,
        oldest_program = OLDEST_PROGRAM,
        "the schema is upgraded: older programs do not start on it any more"
    );
}

/// The format that a program has to know to open the database.
pub async fn oldest_allowed(store: &dyn SqlStore) -> Result<u32, StoreError> {
    let rows = store.select(Sql::plain("SELECT schema_version FROM quokka_meta"), 1).await?;
    let number = rows.into_iter().flatten().flatten().next().and_then(|cell| cell.parse().ok());
    number.ok_or_else(|| StoreError::unreadable("schema_version"))
}

/// Notes in the database, for people, that its tables have this program's format.
pub async fn record(store: &dyn SqlStore) -> Result<(), StoreError> {
    let known = Sql::plain(format!("SELECT 1 FROM quokka_formats WHERE format >= {SCHEMA}"));
    match store.select(known, 1).await {
        Ok(rows) if !rows.is_empty() => return Ok(()),
        Ok(_) => {}
        Err(_) => {
            let file = if store.dialect() == Dialect::Sqlite { ON_SQLITE } else { ON_SERVERS };
            store.execute(vec![Sql::plain(file)]).await?;
        }
    }
    let row = vec![number(SCHEMA.into()), text(&IN_WORDS), text(OLDEST_PROGRAM)];
    let others = ["made_by", "oldest_program"];
    table::insert(store, "quokka_formats", &["format"], &others, vec![row], IfExists::Keep).await?;
    tracing::info!(schema = SCHEMA, oldest_program = OLDEST_PROGRAM, "the schema is up to date");
    Ok(())
}
