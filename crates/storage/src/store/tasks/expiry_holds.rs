//! The table `quokka_expiry_holds`: for each activation of a type's code, which stored documents it
//! may not delete until an operator allows that.

use crate::store::table::{self, IfExists, text};
use crate::store::{Reader, Sql, SqlStore, StoreError};
use quokka_core::{EntityType, HandlerVersion};
use sea_query::Value;
use std::fmt;

const TABLE: &str = "quokka_expiry_holds";
const ON_SERVERS: &str = include_str!("../../../assets/schema/mysql/quokka_expiry_holds.sql");
const ON_SQLITE: &str = include_str!("../../../assets/schema/sqlite/quokka_expiry_holds.sql");

/// The code of a type, under one revision of its rules.
#[derive(Debug, Clone, Copy)]
pub struct Activation<'a> {
    /// The type.
    pub entity_type: &'a EntityType,
    /// The version of its code.
    pub version: &'a HandlerVersion,
    /// The revision of its rules.
    pub revision: u64,
}

/// The deletions that wait for an operator.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Hold {
    /// When the code arrived. Documents that it lets expire by then are held. `None` once their
    /// deletion is allowed.
    pub arrived_at: Option<i64>,
    /// How many of them the scan has found.
    pub documents: u64,
}

impl fmt::Display for Activation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.version, self.revision)
    }
}

impl Activation<'_> {
    fn key(&self) -> Vec<Value> {
        vec![text(self.entity_type.as_str()), text(&self.to_string())]
    }

    /// Its hold, if one is stored.
    pub async fn hold(&self, store: &dyn SqlStore) -> Result<Option<Hold>, StoreError> {
        table::create(store, TABLE, ON_SERVERS, &[ON_SQLITE]).await?;
        let text =
            format!("SELECT arrived_at, documents FROM {TABLE} WHERE entity_type = ? AND code = ?");
        let read = |mut cells: Reader| {
            let arrived_at = cells.optional("arrived_at")?;
            Ok(Hold { arrived_at, documents: cells.number("documents")? })
        };
        Ok(table::select(store, Sql { text, values: self.key() }, read).await?.pop())
    }

    /// Stores [`Hold::arrived_at`].
    pub async fn set_arrival(
        &self,
        store: &dyn SqlStore,
        arrived_at: Option<i64>,
        if_exists: IfExists,
    ) -> Result<(), StoreError> {
        table::create(store, TABLE, ON_SERVERS, &[ON_SQLITE]).await?;
        let row = [self.key(), vec![Value::BigInt(arrived_at)]].concat();
        table::insert(store, TABLE, &["entity_type", "code"], &["arrived_at"], vec![row], if_exists)
            .await
    }

    /// Removes the holds of the type's other code, which would be outdated if that code returned.
    /// Those of the next revision stay, since a deploy stores them before it switches.
    pub async fn remove_others(&self, store: &dyn SqlStore) -> Result<(), StoreError> {
        let next = self.revision + 1;
        let text = format!(
            "DELETE FROM {TABLE} WHERE entity_type = ? AND code <> ? AND code NOT LIKE '% {next}'"
        );
        store.execute(vec![Sql { text, values: self.key() }]).await.map(drop)
    }

    /// Stores [`Hold::documents`].
    pub async fn set_documents(&self, store: &dyn SqlStore, count: u64) -> Result<(), StoreError> {
        let text =
            format!("UPDATE {TABLE} SET documents = {count} WHERE entity_type = ? AND code = ?");
        store.execute(vec![Sql { text, values: self.key() }]).await.map(drop)
    }
}
