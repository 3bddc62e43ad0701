//! Command ids for lines that have none: `BATCH:HASH:COUNT`.
//!
//! The hash is that of the command in its canonical form, and the count tells equal lines apart.
//! So an id depends on neither the name of a file, nor its form, nor the place of a line in it.
//! Whether an equal line of another file is the same command nobody can see: the name of the batch
//! says so.
//!
//! Ids are recorded for ever. Made in another way, they would let all old files happen again.

use data_encoding::BASE32_DNSSEC;
use quokka_core::Json;
use rusqlite::Connection;
use sha2::{Digest, Sha256};

/// Stands between an id and the number of its try.
const TRY: &str = ".try";
const TABLE: &str = "PRAGMA journal_mode = OFF; PRAGMA cache_size = -32768;
    CREATE TABLE quokka_seen (hash BLOB PRIMARY KEY, count INTEGER NOT NULL) WITHOUT ROWID; BEGIN";
const COUNT: &str = "INSERT INTO quokka_seen VALUES (?, 1)
    ON CONFLICT DO UPDATE SET count = count + 1 RETURNING count";

pub struct Ids {
    batch: String,
    /// How often each hash has come, in a database that moves to a nameless file as it grows.
    seen: Connection,
}

impl Ids {
    pub fn new(batch: Option<&str>) -> anyhow::Result<Ids> {
        let seen = Connection::open("")?;
        seen.execute_batch(TABLE)?;
        Ok(Ids { batch: batch.unwrap_or("send").to_owned(), seen })
    }

    pub fn next(&mut self, command: &Json) -> anyhow::Result<String> {
        let hash = &Sha256::digest(command.as_str())[..15];
        let count: i64 = self.seen.prepare_cached(COUNT)?.query_row([hash], |row| row.get(0))?;
        Ok(format!("{}:{}:{count}", self.batch, BASE32_DNSSEC.encode(hash)))
    }
}

/// The id under which a command is tried anew whose rejection is recorded. There is only one, so
/// that however often the rejection is heard, the command happens once.
pub fn next_try(id: &str) -> String {
    match id.rsplit_once(TRY).and_then(|(first, tries)| Some((first, tries.parse::<u32>().ok()?))) {
        Some((first, tries)) => format!("{first}{TRY}{}", u64::from(tries) + 1),
        None => format!("{id}{TRY}2"),
    }
}
