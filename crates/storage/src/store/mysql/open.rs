//! Opens a database: creates it, quokka's own tables, and the single row of cluster-wide settings.
//!
//! Every step may run in several processes concurrently. Tables are created only if they are
//! missing. If two processes insert the row, one fails and reads the other's.

use super::address::Address;
use super::pool::{Failure, NotConnected, Pool};
use super::rows::Cells;
use super::statement::{self, Statement};
use super::{findings, privileges};
use crate::store::Options;
use crate::store::error::{
    OpenError, StoreError, mysql_is_denied, mysql_is_duplicate_key, mysql_setup_text,
};
use crate::store::format;
use mysql_async::Row;
use quokka_core::LogIdentity;

const META: &str = include_str!("../../../assets/schema/mysql/quokka_meta.sql");
const BARRIER: &str = include_str!("../../../assets/schema/mysql/quokka_barrier.sql");
const LEASE: &str = include_str!("../../../assets/schema/mysql/quokka_lease.sql");
const LOG: &str = include_str!("../../../assets/schema/mysql/quokka_log.sql");
const ARCHIVE_FILES: &str = include_str!("../../../assets/schema/mysql/quokka_archive_files.sql");

/// Whether opening may create and alter tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Changes {
    Allowed,
    /// The database is already initialized, and may be read-only.
    None,
}

/// Connects to the database in the URL. Returns `None` if it does not exist.
pub(super) async fn connect(options: &Options) -> Result<Option<Pool>, OpenError> {
    let pool = Pool::new(
        Address::parse(&options.url)?,
        options.pool,
        options.statement_timeout,
        options.retry_for,
    );
    match pool.connect_once().await {
        Ok(()) => Ok(Some(pool)),
        Err(NotConnected::UnknownDatabase) => Ok(None),
        Err(reason) => Err(unavailable(Failure::NotSent(reason))),
    }
}

/// Like `connect`, but creates a missing database if changes are allowed, and otherwise fails.
pub(super) async fn connect_or_create(
    options: &Options,
    changes: Changes,
) -> Result<Pool, OpenError> {
    let mut pool = connect(options).await?;
    if pool.is_none() && changes == Changes::Allowed {
        create_database(&Address::parse(&options.url)?, options).await?;
        pool = connect(options).await?;
    }
    pool.ok_or_else(|| unavailable(Failure::NotSent(NotConnected::UnknownDatabase)))
}

/// Opens a connection, so that [`Pool::server`] returns the server's settings.
pub(super) async fn connect_to(pool: &Pool) -> Result<(), OpenError> {
    pool.connect_once().await.map_err(|reason| unavailable(Failure::NotSent(reason)))
}

/// Initializes the database of a single server, and returns the identity of its log.
pub(super) async fn prepare(pool: &Pool, options: &Options) -> Result<LogIdentity, OpenError> {
    check_server(pool).await?;
    warn_of_risks(pool);
    let prepared = async {
        create_tables(pool).await?;
        pool.identify().await.map_err(unavailable)?;
        agree_on_settings(pool, options).await
    };
    naming_privileges(pool, prepared.await).await
}

pub(super) fn warn_of_risks(pool: &Pool) {
    for warning in findings::warnings(pool) {
        tracing::warn!(shard = pool.shard().map(ToString::to_string), "{warning}");
    }
}

pub(super) async fn create_tables(pool: &Pool) -> Result<(), OpenError> {
    create_table(pool, META, "quokka_meta").await.map_err(unavailable)?;
    create_table(pool, BARRIER, "quokka_barrier").await.map_err(unavailable)?;
    create_table(pool, LEASE, "quokka_lease").await.map_err(unavailable)?;
    create_table(pool, LOG, "quokka_log").await.map_err(unavailable)?;
    create_table(pool, ARCHIVE_FILES, "quokka_archive_files").await.map_err(unavailable)?;
    // These change nothing, but fail early if the user lacks write privileges.
    query(pool, b"UPDATE quokka_barrier SET writes = writes WHERE FALSE").await?;
    query(pool, b"UPDATE quokka_lease SET beat = beat WHERE FALSE").await.map(drop)
}

/// Adds all missing privileges to the error. The server reports only one at a time, which would
/// cost the operator a restart for each.
async fn naming_privileges<T>(pool: &Pool, outcome: Result<T, OpenError>) -> Result<T, OpenError> {
    let Err(OpenError::Unsuitable(mut reason)) = outcome else { return outcome };
    let lacking = privileges::lacking(pool).await;
    if !lacking.is_empty() {
        reason = format!("{reason}; all missing privileges: {}", lacking.join(", "));
    }
    Err(OpenError::Unsuitable(reason))
}

/// Reads the log identity of an initialized database. Works on a read-only server.
pub(super) async fn identity(pool: &Pool, options: &Options) -> Result<LogIdentity, OpenError> {
    Ok(LogIdentity::new(compare(pool, options).await?))
}

/// Switches to the user, password and TLS settings of another URL for the same database.
pub(super) async fn log_in_again(pool: &Pool, url: &str) -> Result<(), OpenError> {
    let address = Address::parse(url)?;
    if !address.leads_to_same(&pool.address()) {
        return Err(OpenError::Url(
            "changing the host, port or database requires a restart".into(),
        ));
    }
    pool.log_in_again(address).await.map_err(|reason| unavailable(Failure::NotSent(reason)))
}

/// Fails if the server may lose commits, and refuses appends whenever it may from now on.
pub(super) async fn require_durability(pool: &Pool) -> Result<(), OpenError> {
    pool.require_durability();
    if pool.server().is_none() {
        connect_to(pool).await?;
    }
    let Some(reason) = pool.weak_durability() else { return Ok(()) };
    Err(OpenError::Unsuitable(match pool.shard() {
        Some(shard) => format!("shard {shard}: {reason}"),
        None => reason,
    }))
}

/// Checks whether [`prepare`] would accept the database, without modifying it.
pub(super) async fn check(pool: &Pool, options: &Options) -> Result<(), OpenError> {
    check_server(pool).await?;
    let meta = b"SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = 'quokka_meta'";
    if !query(pool, meta).await?.is_empty() {
        naming_privileges(pool, compare(pool, options).await).await?;
    }
    Ok(())
}

/// Checks that the server is supported and writable.
pub(super) async fn check_server(pool: &Pool) -> Result<(), OpenError> {
    connect_to(pool).await?;
    let server = pool
        .server()
        .ok_or_else(|| OpenError::Unavailable("the server did not report its settings".into()))?;
    if let Some(reason) = server.unsuitable() {
        return Err(OpenError::Unsuitable(reason));
    }
    if server.is_read_only() {
        return Err(OpenError::Unavailable("the server is read-only".into()));
    }
    Ok(())
}

/// Creates a table from its schema file if it is missing, and checks that rows can be inserted. The
/// user needs no CREATE privilege if an administrator has created the table. `table` is its name,
/// quoted if necessary.
pub(super) async fn create_table(pool: &Pool, file: &str, table: &str) -> Result<(), Failure> {
    match pool.query(statement::create(file, table).as_bytes()).await {
        Err(Failure::Sent(error))
            if mysql_is_denied(&error)
                && pool.query(statement::select_nothing(table).as_bytes()).await.is_ok() => {}
        outcome => drop(outcome?),
    }
    pool.query(statement::insert_nothing(table).as_bytes()).await.map(|_| ())
}

/// Connects to the server of a missing database. Fails if quokka cannot create databases there.
pub(super) async fn server_without(
    address: &Address,
    options: &Options,
) -> Result<Pool, OpenError> {
    let server = Pool::new(address.of_server()?, 1, options.statement_timeout, options.retry_for);
    connect_to(&server).await?;
    if server.is_vitess() {
        return Err(OpenError::Unsuitable(format!(
            "Vitess has no keyspace {}, and quokka cannot create one",
            address.database
        )));
    }
    Ok(server)
}

async fn create_database(address: &Address, options: &Options) -> Result<(), OpenError> {
    let (server, database) = (server_without(address, options).await?, &address.database);
    let quoted = database.replace('`', "``");
    let sql = format!(
        "CREATE DATABASE IF NOT EXISTS `{quoted}` CHARACTER SET utf8mb4 COLLATE utf8mb4_bin"
    );
    query(&server, sql.as_bytes()).await?;
    tracing::info!(database, "created the database");
    Ok(())
}

/// Inserts the single row of a table, unless it exists.
async fn insert_once(pool: &Pool, entry: &Statement) -> Result<(), OpenError> {
    match pool.query(entry.as_bytes()).await {
        Ok(_) => Ok(()),
        // The row already exists.
        Err(Failure::Sent(error)) if mysql_is_duplicate_key(&error) => Ok(()),
        Err(failure) => Err(unavailable(failure)),
    }
}

/// Stores this binary's settings if the database has none, then checks that they match.
pub(super) async fn agree_on_settings(
    pool: &Pool,
    options: &Options,
) -> Result<LogIdentity, OpenError> {
    insert_once(pool, &statement::insert_log()).await?;
    let entry = statement::insert_meta(format::LEAN, options.shards.get(), &rand::random());
    insert_once(pool, &entry).await?;
    let secret = compare(pool, options).await?;
    let row = query(pool, b"SELECT restored FROM quokka_log WHERE id = 1").await?.pop();
    let restored = row.and_then(|row| Cells::new(row).number("restored").ok()).unwrap_or(0);
    Ok(LogIdentity::new(secret).restored(restored))
}

/// Checks the stored settings against this binary and its options. Returns the secret.
async fn compare(pool: &Pool, options: &Options) -> Result<[u8; 32], OpenError> {
    let select = b"SELECT schema_version, shards, log_secret FROM quokka_meta WHERE id = 1";
    let row = query(pool, select).await?.pop();
    let unreadable = |error: StoreError| OpenError::Unsuitable(error.to_string());
    let row = row.ok_or_else(|| OpenError::Unsuitable("quokka_meta is empty".into()))?;
    let mut cells = Cells::new(row);
    let stored: u32 = cells.number("schema_version").map_err(unreadable)?;
    format::admit(stored)?;
    let shards: u16 = cells.number("shards").map_err(unreadable)?;
    if shards != options.shards.get() {
        return Err(OpenError::Shards { configured: options.shards.get(), stored: shards });
    }
    let secret = cells.bytes("log_secret").map_err(unreadable)?;
    secret.try_into().map_err(|_| unreadable(StoreError::unreadable("log_secret")))
}

async fn query(pool: &Pool, sql: &[u8]) -> Result<Vec<Row>, OpenError> {
    pool.query(sql).await.map_err(unavailable)
}

/// Includes the server's message, because these statements contain no user data or passwords.
pub(super) fn unavailable(failure: Failure) -> OpenError {
    match failure {
        Failure::NotSent(NotConnected::Unsuitable(reason)) => OpenError::Unsuitable(reason),
        Failure::NotSent(reason) => OpenError::Unavailable(reason.to_string()),
        Failure::Sent(error) if mysql_is_denied(&error) => {
            OpenError::Unsuitable(mysql_setup_text(&error))
        }
        Failure::Sent(error) => OpenError::Unavailable(mysql_setup_text(&error)),
        Failure::TimedOut => OpenError::Unavailable("the statement timed out".into()),
    }
}
