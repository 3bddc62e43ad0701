//! Opening: the URL, the database, quokka's own tables and the one row in them that the whole
//! cluster agrees on.
//!
//! Every step may run in several processes at once: tables are made where they are missing, and of
//! two that enter the row, one loses and reads the other's. The steps from one version of the
//! schema to the next may run twice, too.

use super::pool::{Failure, NotConnected, Pool};
use super::rows::Cells;
use super::statement::{self, Statement};
use crate::core::LogIdentity;
use crate::store::Options;
use crate::store::error::{
    OpenError, StoreError, mysql_is_denied, mysql_is_duplicate_key, mysql_setup_text,
};
use mysql_async::{Opts, OptsBuilder, Row};

/// Version 2 has the column `state_base` in the tables of events, version 3 has `bundle_id`,
/// `bundle_size` and `bundle_index`; tables of earlier versions are brought up to date where they
/// are made. In version 4 the newest row of an entity may hold a change, too. Version 5 has an
/// archive.
///
/// Programs before version 5 know nothing of archived events, and would take an archived command
/// for a new one: so a table refuses those of version 2, the only released ones, before it loses a
/// row ([`super::fence`]). Until then, programs of an earlier version that run already go on, and
/// those that start later refuse to. What programs of version 2 write, this one reads: their rows
/// leave the columns of version 3 NULL, so that events of the bundles that they take look as if
/// each command had come alone. Those of version 3 take each newest row for a whole one and let
/// their changes start from it: `log/states.rs` reads on below, and they themselves cannot read
/// such events, only their newest state.
///
/// Some programs of version 5 do not know the columns `caller`, `shape` and `tasks`, and the
/// version stays so that there is a way back to them. They demand certain columns of a table and
/// allow others, name each one that they read or write, and pass over members of archived lines
/// that they do not know. So they open the database and go on, and their rows leave the three NULL.
/// What they copy loses the three: events that they archive, bring back from files, or write again
/// into a file in which they erase others. Where they erase an entity in its table, `caller` and
/// `tasks` stay there until a program that knows them erases it once more.
const SCHEMA_VERSION: u32 = 5;
const META: &str = include_str!("../../../schema/mysql/quokka_meta.sql");
const BARRIER: &str = include_str!("../../../schema/mysql/quokka_barrier.sql");
const LEASE: &str = include_str!("../../../schema/mysql/quokka_lease.sql");
const LOG: &str = include_str!("../../../schema/mysql/quokka_log.sql");
const ARCHIVE_FILES: &str = include_str!("../../../schema/mysql/quokka_archive_files.sql");

/// Connects and prepares the database; returns what makes its log itself.
pub(super) async fn open(options: &Options) -> Result<(Pool, LogIdentity), OpenError> {
    let (opts, database) = parse(&options.url)?;
    let pool = Pool::new(opts.clone(), options.pool, options.statement_timeout);
    match pool.query(b"DO 0").await {
        Ok(_) => {}
        Err(Failure::NotSent(NotConnected::UnknownDatabase)) => {
            create_database(opts, &database, options).await?;
            query(&pool, b"DO 0").await?;
        }
        Err(failure) => return Err(unavailable(failure)),
    }
    check_server(&pool)?;
    create_table(&pool, META, "quokka_meta").await.map_err(unavailable)?;
    create_table(&pool, BARRIER, "quokka_barrier").await.map_err(unavailable)?;
    create_table(&pool, LEASE, "quokka_lease").await.map_err(unavailable)?;
    create_table(&pool, LOG, "quokka_log").await.map_err(unavailable)?;
    create_table(&pool, ARCHIVE_FILES, "quokka_archive_files").await.map_err(unavailable)?;
    insert_once(&pool, &statement::insert_log()).await?;
    // Change nothing, and fail at once for a user who lacks the privileges to write.
    query(&pool, b"UPDATE quokka_barrier SET writes = writes WHERE FALSE").await?;
    query(&pool, b"UPDATE quokka_lease SET beat = beat WHERE FALSE").await?;
    let identity = agree_on_settings(&pool, options).await?;
    Ok((pool, identity))
}

/// Connects as [`open`] does, and changes nothing. None where the database does not exist yet.
pub(super) async fn open_existing(options: &Options) -> Result<Option<Pool>, OpenError> {
    let (opts, _) = parse(&options.url)?;
    let pool = Pool::new(opts, 1, options.statement_timeout);
    match pool.query(b"DO 0").await {
        Ok(_) => {}
        Err(Failure::NotSent(NotConnected::UnknownDatabase)) => return Ok(None),
        Err(failure) => return Err(unavailable(failure)),
    }
    check_server(&pool)?;
    let meta = b"SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = 'quokka_meta'";
    if !query(&pool, meta).await?.is_empty() {
        compare(&pool, options).await?;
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

/// The driver's options, and the database's name. Errors never quote the URL, which holds a
/// password.
pub(super) fn parse(url: &str) -> Result<(Opts, String), OpenError> {
    let opts = Opts::from_url(url).map_err(|error| {
        OpenError::Url(match error {
            mysql_async::UrlError::UnknownParameter { param } => {
                format!("unknown parameter {param}")
            }
            mysql_async::UrlError::InvalidParamValue { param, .. } => {
                format!("parameter {param} has an invalid value")
            }
            _ => "it is not of the form mysql://user:password@host:port/database".into(),
        })
    })?;
    match opts.db_name() {
        Some(name) if !name.is_empty() => {
            let name = name.to_owned();
            Ok((opts, name))
        }
        _ => Err(OpenError::Url(
            "it names no database: mysql://user:password@host:port/database".into(),
        )),
    }
}

async fn create_database(opts: Opts, database: &str, options: &Options) -> Result<(), OpenError> {
    let server = Pool::new(
        OptsBuilder::from_opts(opts).db_name(None::<String>).into(),
        1,
        options.statement_timeout,
    );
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
    let entry = statement::insert_meta(SCHEMA_VERSION, options.shards.get(), &rand::random());
    insert_once(pool, &entry).await?;
    let (stored, secret) = compare(pool, options).await?;
    let rows = query(pool, b"SELECT restored FROM quokka_log WHERE id = 1").await?;
    let restored = rows
        .into_iter()
        .next()
        .and_then(|row| Cells::new(row).number("restored").ok())
        .unwrap_or(0);
    // Last of the checks: a node that is refused must not shut out those of the earlier version.
    if stored < SCHEMA_VERSION {
        let raise = format!(
            "UPDATE quokka_meta SET schema_version = {SCHEMA_VERSION} WHERE schema_version < {SCHEMA_VERSION}"
        );
        query(pool, raise.as_bytes()).await?;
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
    if stored > SCHEMA_VERSION {
        return Err(OpenError::Newer { stored, known: SCHEMA_VERSION });
    }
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
