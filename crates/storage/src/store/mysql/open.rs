//! Opening: the URL, the database, quokka's own tables and the one row in them that the whole
//! cluster agrees on.
//!
//! Every step may run in several processes at once: tables are made where they are missing, and of
//! two that enter the row, one loses and reads the other's. The steps from one version of the
//! schema to the next may run twice, too.

use super::address::Address;
use super::pool::{Failure, NotConnected, Pool};
use super::rows::Cells;
use super::statement::{self, Statement};
use super::{findings, privileges};
use crate::store::Options;
use crate::store::error::{
    OpenError, StoreError, mysql_is_denied, mysql_is_duplicate_key, mysql_setup_text,
};
use crate::store::format::{self, OLDEST_SCHEMA};
use mysql_async::Row;
use quokka_core::LogIdentity;

const META: &str = include_str!("../../../assets/schema/mysql/quokka_meta.sql");
const BARRIER: &str = include_str!("../../../assets/schema/mysql/quokka_barrier.sql");
const LEASE: &str = include_str!("../../../assets/schema/mysql/quokka_lease.sql");
const LOG: &str = include_str!("../../../assets/schema/mysql/quokka_log.sql");
const ARCHIVE_FILES: &str = include_str!("../../../assets/schema/mysql/quokka_archive_files.sql");

/// Whether opening may make and change tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Changes {
    Allowed,
    /// The database was used by quokka before, and may take no writes.
    None,
}

/// Connections to what the URL names; none where the database does not exist.
pub(super) async fn connect(options: &Options) -> Result<Option<Pool>, OpenError> {
    let pool = Pool::new(Address::parse(&options.url)?, options.pool, options.statement_timeout);
    match pool.connect_once().await {
        Ok(()) => Ok(Some(pool)),
        Err(NotConnected::UnknownDatabase) => Ok(None),
        Err(reason) => Err(unavailable(Failure::NotSent(reason))),
    }
}

/// The same where it has to exist.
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

/// Afterwards [`Pool::server`] knows its settings.
pub(super) async fn connect_to(pool: &Pool) -> Result<(), OpenError> {
    pool.connect_once().await.map_err(|reason| unavailable(Failure::NotSent(reason)))
}

/// Prepares the database of a single server; returns what makes its log itself.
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
    // Change nothing, and fail at once for a user who lacks the privileges to write.
    query(pool, b"UPDATE quokka_barrier SET writes = writes WHERE FALSE").await?;
    query(pool, b"UPDATE quokka_lease SET beat = beat WHERE FALSE").await.map(drop)
}

/// The server names one privilege at a time, and each would cost the operator another start.
async fn naming_privileges<T>(pool: &Pool, outcome: Result<T, OpenError>) -> Result<T, OpenError> {
    let Err(OpenError::Unsuitable(mut reason)) = outcome else { return outcome };
    let lacking = privileges::lacking(pool).await;
    if !lacking.is_empty() {
        reason = format!("{reason}; of all that quokka uses, it lacks {}", lacking.join(", "));
    }
    Err(OpenError::Unsuitable(reason))
}

/// Of a database that quokka has used, also on a server that takes no writes.
pub(super) async fn identity(pool: &Pool, options: &Options) -> Result<LogIdentity, OpenError> {
    Ok(LogIdentity::new(compare(pool, options).await?.1))
}

/// Takes user, password and TLS of another URL of the same database.
pub(super) async fn log_in_again(pool: &Pool, url: &str) -> Result<(), OpenError> {
    let address = Address::parse(url)?;
    if !address.leads_to_same(&pool.address()) {
        return Err(OpenError::Url("another host, port or database takes a new start".into()));
    }
    pool.log_in_again(address).await.map_err(|reason| unavailable(Failure::NotSent(reason)))
}

/// Whether [`prepare`] would take the database. Changes nothing.
pub(super) async fn check(pool: &Pool, options: &Options) -> Result<(), OpenError> {
    check_server(pool).await?;
    let meta = b"SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = 'quokka_meta'";
    if !query(pool, meta).await?.is_empty() {
        naming_privileges(pool, compare(pool, options).await).await?;
    }
    Ok(())
}

/// Whether the server suits.
pub(super) async fn check_server(pool: &Pool) -> Result<(), OpenError> {
    connect_to(pool).await?;
    let server = pool
        .server()
        .ok_or_else(|| OpenError::Unavailable("the server shows no settings".into()))?;
    if let Some(reason) = server.unsuitable() {
        return Err(OpenError::Unsuitable(reason));
    }
    if server.is_read_only() {
        return Err(OpenError::Unavailable("the server is read-only".into()));
    }
    Ok(())
}

/// Makes a table from its file where it is missing, and tries whether rows may be inserted. A user
/// who may make no tables is fine where an administrator made this one. `table` is its name, quoted
/// where it needs to be.
pub(super) async fn create_table(pool: &Pool, file: &str, table: &str) -> Result<(), Failure> {
    match pool.query(statement::create(file, table).as_bytes()).await {
        Err(Failure::Sent(error))
            if mysql_is_denied(&error)
                && pool.query(statement::select_nothing(table).as_bytes()).await.is_ok() => {}
        outcome => drop(outcome?),
    }
    pool.query(statement::insert_nothing(table).as_bytes()).await.map(|_| ())
}

/// Connections to the server of a database that does not exist, where quokka can make it there.
pub(super) async fn server_without(
    address: &Address,
    options: &Options,
) -> Result<Pool, OpenError> {
    let server = Pool::new(address.of_server()?, 1, options.statement_timeout);
    connect_to(&server).await?;
    if server.is_vitess() {
        return Err(OpenError::Unsuitable(format!(
            "Vitess has no keyspace {}, and quokka cannot make one",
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
    tracing::info!(database, "made the database");
    Ok(())
}

/// Enters a table's one row, where there is none yet.
async fn insert_once(pool: &Pool, entry: &Statement) -> Result<(), OpenError> {
    match pool.query(entry.as_bytes()).await {
        Ok(_) => Ok(()),
        // Not the first one here.
        Err(Failure::Sent(error)) if mysql_is_duplicate_key(&error) => Ok(()),
        Err(failure) => Err(unavailable(failure)),
    }
}

/// Enters this program's settings where the database has none, then compares.
pub(super) async fn agree_on_settings(
    pool: &Pool,
    options: &Options,
) -> Result<LogIdentity, OpenError> {
    insert_once(pool, &statement::insert_log()).await?;
    let entry = statement::insert_meta(OLDEST_SCHEMA, options.shards.get(), &rand::random());
    insert_once(pool, &entry).await?;
    let (stored, secret) = compare(pool, options).await?;
    let row = query(pool, b"SELECT restored FROM quokka_log WHERE id = 1").await?.pop();
    let restored = row.and_then(|row| Cells::new(row).number("restored").ok()).unwrap_or(0);
    // Last of the checks: a node that is refused must not shut out those of the earlier version.
    if stored < OLDEST_SCHEMA {
        let raise = format!(
            "UPDATE quokka_meta SET schema_version = {OLDEST_SCHEMA} WHERE schema_version < {OLDEST_SCHEMA}"
        );
        query(pool, raise.as_bytes()).await?;
        format::log_upgrade(stored);
    }
    Ok(LogIdentity::new(secret).restored(restored))
}

/// Compares what the database says of itself with this program and its options: the version of the
/// schema, and the secret.
async fn compare(pool: &Pool, options: &Options) -> Result<(u32, [u8; 32]), OpenError> {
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
    let secret = secret.try_into().map_err(|_| unreadable(StoreError::unreadable("log_secret")))?;
    Ok((stored, secret))
}

async fn query(pool: &Pool, sql: &[u8]) -> Result<Vec<Row>, OpenError> {
    pool.query(sql).await.map_err(unavailable)
}

/// Nothing that opening sends holds a user's data or a password, so the server's own words are of
/// use.
pub(super) fn unavailable(failure: Failure) -> OpenError {
    match failure {
        Failure::NotSent(NotConnected::Unsuitable(reason)) => OpenError::Unsuitable(reason),
        Failure::NotSent(reason) => OpenError::Unavailable(reason.to_string()),
        Failure::Sent(error) if mysql_is_denied(&error) => {
            OpenError::Unsuitable(mysql_setup_text(&error))
        }
        Failure::Sent(error) => OpenError::Unavailable(mysql_setup_text(&error)),
        Failure::TimedOut => OpenError::Unavailable("no answer in time".into()),
    }
}
