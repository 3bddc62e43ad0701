//! The stored state of the deliveries of the feed: `quokka_deliveries` and
//! `quokka_delivery_claims`.

use super::mysql::history_id;
use super::table::{self, IfExists, number, text};
use super::{Dialect, Reader, Sql, SqlStore, StoreError};
use sea_query::Value;
use std::collections::BTreeMap;

const TABLE: &str = "quokka_deliveries";
const ON_SERVERS: &str = include_str!("../../assets/schema/mysql/quokka_deliveries.sql");
const ON_SQLITE: &str = include_str!("../../assets/schema/sqlite/quokka_deliveries.sql");
const CLAIMS: &str = "quokka_delivery_claims";
const CLAIMS_ON_SERVERS: &str =
    include_str!("../../assets/schema/mysql/quokka_delivery_claims.sql");
const CLAIMS_ON_SQLITE: &str =
    include_str!("../../assets/schema/sqlite/quokka_delivery_claims.sql");

/// The row of a delivery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Position {
    /// The feed token after the last acknowledged batch.
    pub token: String,
    /// Changes with the token.
    pub revision: u64,
    /// How often an operator has set the token.
    pub resets: u64,
    /// Why the last attempt failed, if it did.
    pub reason: Option<String>,
}

/// Who sends a delivery, and from which database servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// The [`servers`] that are known to have every event that was sent.
    pub servers: String,
    /// A number that identifies the sender.
    pub sender: u64,
}

/// Creates the tables if they are missing. The other functions need them.
pub async fn prepare(store: &dyn SqlStore) -> Result<(), StoreError> {
    table::create(store, TABLE, ON_SERVERS, &[ON_SQLITE]).await?;
    table::create(store, CLAIMS, CLAIMS_ON_SERVERS, &[CLAIMS_ON_SQLITE]).await
}

/// Identifies the database servers. While this stays the same, they have lost no commit.
pub async fn servers(store: &dyn SqlStore) -> Result<String, StoreError> {
    if store.dialect() == Dialect::Sqlite {
        return Ok(String::new());
    }
    let select = format!("SELECT {}", history_id(store.dialect() == Dialect::MariaDb));
    let rows = store.select_everywhere(Sql::plain(select), usize::MAX).await?.into_iter().flatten();
    let ids: Result<Vec<String>, _> =
        rows.map(|cells| Reader(cells.into_iter()).text("server")).collect();
    Ok(ids?.join(","))
}

/// The claim of a delivery that has had a sender.
pub async fn claim(store: &dyn SqlStore, name: &str) -> Result<Option<Claim>, StoreError> {
    let select = format!("SELECT servers, sender FROM {CLAIMS} WHERE name = ?");
    let read = |mut cells: Reader| {
        Ok(Claim { servers: cells.text("servers")?, sender: cells.number("sender")? })
    };
    Ok(table::select(store, Sql { text: select, values: vec![text(name)] }, read).await?.pop())
}

/// Sets the claim, whatever it was.
pub async fn set_claim(store: &dyn SqlStore, name: &str, claim: &Claim) -> Result<(), StoreError> {
    let row = vec![text(name), text(&claim.servers), number(claim.sender)];
    let others = ["servers", "sender"];
    table::insert(store, CLAIMS, &["name"], &others, vec![row], IfExists::Update).await
}

/// The position of a delivery that has started.
pub async fn of(store: &dyn SqlStore, name: &str) -> Result<Option<Position>, StoreError> {
    let select = format!("SELECT token, revision, resets, reason FROM {TABLE} WHERE name = ?");
    let read = |mut cells: Reader| {
        Ok(Position {
            token: cells.text("token")?,
            revision: cells.number("revision")?,
            resets: cells.number("resets")?,
            reason: cells.optional("reason")?,
        })
    };
    Ok(table::select(store, Sql { text: select, values: vec![text(name)] }, read).await?.pop())
}

/// The token of each delivery that has started, by its name. This needs no [`prepare`].
pub async fn tokens(store: &dyn SqlStore) -> Result<BTreeMap<String, String>, StoreError> {
    let select = Sql::plain(format!("SELECT name, token FROM {TABLE}"));
    let read = |mut cells: Reader| Ok((cells.text("name")?, cells.text("token")?));
    Ok(table::select_if_exists(store, TABLE, select, read).await?.into_iter().collect())
}

/// Removes the position and the claim of a delivery.
pub async fn remove(store: &dyn SqlStore, name: &str) -> Result<(), StoreError> {
    for table in [CLAIMS, TABLE] {
        let values = vec![text(name)];
        store
            .execute(vec![Sql { text: format!("DELETE FROM {table} WHERE name = ?"), values }])
            .await?;
    }
    Ok(())
}

/// Stores the first position, unless the delivery has one.
pub async fn start(store: &dyn SqlStore, name: &str, token: &str) -> Result<(), StoreError> {
    let row = vec![text(name), text(token), number(0), number(0)];
    let others = ["token", "revision", "resets"];
    table::insert(store, TABLE, &["name"], &others, vec![row], IfExists::Keep).await
}

/// Stores the token and the reason if the row is still at `revision`. Returns whether it was.
pub async fn advance(
    store: &dyn SqlStore,
    name: &str,
    revision: u64,
    (token, reason): (&str, Option<&str>),
) -> Result<bool, StoreError> {
    let values =
        vec![text(token), Value::String(reason.map(str::to_owned)), text(name), number(revision)];
    let text = format!(
        "UPDATE {TABLE} SET token = ?, reason = ?, revision = revision + 1 \
         WHERE name = ? AND revision = ?"
    );
    Ok(store.execute(vec![Sql { text, values }]).await? > 0)
}

/// Sets the position, whatever it was.
pub async fn reset(store: &dyn SqlStore, name: &str, token: &str) -> Result<(), StoreError> {
    start(store, name, token).await?;
    let values = vec![text(token), text(name)];
    let text = format!(
        "UPDATE {TABLE} SET token = ?, reason = NULL, revision = revision + 1, resets = resets + 1 \
         WHERE name = ?"
    );
    store.execute(vec![Sql { text, values }]).await.map(drop)
}
