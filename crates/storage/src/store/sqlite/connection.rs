//! Opens connections to the file, and creates its tables.

use crate::store::error::{OpenError, StoreError, sqlite_is_busy, sqlite_read_error};
use crate::store::format;
use quokka_core::{LogIdentity, ShardCount};
use rusqlite::{Connection, OpenFlags, TransactionBehavior, params};
use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const META: &str = include_str!("../../../assets/schema/sqlite/quokka_meta.sql");
const LEASE: &str = include_str!("../../../assets/schema/sqlite/quokka_lease.sql");
const LOG: [&str; 3] = [
    include_str!("../../../assets/schema/sqlite/quokka_log.sql"),
    include_str!("../../../assets/schema/sqlite/quokka_archive_files.sql"),
    "INSERT INTO quokka_log (id, edition, erased, restored) VALUES (1, 0, 0, 0) ON CONFLICT DO NOTHING",
];
const EVENTS: &str = include_str!("../../../assets/schema/sqlite/events.sql");
/// How long each attempt to empty the write-ahead log waits for readers. It blocks all writes.
const READERS_WAIT: Duration = Duration::from_millis(100);

impl From<rusqlite::Error> for OpenError {
    fn from(error: rusqlite::Error) -> OpenError {
        OpenError::Unavailable(error.to_string())
    }
}

impl From<rusqlite::Error> for StoreError {
    fn from(error: rusqlite::Error) -> StoreError {
        sqlite_read_error(&error)
    }
}

/// The file path in a URL.
pub(super) fn path_of(url: &str) -> Result<PathBuf, OpenError> {
    let path = url.strip_prefix("sqlite:").unwrap_or(url);
    let path = path.strip_prefix("//").unwrap_or(path);
    if path.is_empty() {
        return Err(OpenError::Url("no file name; expected sqlite:PATH".into()));
    }
    if path.starts_with(":memory:") {
        return Err(OpenError::Url(
            "an in-memory database cannot be shared between connections; use a file".into(),
        ));
    }
    Ok(PathBuf::from(path))
}

/// Creates the file if it is missing, accessible only to its owner: it holds all data and the
/// secret with which nodes authenticate. SQLite gives its side files the same permissions.
fn create(path: &Path) -> io::Result<()> {
    match OpenOptions::new().write(true).create_new(true).mode(0o600).open(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        Err(_) => Ok(()),
        Ok(_) => {
            tracing::info!(database = ?std::path::absolute(path)?, "created the database");
            Ok(())
        }
    }
}

/// Opens the file with the settings that every connection needs.
pub(super) fn open(path: &Path, busy_timeout: Duration) -> Result<Connection, rusqlite::Error> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE
        | OpenFlags::SQLITE_OPEN_CREATE
        | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let connection = Connection::open_with_flags(path, flags)?;
    connection.busy_timeout(busy_timeout)?;
    connection.pragma_update(None, "synchronous", "FULL")?;
    // On macOS, a plain fsync leaves the data in the drive's cache.
    connection.pragma_update(None, "fullfsync", true)?;
    // Overwrite deleted and archived rows, because their entities may be erased later.
    connection.pragma_update(None, "secure_delete", true)?;
    connection.set_prepared_statement_cache_capacity(64);
    Ok(connection)
}

/// A connection and the identity of its file. Another file, such as a backup, may since have
/// replaced it at the same path.
pub(super) struct OpenFile {
    pub(crate) connection: Connection,
    path: PathBuf,
    busy_timeout: Duration,
    /// The device and inode numbers.
    file: Option<(u64, u64)>,
}

impl OpenFile {
    pub(super) fn open(path: &Path, busy_timeout: Duration) -> Result<OpenFile, rusqlite::Error> {
        let connection = open(path, busy_timeout)?;
        Ok(OpenFile { connection, path: path.to_owned(), busy_timeout, file: file_at(path) })
    }

    /// Whether the path still refers to the open file.
    pub(super) fn is_current(&self) -> bool {
        self.file.is_some() && self.file == file_at(&self.path)
    }

    /// Opens the file that is now at the path.
    pub(super) fn open_again(&mut self) -> Result<(), rusqlite::Error> {
        *self = OpenFile::open(&self.path, self.busy_timeout)?;
        Ok(())
    }
}

fn file_at(path: &Path) -> Option<(u64, u64)> {
    use std::os::unix::fs::MetadataExt;
    std::fs::metadata(path).ok().map(|file| (file.dev(), file.ino()))
}

/// Creates the directory, the file and quokka's own tables if they are missing, and checks that
/// they match this binary.
pub(super) fn prepare(
    path: &Path,
    shards: ShardCount,
    busy_timeout: Duration,
) -> Result<LogIdentity, OpenError> {
    create_parent_directory(path).map_err(|error| {
        OpenError::Unavailable(format!(
            "cannot create the directory of the database {path:?}: {error}"
        ))
    })?;
    create(path).map_err(|error| {
        OpenError::Unavailable(format!("cannot create the database file {path:?}: {error}"))
    })?;
    let mut connection = open(path, busy_timeout)?;
    let mode = write_ahead(&connection, busy_timeout)?;
    if mode != "wal" {
        return Err(OpenError::Unsuitable(format!(
            "the file system does not support a write-ahead log (journal mode {mode})"
        )));
    }
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    transaction.execute(META, [])?;
    transaction.execute(LEASE, [])?;
    create_log(&transaction)?;
    let enter = "INSERT INTO quokka_meta (id, schema_version, shards, log_secret) VALUES (1, ?1, ?2, ?3) ON CONFLICT DO NOTHING";
    let secret: [u8; 32] = rand::random();
    transaction.execute(enter, params![format::LEAN, shards.get(), secret])?;
    let secret = compare(&transaction, shards)?;
    let read = "SELECT restored FROM quokka_log WHERE id = 1";
    let restored: i64 = transaction.query_row(read, [], |row| row.get(0))?;
    transaction.commit()?;
    Ok(LogIdentity::new(secret).restored(restored.unsigned_abs()))
}

/// Creates the tables for the state of the log, if they are missing.
pub(super) fn create_log(connection: &Connection) -> Result<(), rusqlite::Error> {
    LOG.into_iter().try_for_each(|statement| connection.execute(statement, []).map(drop))
}

/// Opens the file read-only and checks that it matches this binary. Returns `None` if it does not
/// exist.
pub(super) fn open_existing(
    path: &Path,
    shards: ShardCount,
    busy_timeout: Duration,
) -> Result<Option<Connection>, OpenError> {
    if !path.exists() {
        return Ok(None);
    }
    let connection = Connection::open_with_flags(
        path,
        OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX,
    )?;
    connection.busy_timeout(busy_timeout)?;
    let has_meta: bool = connection.query_row(
        "SELECT EXISTS (SELECT 1 FROM sqlite_master WHERE name = 'quokka_meta')",
        [],
        |row| row.get(0),
    )?;
    if has_meta {
        compare(&connection, shards)?;
    }
    Ok(Some(connection))
}

/// Reads the log identity of an initialized file, without modifying it.
pub(super) fn identify(
    path: &Path,
    shards: ShardCount,
    busy_timeout: Duration,
) -> Result<LogIdentity, OpenError> {
    let connection = open_existing(path, shards, busy_timeout)?
        .ok_or_else(|| OpenError::Url(format!("there is no file {}", path.display())))?;
    Ok(LogIdentity::new(compare(&connection, shards)?))
}

/// Checks the stored settings against this binary and its options. Returns the secret.
fn compare(connection: &Connection, shards: ShardCount) -> Result<[u8; 32], OpenError> {
    let read = "SELECT schema_version, shards, log_secret FROM quokka_meta WHERE id = 1";
    let (stored, stored_shards, secret): (u32, u16, [u8; 32]) =
        connection.query_row(read, [], |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?)))?;
    format::admit(stored)?;
    if stored_shards != shards.get() {
        return Err(OpenError::Shards { configured: shards.get(), stored: stored_shards });
    }
    Ok(secret)
}

/// Creates the parent directory, accessible only to its owner because it will hold all documents.
fn create_parent_directory(path: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    match path.parent() {
        Some(directory) if !directory.as_os_str().is_empty() => {
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)
        }
        _ => Ok(()),
    }
}

/// Enables the write-ahead log. Retries, because SQLite returns "busy" without waiting if another
/// process does the same concurrently.
fn write_ahead(connection: &Connection, time_limit: Duration) -> Result<String, rusqlite::Error> {
    let give_up = Instant::now() + time_limit;
    loop {
        match connection.pragma_update_and_check(None, "journal_mode", "WAL", |row| row.get(0)) {
            Err(error) if sqlite_is_busy(&error) && Instant::now() < give_up => {
                std::thread::sleep(Duration::from_millis(10))
            }
            outcome => return outcome,
        }
    }
}

/// Checkpoints and truncates the write-ahead log.
pub(super) fn empty_journal(
    connection: &Connection,
    time_limit: Duration,
) -> Result<(), StoreError> {
    connection.busy_timeout(READERS_WAIT)?;
    let is_busy = || connection.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |row| row.get(0));
    let give_up = Instant::now() + time_limit;
    while is_busy()? {
        if Instant::now() >= give_up {
            return Err(StoreError::Unavailable(
                "other connections are using the -wal file".into(),
            ));
        }
        std::thread::sleep(READERS_WAIT);
    }
    Ok(())
}

/// Creates the table of an entity type if it is missing. `table` is its quoted name.
pub(super) fn create_events(connection: &Connection, table: &str) -> Result<(), StoreError> {
    connection.execute(&EVENTS.replace("{table}", table), [])?;
    match missing_key(connection, table)? {
        Some(key) => Err(StoreError::Corrupt(format!("table {table} has no unique key ({key})"))),
        None => Ok(()),
    }
}

/// Another application may have created a table with the name of an event table. Without the three
/// unique keys, none of quokka's guarantees would hold.
pub(super) fn missing_key(
    connection: &Connection,
    table: &str,
) -> Result<Option<&'static str>, StoreError> {
    let keys = "SELECT (SELECT group_concat(name) FROM (SELECT name FROM pragma_index_info(list.name) ORDER BY seqno)) \
        FROM pragma_index_list(?1) AS list WHERE list.\"unique\" AND NOT list.partial";
    let name = table.trim_matches('"');
    let mut statement = connection.prepare_cached(keys)?;
    let found: Vec<String> =
        statement.query_map([name], |row| row.get(0))?.collect::<Result<_, _>>()?;
    let required = ["shard,event_id", "entity_id,version", "entity_id,command_id"];
    Ok(required.into_iter().find(|key| !found.iter().any(|columns| columns == key)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_name_files() {
        for (url, path) in [
            ("sqlite:quokka-data/quokka.db", Some("quokka-data/quokka.db")),
            ("sqlite:/var/lib/q.db", Some("/var/lib/q.db")),
            ("sqlite:///var/lib/q.db", Some("/var/lib/q.db")),
            ("sqlite:a?b=c", Some("a?b=c")),
            ("sqlite:", None),
            ("sqlite::memory:", None),
        ] {
            assert_eq!(path_of(url).ok(), path.map(PathBuf::from), "{url}");
        }
    }
}
