//! The sink for Redis and Valkey, where applications can read rows without going through quokka.
//!
//! | key | holds |
//! |---|---|
//! | `quokka:{VIEW}:owner` | the owner id of the database that the rows belong to |
//! | `quokka:{VIEW}:current` | the number of the generation that readers see |
//! | `quokka:{VIEW}:N:document:KEY` | a hash: `key`, and each non-null column, as strings |
//! | `quokka:{VIEW}:N:origin:KEY` | a hash: the revision and the origin of the row |
//! | `quokka:{VIEW}:N:offsets` | a hash: the offset of each partition |
//! | `quokka:{VIEW}:N:source:TYPE/ID` | a sorted set: the keys of an entity in the source index |
//! | `quokka:{VIEW}:N:indexed_offsets` | a hash: the offsets of the source index |
//!
//! The server must be a single primary: Redis Cluster is not supported. If it loses its newest
//! writes in a crash, it also loses the offsets that cover them. The connection then breaks, and
//! the updater resumes from the remaining offsets.

mod claim;
mod eviction;
mod source_index;

use super::claim::{Claimant, Guard};
use super::contract::{Contribution, SourceIndex, parse_partition};
use super::{
    Claim, Documents, Fetch, Groups, Offset, PREFIX, Read, Sink, SinkError, SinkFactory, Written,
};
use crate::collection::documents::ScalarField;
use crate::definition::value::{Kind, Value};
use crate::definition::{Definition, KEY};
use crate::rows::merge::Document;
use crate::sink::origin_text::OriginText;
use crate::sink::query::{GroupQuery, Query};
use async_trait::async_trait;
use quokka_core::{EntityType, Partition};
use quokka_platform::task::BoxFuture;
use quokka_storage::store::owner::Owner;
use redis::aio::MultiplexedConnection;
use redis::{
    AsyncConnectionConfig, Client, Cmd, FromRedisValue, RedisError, Script, ScriptInvocation, cmd,
};
use std::collections::HashMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::Mutex;

/// The connect and response timeouts.
const CONNECT_MAX: Duration = Duration::from_secs(2);
const RESPONSE_MAX: Duration = Duration::from_secs(5);
/// The most rows in one read, and the approximate size limit of one read or write. The server is
/// blocked while a script runs.
const READ_MAX: usize = 250;
const BYTES_MAX: usize = 8 << 20;
/// How many keys one `SCAN` examines.
const KEYS_MAX: usize = 1000;
const OFFSETS: &str = "offsets";

static FORGET: LazyLock<Script> = LazyLock::new(|| {
    Script::new(
        "return redis.call('HGET', KEYS[2], 'revision') == ARGV[1] and redis.call('UNLINK', KEYS[1], KEYS[2]) > 0",
    )
});
static READ: LazyLock<Script> = LazyLock::new(|| Script::new(include_str!("read.lua")));
static WRITE: LazyLock<Script> = LazyLock::new(|| Script::new(include_str!("write.lua")));

/// A Redis or Valkey server, which can hold any number of views.
pub struct Redis {
    client: Client,
    prefix: String,
    claimant: Option<Arc<Claimant>>,
}

impl Redis {
    /// From its URL, `redis://user:password@host:port/database` or `rediss://…`.
    pub fn new(url: &str) -> Result<Redis, String> {
        let client = Client::open(url).map_err(|error| error.to_string())?;
        Ok(Redis { client, prefix: PREFIX.to_owned(), claimant: None })
    }

    /// Sets the prefix of key names, which is `quokka` by default. It must not contain glob
    /// characters.
    #[must_use]
    pub fn with_prefix(self, prefix: &str) -> Redis {
        Redis { prefix: prefix.to_owned(), ..self }
    }

    /// Makes its sinks claim their views for this database, and refuse those of any other.
    #[must_use]
    pub fn with_owner(self, owner: Option<Arc<Owner>>) -> Redis {
        Redis { claimant: owner.map(Claimant::new), ..self }
    }

    fn unguarded(
        &self,
        view: &EntityType,
        generation: u32,
        definition: Arc<Definition>,
    ) -> RedisSink {
        let names = format!("{}:{{{view}}}", self.prefix);
        RedisSink {
            client: self.client.clone(),
            connection: Arc::default(),
            guard: None,
            prefix: format!("{names}:{generation}"),
            names,
            generation,
            origins: OriginText::new(view.as_str(), &definition),
            definition,
        }
    }
}

impl SinkFactory for Redis {
    fn sink(
        &self,
        view: &EntityType,
        generation: u32,
        definition: Arc<Definition>,
    ) -> Arc<dyn Sink> {
        let sink = self.unguarded(view, generation, definition);
        Arc::new(RedisSink { guard: Guard::of(view, &sink, self.claimant.as_ref()), ..sink })
    }

    fn claim(&self, view: &EntityType, definition: &Arc<Definition>) -> Option<Box<dyn Claim>> {
        Some(Box::new(self.unguarded(view, 0, definition.clone())))
    }

    fn has_search(&self) -> bool {
        false
    }
}

#[derive(Clone)]
struct RedisSink {
    client: Client,
    /// Opened on first use, and again after every error.
    connection: Arc<Mutex<Option<MultiplexedConnection>>>,
    guard: Option<Arc<Guard>>,
    names: String,
    prefix: String,
    generation: u32,
    definition: Arc<Definition>,
    origins: OriginText,
}

impl From<RedisError> for SinkError {
    fn from(error: RedisError) -> SinkError {
        if matches!(error.code(), Some("MOVED" | "ASK" | "CLUSTERDOWN")) {
            return SinkError::new(
                "Redis: the server is a cluster node, but views require a single primary",
            );
        }
        SinkError::new(format!("Redis: {error}"))
    }
}

impl RedisSink {
    fn connection(&self) -> BoxFuture<'_, Result<MultiplexedConnection, SinkError>> {
        Box::pin(async move {
            let mut kept = self.connection.lock().await;
            if let Some(connection) = &*kept {
                return Ok(connection.clone());
            }
            let config = AsyncConnectionConfig::new()
                .set_connection_timeout(Some(CONNECT_MAX))
                .set_response_timeout(Some(RESPONSE_MAX));
            let connection = self
                .client
                .get_multiplexed_async_connection_with_config(&config)
                .await
                .map_err(|error| self.without_password(&error))?;
            Ok(kept.insert(connection).clone())
        })
    }

    /// Redacts the password. Some servers echo a rejected command, and the first one contains it.
    fn without_password(&self, error: &RedisError) -> SinkError {
        let text = format!("Redis: {error}");
        let password = self
            .client
            .get_connection_info()
            .redis_settings()
            .password()
            .filter(|password| !password.is_empty());
        SinkError::new(password.map_or(text.clone(), |password| text.replace(password, "***")))
    }

    /// Runs an operation on the connection. After an error, the next operation reconnects.
    async fn run<T>(
        &self,
        run: impl AsyncFnOnce(MultiplexedConnection) -> Result<T, RedisError>,
    ) -> Result<T, SinkError> {
        if let Some(guard) = &self.guard {
            guard.check().await?;
        }
        let done = run(self.connection().await?).await;
        if done.is_err() {
            *self.connection.lock().await = None;
        }
        Ok(done?)
    }

    async fn execute<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, SinkError> {
        self.run(async |mut connection| command.query_async(&mut connection).await).await
    }

    async fn invoke<T: FromRedisValue>(&self, call: &ScriptInvocation<'_>) -> Result<T, SinkError> {
        self.run(async |mut connection| call.invoke_async(&mut connection).await).await
    }

    fn document(&self, key: &str) -> String {
        format!("{}:document:{key}", self.prefix)
    }

    fn origin(&self, key: &str) -> String {
        format!("{}:origin:{key}", self.prefix)
    }

    /// Adds a row to the arguments of `write.lua`, and returns the size of its values.
    fn pass_row(&self, call: &mut ScriptInvocation<'_>, document: &Document) -> usize {
        call.key(self.document(&document.key)).key(self.origin(&document.key));
        call.arg(document.revision).arg(self.origins.encode(document));
        let mut fields = Vec::new();
        if document.exists() {
            let columns = self.definition.columns.keys().zip(&document.values);
            fields.push((KEY, document.key.clone()));
            fields.extend(columns.filter_map(|(name, value)| Some((name.as_str(), value.text()?))));
        }
        call.arg(fields.len());
        for (name, value) in &fields {
            call.arg(name).arg(value);
        }
        fields.iter().map(|(_, value)| value.len()).sum()
    }

    /// Adds the entries of that row.
    fn pass_entries(&self, call: &mut ScriptInvocation<'_>, key: &str, entries: &[Contribution]) {
        call.arg(key).arg(entries.len());
        for Contribution { source, .. } in entries {
            call.key(self.source(source)).arg(source);
        }
    }

    /// Returns whether another writer had changed any of the rows since the read.
    async fn invoke_write(&self, mut call: ScriptInvocation<'_>) -> Result<bool, SinkError> {
        call.arg(self.definition.ttl.unwrap_or(0));
        let conflicts: u64 = self.invoke(&call).await?;
        Ok(conflicts > 0)
    }

    async fn read_offsets(&self, hash: &str) -> Result<HashMap<Partition, Offset>, SinkError> {
        let hash = format!("{}:{hash}", self.prefix);
        let stored: HashMap<String, String> = self.execute(cmd("HGETALL").arg(&hash)).await?;
        let read = |(partition, offset): (String, String)| {
            let (event_id, fingerprint) = offset.split_once(' ')?;
            let offset =
                Offset { event_id: event_id.parse().ok()?, fingerprint: fingerprint.to_owned() };
            Some((parse_partition(&partition)?, offset))
        };
        let unreadable = || SinkError::new(format!("{hash} cannot be read"));
        stored.into_iter().map(|stored| read(stored).ok_or_else(unreadable)).collect()
    }

    async fn write_offsets(
        &self,
        hash: &str,
        offsets: &[(Partition, Offset)],
    ) -> Result<(), SinkError> {
        let mut command = cmd("HSET");
        command.arg(format!("{}:{hash}", self.prefix));
        for (partition, offset) in offsets {
            command
                .arg(partition.to_string())
                .arg(format!("{} {}", offset.event_id, offset.fingerprint));
        }
        self.execute(&command).await
    }

    /// Decodes a row from its two hashes.
    fn read_hashes(
        &self,
        key: &str,
        mut fields: HashMap<String, String>,
        origin: &HashMap<String, String>,
    ) -> Option<Document> {
        let revision = origin.get("revision")?.parse().ok()?;
        let is_gone = fields.is_empty();
        let value = |(name, kind): (&String, &Kind)| {
            fields.remove(name).map_or(Some(Value::Null), |text| kind.from_text(&text))
        };
        let values: Vec<Value> =
            self.definition.columns.iter().map(value).collect::<Option<_>>()?;
        let origin = self.origins.decode(origin.get("origin")?, key, &values)?;
        let row = Document { key: key.to_owned(), values, origin, revision };
        if is_gone && row.exists() {
            // An expired or evicted row may leave its origin behind. It then starts empty, at the
            // stored revision.
            return Some(Document { revision, ..Document::new(key, row.values.len()) });
        }
        Some(row)
    }
}

#[async_trait]
impl Sink for RedisSink {
    async fn prepare(&self) -> Result<(), SinkError> {
        self.execute::<()>(&cmd("PING")).await?;
        match self.eviction_risk().await {
            Some(reason) => Err(SinkError::new(reason)),
            None => Ok(()),
        }
    }

    async fn read(&self, keys: &[&str]) -> Result<Read, SinkError> {
        // A script reads a row and its origin atomically. Unlike MULTI, it also runs when the
        // server is out of memory.
        let mut call = READ.prepare_invoke();
        for key in keys.iter().take(READ_MAX) {
            call.key(self.document(key)).key(self.origin(key));
        }
        call.arg(BYTES_MAX);
        let hashes: Vec<HashMap<String, String>> = self.invoke(&call).await?;
        let keys = &keys[..hashes.len() / 2];
        let mut hashes = hashes.into_iter();
        let mut documents = Vec::with_capacity(keys.len());
        for key in keys {
            let (Some(fields), Some(origin)) = (hashes.next(), hashes.next()) else { break };
            if !origin.is_empty() {
                let unreadable =
                    || SinkError::new(format!("{} cannot be read", self.document(key)));
                documents.push(self.read_hashes(key, fields, &origin).ok_or_else(unreadable)?);
            }
        }
        Ok(Read { documents, asked: keys.len() })
    }

    async fn write(&self, documents: &[Document]) -> Result<Written, SinkError> {
        self.write_indexed(documents, &[]).await
    }

    fn source_index(&self) -> Option<&dyn SourceIndex> {
        Some(self)
    }

    async fn forget(&self, document: &Document) -> Result<bool, SinkError> {
        let mut call = FORGET.prepare_invoke();
        call.key(self.document(&document.key))
            .key(self.origin(&document.key))
            .arg(document.revision);
        self.invoke(&call).await
    }

    async fn offsets(&self) -> Result<HashMap<Partition, Offset>, SinkError> {
        self.read_offsets(OFFSETS).await
    }

    async fn save(&self, offsets: &[(Partition, Offset)]) -> Result<(), SinkError> {
        self.write_offsets(OFFSETS, offsets).await
    }

    fn answers_queries(&self) -> bool {
        false
    }

    async fn find(&self, _: &Query, _: Fetch) -> Result<Documents, SinkError> {
        Err(SinkError::new("rows in Redis can only be read by key"))
    }

    async fn group(&self, _: &GroupQuery) -> Result<Groups, SinkError> {
        Err(SinkError::new("rows in Redis can only be read by key"))
    }

    async fn show(&self, _: &[ScalarField]) -> Result<(), SinkError> {
        self.execute(cmd("SET").arg(format!("{}:current", self.names)).arg(self.generation)).await
    }

    async fn hide(&self) -> Result<(), SinkError> {
        self.execute(cmd("DEL").arg(format!("{}:current", self.names))).await
    }

    async fn remove(&self) -> Result<(), SinkError> {
        // View names contain no glob characters.
        let pattern = format!("{}:*", self.prefix);
        let mut cursor = 0;
        loop {
            let mut scan = cmd("SCAN");
            scan.arg(cursor).arg("MATCH").arg(&pattern).arg("COUNT").arg(KEYS_MAX);
            let (next, keys): (u64, Vec<String>) = self.execute(&scan).await?;
            if !keys.is_empty() {
                self.execute::<()>(cmd("UNLINK").arg(keys)).await?;
            }
            if next == 0 {
                return Ok(());
            }
            cursor = next;
        }
    }
}
