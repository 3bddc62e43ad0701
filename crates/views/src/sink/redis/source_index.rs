//! The [source index](crate::sink::source_index) in Redis: a sorted set of keys for each entity.

use super::{BYTES_MAX, KEYS_MAX, READ_MAX, RedisSink, WRITE};
use crate::rows::merge::Document;
use crate::sink::source_index::{of_other_rows, of_row};
use crate::sink::{Contribution, Offset, Scanned, SinkError, SourceIndex, Written};
use async_trait::async_trait;
use quokka_core::Partition;
use redis::{FromRedisValue, Pipeline, cmd, pipe};
use std::collections::HashMap;

const INDEXED_OFFSETS: &str = "indexed_offsets";

impl RedisSink {
    /// The name of the set of a source.
    pub(super) fn source(&self, source: &str) -> String {
        format!("{}:source:{source}", self.prefix)
    }

    async fn execute_all<T: FromRedisValue>(&self, all: &Pipeline) -> Result<Vec<T>, SinkError> {
        self.run(async |mut connection| all.query_async(&mut connection).await).await
    }
}

#[async_trait]
impl SourceIndex for RedisSink {
    /// Each script is atomic.
    async fn write_indexed(
        &self,
        documents: &[Document],
        added: &[Contribution],
    ) -> Result<Written, SinkError> {
        for rows in of_other_rows(added, documents).chunks(READ_MAX) {
            let mut call = WRITE.prepare_invoke();
            for entries in rows {
                let key = &entries[0].key;
                call.key(self.document(key)).key(self.origin(key)).arg(0).arg("").arg(0);
                self.pass_entries(&mut call, key, entries);
            }
            self.invoke_write(call).await?;
        }
        let (mut written, mut call, mut bytes) = (Written::default(), WRITE.prepare_invoke(), 0);
        for (number, document) in documents.iter().enumerate() {
            let key = &document.key;
            bytes += self.pass_row(&mut call, document);
            if self.definition.ttl.is_some() {
                // The write extends the life of the row, and so must that of all its entries.
                let all = Vec::from_iter(Contribution::all(key, &document.origin));
                self.pass_entries(&mut call, key, &all);
            } else {
                self.pass_entries(&mut call, key, of_row(added, key));
            }
            if bytes >= BYTES_MAX || number + 1 == documents.len() {
                written.has_conflicts |= self.invoke_write(call).await?;
                (call, bytes) = (WRITE.prepare_invoke(), 0);
            }
        }
        Ok(written)
    }

    async fn entries(&self, sources: &[String]) -> Result<Vec<Contribution>, SinkError> {
        let mut entries = Vec::new();
        for sources in sources.chunks(READ_MAX) {
            let mut reads = pipe();
            for source in sources {
                reads.cmd("ZRANGE").arg(self.source(source)).arg(0).arg(-1);
            }
            for (source, keys) in sources.iter().zip(self.execute_all::<Vec<String>>(&reads).await?)
            {
                let entry = |key| Contribution { key, source: source.clone() };
                entries.extend(keys.into_iter().map(entry));
            }
        }
        Ok(entries)
    }

    async fn remove_entries(&self, source: &str, keys: &[&str]) -> Result<(), SinkError> {
        for keys in keys.chunks(KEYS_MAX) {
            self.execute::<()>(cmd("ZREM").arg(self.source(source)).arg(keys)).await?;
        }
        Ok(())
    }

    async fn scan(&self, cursor: Option<&str>) -> Result<Scanned, SinkError> {
        let (start, mut scan) = (self.origin(""), cmd("SCAN"));
        scan.arg(cursor.unwrap_or("0")).arg("MATCH").arg(format!("{start}*"));
        let (next, names): (String, Vec<String>) =
            self.execute(scan.arg("COUNT").arg(KEYS_MAX)).await?;
        let mut keys = Vec::new();
        let mut entries = Vec::new();
        for names in names.chunks(READ_MAX) {
            let mut reads = pipe();
            for name in names {
                reads.cmd("HGET").arg(name).arg("origin");
            }
            for (name, origin) in
                names.iter().zip(self.execute_all::<Option<String>>(&reads).await?)
            {
                // The row may have expired meanwhile.
                let Some(origin) = origin else { continue };
                let key = &name[start.len()..];
                let unreadable = || SinkError::new(format!("a hash {start}* cannot be read"));
                let origin = self.origins.decode(&origin, key, &[]).ok_or_else(unreadable)?;
                entries.extend(Contribution::all(key, &origin));
                keys.push(key.to_owned());
            }
        }
        entries.sort_unstable();
        Ok(Scanned { keys, entries, next: (next != "0").then_some(next) })
    }

    async fn indexed_offsets(&self) -> Result<HashMap<Partition, u64>, SinkError> {
        let offsets = self.read_offsets(INDEXED_OFFSETS).await?.into_iter();
        Ok(offsets.map(|(partition, offset)| (partition, offset.event_id)).collect())
    }

    async fn save_indexed_offsets(&self, offsets: &[(Partition, Offset)]) -> Result<(), SinkError> {
        self.write_offsets(INDEXED_OFFSETS, offsets).await
    }
}
