//! Table formats.
//!
//! | format | adds |
//! |---|---|
//! | 2 | the column `state_base` in event tables |
//! | 3 | the columns `bundle_id`, `bundle_size` and `bundle_index` |
//! | 4 | patches in the newest row of an entity |
//! | 5 | the archive |
//! | 6 | the columns `caller`, `shape` and `tasks` |
//! | 7 | no column: a release may be active |
//! | 8 | no column: deleted entities and the bases of patches may have no rows |
//! | 9 | no column: `request` may refer to `state`; views have short origins and spare columns |
//!
//! `quokka_meta.schema_version` is the format that a binary must know to open the database.
//! [Migrations](super::migrations) bring every earlier format to 7, the first compaction or
//! retention raises that to 8, and a server raises it to 9 once no older node is left. A new
//! database has 9. Nothing lowers it.
//!
//! Migrations rewrite no event. A row is NULL in the columns that its format lacks, so the events
//! of a bundle of format 2 look like single commands. A patch of format 3 may have another patch as
//! its base, in which case `log/states.rs` reads further back.

use super::database::SqlStore;
use super::error::{OpenError, StoreError};
use super::sql::Sql;
use super::table::{self, IfExists, number, text};
use quokka_platform::program::IN_WORDS;

/// The format of a migrated database.
pub(super) const BASE: u32 = 7;
/// The format once the archive or retention removes rows that entities once needed.
pub(crate) const COMPACT: u32 = 8;
/// The format in which rows omit what they would repeat.
pub(crate) const LEAN: u32 = 9;

const TABLE: &str = "quokka_formats";
const ON_SERVERS: &str = include_str!("../../assets/schema/mysql/quokka_formats.sql");
const ON_SQLITE: &str = include_str!("../../assets/schema/sqlite/quokka_formats.sql");

/// Fails if the database requires a newer binary.
pub(super) fn admit(stored: u32) -> Result<(), OpenError> {
    if stored > LEAN { Err(OpenError::Newer { stored, known: LEAN }) } else { Ok(()) }
}

/// The format of the database.
pub async fn stored(store: &dyn SqlStore) -> Result<u32, StoreError> {
    let rows = store.select(Sql::plain("SELECT schema_version FROM quokka_meta"), 1).await?;
    let number = rows.into_iter().flatten().flatten().next().and_then(|cell| cell.parse().ok());
    number.ok_or_else(|| StoreError::unreadable("schema_version"))
}

/// Records the format of the database in `quokka_formats`, for operators.
pub async fn record(store: &dyn SqlStore) -> Result<(), StoreError> {
    let format = stored(store).await?;
    table::create(store, TABLE, ON_SERVERS, &[ON_SQLITE]).await?;
    let downgrade_limit = if format < LEAN { "0.30.0" } else { "0.31.0" };
    let row = vec![number(format.into()), text(&IN_WORDS), text(downgrade_limit)];
    let others = ["made_by", "oldest_program"];
    table::insert(store, TABLE, &["format"], &others, vec![row], IfExists::Keep).await
}

/// Raises the format, and returns whether it was lower.
pub(super) async fn raise(store: &dyn SqlStore, format: u32) -> Result<bool, StoreError> {
    let raise =
        format!("UPDATE quokka_meta SET schema_version = {format} WHERE schema_version < {format}");
    Ok(store.execute(vec![Sql::plain(raise)]).await? > 0)
}

/// Raises the format of a database that is in use, and records that.
pub(crate) async fn begin(store: &dyn SqlStore, format: u32) -> Result<(), StoreError> {
    if raise(store, format).await? {
        tracing::info!(format, "the table format was raised");
    }
    // Nothing depends on this record.
    let _ = record(store).await;
    Ok(())
}
