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
use crate::core::LogIdentity;
use crate::store::Options;
use crate::store::error::{
    OpenError, StoreError, mysql_is_denied, mysql_is_duplicate_key, mysql_setup_text,
};
use crate::store::format::{self, OLDEST_SCHEMA};
use mysql_async::Row;

const META: &str = include_str!("../../../schema/mysql/quokka_meta.sql");
const BARRIER: &str = include_str!("../../../schema/mysql/quokka_barrier.sql");
const LEASE: &str = include_str!("../../../schema/mysql/quokka_lease.sql");
const LOG: &str = include_str!("../../../schema/mysql/quokka_log.sql");
const ARCHIVE_FILES: &str = include_str!("../../../schema/mysql/quokka_archive_files.sql");

/// Connects and prepares the database; returns what makes its log itself.
pub(super) async fn open(options: &Options) -> Result<(Pool, LogIdentity), OpenError> {
    let pool = Pool::new(Address::parse(&options.url)?, options.pool, options.statement_timeout);
    match pool.query(b"DO 0").await {
        Ok(_) => {}
        Err(Failure::NotSent(NotConnected::UnknownDatabase)) => {
            create_database(&pool.address(), options).await?;
            query(&pool, b"DO 0").await?;
        }
        Err(failure) => return Err(unavailable(failure)),
    }
    check_server(&pool)?;
    for warning in findings::warnings(&pool) {
        tracing::warn!("{warning}");
    }
    let identity = naming_privileges(&pool, prepare(&pool, options).await).await?;
    Ok((pool, identity))
}

async fn prepare(pool: &Pool, options: &Options) -> Result<LogIdentity, OpenError> {
    create_table(pool, META, "quokka_meta").await.map_err(unavailable)?;
    create_table(pool, BARRIER, "quokka_barrier").await.map_err(unavailable)?;
    create_table(pool, LEASE, "quokka_lease").await.map_err(unavailable)?;
    create_table(pool, LOG, "quokka_log").await.map_err(unavailable)?;
    create_table(pool, ARCHIVE_FILES, "quokka_archive_files").await.map_err(unavailable)?;
    insert_once(pool, &statement::insert_log()).await?;
    // Change nothing, and fail at once for a user who lacks the privileges to write.
    query(pool, b"UPDATE quokka_barrier SET writes = writes WHERE FALSE").await?;
    query(pool, b"UPDATE quokka_lease SET beat = beat WHERE FALSE").await?;
    agree_on_settings(pool, options).await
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

/// Connects to a database that quokka has used, also on a server that takes no writes.
pub(super) async fn open_as_it_is(options: &Options) -> Result<(Pool, LogIdentity), OpenError> {
    let pool = Pool::new(Address::parse(&options.url)?, options.pool, options.statement_timeout);
    let (_, secret) = compare(&pool, options).await?;
    Ok((pool, LogIdentity::new(secret)))
}

/// Takes user, password and TLS of another URL of the same database.
pub(super) async fn log_in_again(pool: &Pool, url: &str) -> Result<(), OpenError> {
    let address = Address::parse(url)?;
    if !address.leads_to_same(&pool.address()) {
        return Err(OpenError::Url("another host, port or database takes a new start".into()));
    }
    pool.log_in_again(address).await.map_err(|reason| unavailable(Failure::NotSent(reason)))
}

/// Connects as [`open`] does, and changes nothing. None where the database does not exist yet.
pub(super) async fn open_existing(options: &Options) -> Result<Option<Pool>, OpenError> {
    let pool = Pool::new(Address::parse(&options.url)?, 1, options.statement_timeout);
    match pool.query(b"DO 0").await {
        Ok(_) => {}
        Err(Failure::NotSent(NotConnected::UnknownDatabase)) => return Ok(None),
        Err(failure) => return Err(unavailable(failure)),
    }
    check_server(&pool)?;
    let meta = b"SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = 'quokka_meta'";
    if !query(&pool, meta).await?.is_empty() {
        naming_privileges(&pool, compare(&pool, options).await).await?;
    }
    Ok(Some(pool))
}

/// Whether the server that was connected to suits.
fn check_server(pool: &Pool) -> Result<(), OpenError> {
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

async fn create_database(address: &Address, options: &Options) -> Result<(), OpenError> {
    let server = Pool::new(address.of_server()?, 1, options.statement_timeout);
    let database = &address.database;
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
async fn agree_on_settings(pool: &Pool, options: &Options) -> Result<LogIdentity, OpenError> {
    let entry = statement::insert_meta(OLDEST_SCHEMA, options.shards.get(), &rand::random());
    insert_once(pool, &entry).await?;
    let (stored, secret) = compare(pool, options).await?;
    let rows = query(pool, b"SELECT restored FROM quokka_log WHERE id = 1").await?;
    let restored = rows
        .into_iter()
        .next()
        .and_then(|row| Cells::new(row).number("restored").ok())
        .unwrap_or(0);
    // Last of the checks: a node that is refused must not shut out those of the earlier version.
    if stored < OLDEST_SCHEMA {
        let raise = format!(
            "UPDATE quokka_meta SET schema_version = {OLDEST_SCHEMA} WHERE schema_version < {OLDEST_SCHEMA}"
        );
        query(pool, raise.as_bytes()).await?;
        format::tell_raised(stored);
    }
    Ok(LogIdentity::new(secret).restored(restored))
}

/// Compares what the database says of itself with this program and its options: the version of the
/// schema, and the secret.
async fn compare(pool: &Pool, options: &Options) -> Result<(u32, [u8; 32]), OpenError> {
    let rows =
        query(pool, b"SELECT schema_version, shards, log_secret FROM quokka_meta WHERE id = 1")
            .await?;
    let unreadable = |error: StoreError| OpenError::Unsuitable(error.to_string());
    let row = rows
        .into_iter()
        .next()
        .ok_or_else(|| OpenError::Unsuitable("quokka_meta is empty".into()))?;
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
fn unavailable(failure: Failure) -> OpenError {
    match failure {
        Failure::NotSent(reason) => OpenError::Unavailable(reason.to_string()),
        Failure::Sent(error) if mysql_is_denied(&error) => {
            OpenError::Unsuitable(mysql_setup_text(&error))
        }
        Failure::Sent(error) => OpenError::Unavailable(mysql_setup_text(&error)),
        Failure::TimedOut => OpenError::Unavailable("no answer in time".into()),
    }
}
