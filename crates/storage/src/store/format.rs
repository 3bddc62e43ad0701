//! Table formats, and which binaries may open them.
//!
//! | format | adds |
//! |---|---|
//! | 2 | the column `state_base` in event tables |
//! | 3 | the columns `bundle_id`, `bundle_size` and `bundle_index` |
//! | 4 | patches in the newest row of an entity |
//! | 5 | the archive |
//! | 6 | the columns `caller`, `shape` and `tasks` |
//! | 7 | no column: a database has this format only while a release is active |
//! | 8 | no column: deleted entities and the bases of patches may have no rows |
//!
//! A table in an earlier format is migrated at the point where it would otherwise be created.
//!
//! **Binaries before format 5** do not know about archived events, and would treat an archived
//! command as new. Before a table loses a row, it therefore starts rejecting writes from format 2
//! binaries, the only released ones (`fence_old_writers`). Until then, older binaries that are
//! already running continue to work, but they can no longer start.
//!
//! This binary reads what they write. Format 2 binaries leave the bundle columns NULL, so the
//! events of their bundles look like single commands. Format 3 binaries assume that the newest row
//! is a snapshot and use it as the base of their patches. `log/states.rs` reads further back in
//! that case. They cannot read such events themselves, only the newest state.
//!
//! **Format 6 allows a downgrade to format 5 binaries.** They tolerate extra columns, name every
//! column that they read or write, and ignore unknown fields in archive files. They can therefore
//! use the database, and leave the three new columns NULL. They drop those columns from any event
//! that they copy: when archiving, when restoring from files, and when rewriting a file for an
//! erasure. When they erase an entity from its table, `caller` and `tasks` remain until a newer
//! binary erases it again.

use super::database::SqlStore;
use super::error::{OpenError, StoreError};
use super::sql::{Dialect, Sql};
use super::table::{self, IfExists, number, text};
use quokka_platform::program::{IN_WORDS, SCHEMA};

/// The value that this binary stores in `quokka_meta.schema_version`. Binaries of earlier formats
/// then fail to start. Raise it only if they would do harm.
pub const OLDEST_SCHEMA: u32 = 5;
/// The first release with that format.
pub const OLDEST_PROGRAM: &str = "0.1.0 (commit caa1b03, schema 5)";
/// The value of `quokka_meta.schema_version` while a release is active.
pub(super) const WITH_RELEASE: u32 = 7;

/// Its value once the archive or retention removes rows that earlier binaries need.
pub(super) const COMPACT: u32 = 8;
const ON_SERVERS: &str = include_str!("../../assets/schema/mysql/quokka_formats.sql");
const ON_SQLITE: &str = include_str!("../../assets/schema/sqlite/quokka_formats.sql");

/// Fails if the database requires a newer binary.
pub(super) fn admit(stored: u32) -> Result<(), OpenError> {
    let known = SCHEMA.max(COMPACT);
    if stored > known { Err(OpenError::Newer { stored, known }) } else { Ok(()) }
}

/// Logs that `quokka_meta.schema_version` was raised.
pub(super) fn log_upgrade(from: u32) {
    tracing::warn!(
        from,
        oldest_program = OLDEST_PROGRAM,
        "the schema was upgraded; older versions of quokka can no longer start on it"
    );
}

/// The minimum format that a binary must support to open the database.
pub async fn oldest_allowed(store: &dyn SqlStore) -> Result<u32, StoreError> {
    let rows = store.select(Sql::plain("SELECT schema_version FROM quokka_meta"), 1).await?;
    let number = rows.into_iter().flatten().flatten().next().and_then(|cell| cell.parse().ok());
    number.ok_or_else(|| StoreError::unreadable("schema_version"))
}

/// Records in the database, for operators, that its tables have this binary's format.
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
    insert(store, SCHEMA, OLDEST_PROGRAM).await?;
    tracing::info!(schema = SCHEMA, oldest_program = OLDEST_PROGRAM, "the schema is up to date");
    Ok(())
}

/// Explains the format of a database with a release. A binary that cannot open it refers to this.
pub async fn record_release(store: &dyn SqlStore) -> Result<(), StoreError> {
    insert(store, WITH_RELEASE, "0.16.0, until `quokka releases off`").await
}

pub(crate) async fn raise_to_compact(store: &dyn SqlStore) -> Result<(), StoreError> {
    let raise = format!(
        "UPDATE quokka_meta SET schema_version = {COMPACT} WHERE schema_version < {COMPACT}"
    );
    if store.execute(vec![Sql::plain(raise)]).await? > 0 {
        tracing::info!(schema = COMPACT, "versions before 0.25.0 can no longer use the database");
    }
    // No version depends on this record.
    let _ = insert(store, COMPACT, "0.25.0, until `quokka archive restore`").await;
    Ok(())
}

pub(crate) async fn lower_from_compact(
    store: &dyn SqlStore,
    has_release: bool,
) -> Result<(), StoreError> {
    let format = if has_release { WITH_RELEASE } else { OLDEST_SCHEMA };
    let lower = format!(
        "UPDATE quokka_meta SET schema_version = {format} WHERE schema_version = {COMPACT}"
    );
    store.execute(vec![Sql::plain(lower)]).await.map(drop)
}

async fn insert(store: &dyn SqlStore, format: u32, oldest: &str) -> Result<(), StoreError> {
    let row = vec![number(format.into()), text(&IN_WORDS), text(oldest)];
    let others = ["made_by", "oldest_program"];
    table::insert(store, "quokka_formats", &["format"], &others, vec![row], IfExists::Keep).await
}
