//! Connects to a `mysql:` URL and selects the store for the engine that it finds.

use super::address::Address;
use super::findings::findings;
use super::open::{self, Changes};
use super::store::MysqlStore;
use super::{event_tables, vitess};
use crate::store::error::OpenError;
use crate::store::{Inspection, Options, Store};
use std::sync::Arc;

/// Creates the database and quokka's own tables if they are missing, and checks that they match
/// this binary and its options.
pub(in crate::store) async fn open_store(options: &Options) -> Result<Arc<dyn Store>, OpenError> {
    store(options, Changes::Allowed).await
}

/// Opens an existing quokka database without modifying it.
pub(in crate::store) async fn open_store_as_it_is(
    options: &Options,
) -> Result<Arc<dyn Store>, OpenError> {
    store(options, Changes::None).await
}

async fn store(options: &Options, changes: Changes) -> Result<Arc<dyn Store>, OpenError> {
    let pool = open::connect_or_create(options, changes).await?;
    if pool.is_vitess() {
        return Ok(Arc::new(vitess::open(pool, options, changes).await?));
    }
    let identity = match changes {
        Changes::Allowed => open::prepare(&pool, options).await?,
        Changes::None => open::identity(&pool, options).await?,
    };
    Ok(Arc::new(MysqlStore::on(pool, identity, options.shards)))
}

/// Checks whether a database can be used, without modifying it.
pub(in crate::store) async fn inspect(options: &Options) -> Result<Inspection, OpenError> {
    let Some(mut pool) = open::connect(&Options { pool: 1, ..options.clone() }).await? else {
        let server = open::server_without(&Address::parse(&options.url)?, options).await?;
        return Ok(Inspection { findings: findings(&server).await, ..Inspection::default() });
    };
    if pool.is_vitess() {
        pool = vitess::first_shard(&pool).await?;
    }
    open::check(&pool, options).await?;
    let engine = pool.server().map_or_else(String::new, |server| server.name());
    let tables = event_tables::all(&pool).await;
    let tables = tables.map_err(|error| OpenError::Unavailable(error.to_string()))?;
    Ok(Inspection { engine, exists: true, tables, findings: findings(&pool).await })
}
