//! Generates command ids for lines that have none: `BATCH:HASH:COUNT`.
//!
//! The hash covers the canonical form of the command, and the count distinguishes identical lines.
//! An id therefore does not depend on the file's name or format, or on the line's position. The
//! batch name decides whether an identical line in another file is the same command, because the
//! content cannot.
//!
//! Never change this scheme. Ids are recorded permanently, and with different ids an old file that
//! is sent again would run a second time.

use data_encoding::BASE32_DNSSEC;
use quokka_core::Json;
use rusqlite::Connection;
use sha2::{Digest, Sha256};

/// Separates an id from its attempt number.
const TRY: &str = ".try";
const TABLE: &str = "PRAGMA journal_mode = OFF; PRAGMA cache_size = -32768;
    CREATE TABLE quokka_seen (hash BLOB PRIMARY KEY, count INTEGER NOT NULL) WITHOUT ROWID; BEGIN";
const COUNT: &str = "INSERT INTO quokka_seen VALUES (?, 1)
    ON CONFLICT DO UPDATE SET count = count + 1 RETURNING count";

pub(super) struct Ids {
    batch: String,
    /// The count of each hash, in a database that spills to an anonymous file as it grows.
    used: Connection,
}

impl Ids {
    pub(super) fn new(batch: Option<&str>) -> anyhow::Result<Ids> {
        let used = Connection::open("")?;
        used.execute_batch(TABLE)?;
        Ok(Ids { batch: batch.unwrap_or("send").to_owned(), used })
    }

    pub(super) fn next(&mut self, command: &Json) -> anyhow::Result<String> {
        let hash = &Sha256::digest(command.as_str())[..15];
        let count: i64 = self.used.prepare_cached(COUNT)?.query_row([hash], |row| row.get(0))?;
        Ok(format!("{}:{}:{count}", self.batch, BASE32_DNSSEC.encode(hash)))
    }
}

/// Returns the id with which to retry a command whose rejection is recorded. The id is
/// deterministic, so the command takes effect once, however often the rejection is replayed.
pub(super) fn next_try(id: &str) -> String {
    match id.rsplit_once(TRY).and_then(|(first, tries)| Some((first, tries.parse::<u32>().ok()?))) {
        Some((first, tries)) => format!("{first}{TRY}{}", u64::from(tries) + 1),
        None => format!("{id}{TRY}2"),
    }
}
