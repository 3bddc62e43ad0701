//! The table `quokka_releases`, and the pointer to the active release.
//!
//! A release is stored as a draft first. [`rules::switch`](super::rules::switch) numbers it, in the
//! statement that moves the pointer.

use crate::store::table::{self, IfExists, number, text};
use crate::store::{Reader, Sql, SqlStore, StoreError};
use sea_query::Value;
use std::ops::RangeInclusive;

pub(crate) const TABLE: &str = "quokka_releases";
const ON_SERVERS: &str = include_str!("../../../assets/schema/mysql/quokka_releases.sql");
const ON_SQLITE: &str = include_str!("../../../assets/schema/sqlite/quokka_releases.sql");

/// Identifies a release. Its number does not, because numbers can repeat after a restore.
pub type ReleaseId = u64;

/// Which code the nodes of a database serve. The default is that of a database without releases.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Pointer {
    /// How often it has changed.
    pub revision: u64,
    /// The active release, or `None` if nodes serve their own code.
    pub id: Option<ReleaseId>,
    /// The number of the newest release, even if it is not active.
    pub number: u64,
}

impl Pointer {
    /// The pointer that follows this one, to a draft or to no release.
    #[must_use]
    pub fn next(self, id: Option<ReleaseId>) -> Pointer {
        Pointer { revision: self.revision + 1, id, number: self.number + u64::from(id.is_some()) }
    }

    /// The number of the active release.
    pub fn active(self) -> Option<u64> {
        self.id.map(|_| self.number)
    }
}

/// One row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Release {
    /// Its number, or `None` for a draft.
    pub number: Option<u64>,
    /// A hash of the versions in its manifest.
    pub digest: String,
    /// Microseconds since 1970.
    pub created_at: i64,
    /// Who deployed it.
    pub caller: Option<String>,
    /// What the caller wrote about it.
    pub note: Option<String>,
    /// The checks that the caller overrode.
    pub allowed: Vec<String>,
    /// The versions of its types and views, as JSON.
    pub manifest: String,
}

/// Stores a draft, and returns its id.
pub async fn insert_draft(store: &dyn SqlStore, draft: Release) -> Result<ReleaseId, StoreError> {
    table::create(store, TABLE, ON_SERVERS, &[ON_SQLITE]).await?;
    let id = rand::random_range(1..=i64::MAX).unsigned_abs();
    let row = vec![
        number(id),
        text(&draft.digest),
        Value::BigInt(Some(draft.created_at)),
        Value::String(draft.caller),
        Value::String(draft.note),
        text(&draft.allowed.join(",")),
        text(&draft.manifest),
    ];
    let others = ["digest", "created_at", "caller", "note", "allowed", "manifest"];
    table::insert(store, TABLE, &["id"], &others, vec![row], IfExists::Keep).await?;
    Ok(id)
}

/// Deletes a draft, unless it was activated. It can no longer be activated afterwards.
pub async fn delete_draft(store: &dyn SqlStore, id: ReleaseId) -> Result<(), StoreError> {
    let delete = format!("DELETE FROM {TABLE} WHERE id = {id} AND number IS NULL");
    store.execute(vec![Sql::plain(delete)]).await.map(drop)
}

/// A release or a draft.
pub async fn by_id(store: &dyn SqlStore, id: ReleaseId) -> Result<Option<Release>, StoreError> {
    Ok(select(store, &format!("id = {id}")).await?.pop())
}

/// The releases with these numbers, the oldest first.
pub async fn by_numbers(
    store: &dyn SqlStore,
    numbers: RangeInclusive<u64>,
) -> Result<Vec<Release>, StoreError> {
    select(store, &format!("number BETWEEN {} AND {}", numbers.start(), numbers.end())).await
}

async fn select(store: &dyn SqlStore, condition: &str) -> Result<Vec<Release>, StoreError> {
    let select = format!(
        "SELECT number, digest, created_at, caller, note, allowed, manifest FROM {TABLE} \
         WHERE {condition} ORDER BY number"
    );
    let read = |mut cells: Reader| {
        Ok(Release {
            number: cells.optional("number")?,
            digest: cells.text("digest")?,
            created_at: cells.number("created_at")?,
            caller: cells.optional("caller")?,
            note: cells.optional("note")?,
            allowed: cells.text("allowed")?.split_terminator(',').map(str::to_owned).collect(),
            manifest: cells.text("manifest")?,
        })
    };
    table::select_if_exists(store, TABLE, Sql::plain(select), read).await
}
