//! The traits that make up a database, and the options for opening one.

use super::error::{OpenError, StoreError};
use super::events::EventStore;
use super::lease::Lease;
use super::server_pin::ServerPin;
use super::sql::{Cells, Dialect, Sql};
use async_trait::async_trait;
use quokka_core::{EntityId, EntityType, ShardCount, ShardId};
use std::ops::Range;
use std::time::Duration;

/// How to open a store.
#[derive(Clone)]
pub struct Options {
    /// `mysql://user:password@host:3306/database` or `sqlite:PATH`.
    pub url: String,
    /// Number of shards; fixed when the database is first used.
    pub shards: ShardCount,
    /// The maximum number of open connections.
    pub pool: usize,
    /// The timeout after which the outcome of a statement is unknown.
    pub statement_timeout: Duration,
}

/// Omits the URL, which may contain a password.
impl std::fmt::Debug for Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Options { url: _, shards, pool, statement_timeout } = self;
        f.debug_struct("Options")
            .field("shards", shards)
            .field("pool", pool)
            .field("statement_timeout", statement_timeout)
            .finish_non_exhaustive()
    }
}

/// The result of [`inspect`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Inspection {
    /// The human-readable name and version of the engine.
    pub engine: String,
    /// Whether the database exists. If not, [`open`](super::open()) creates it.
    pub exists: bool,
    /// The entity types that have a table.
    pub tables: Vec<EntityType>,
    /// Other information for the operator.
    pub findings: Findings,
}

/// The limits and settings that a database server reports.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Findings {
    /// The privileges that some feature of quokka needs and the database user lacks.
    pub lacking: Vec<&'static str>,
    /// The maximum size of a statement, in bytes.
    pub max_allowed_packet: Option<usize>,
    /// The user's connection limit.
    pub connections_max: Option<usize>,
    /// As [`Store::clock_offset`].
    pub clock_offset: Option<f64>,
    /// Problems that apply to any configuration. They are logged when the database is opened.
    pub warnings: Vec<String>,
}

/// Stores the lease used for leader election.
#[async_trait]
pub trait LeaseStore: Send + Sync + 'static {
    /// Returns the leader's lease, or `None` if no node has ever held it.
    async fn lease(&self) -> Result<Option<Lease>, StoreError>;

    /// Compare-and-swap: replaces the lease with `next` if it still equals `expected`, and returns
    /// whether it did. After an error, the outcome is unknown.
    async fn swap_lease(&self, expected: Option<&Lease>, next: &Lease) -> Result<bool, StoreError>;
}

/// Routes a statement. A database with several servers keeps a shard's events and its list of
/// archive files on one of them.
#[derive(Debug, Clone, Copy)]
pub enum Whereabouts<'w> {
    /// The rows of a shard.
    Shard(ShardId),
    /// The rows of this entity's shard.
    Entity(&'w EntityId),
}

/// Runs SQL on auxiliary tables for the modules that own them. Only the `store` module may use it
/// on event tables.
#[async_trait]
pub trait SqlStore: Send + Sync + 'static {
    /// The SQL dialect of the engine.
    fn dialect(&self) -> Dialect;

    /// The size of the values that one statement is guaranteed to accept, before escaping.
    fn write_bytes_max(&self) -> usize;

    /// Runs statements in order and returns the number of affected rows. If one fails, the earlier
    /// ones may have been applied. Fails if the database server has changed since
    /// [`ServerPin::current`].
    async fn execute(&self, statements: Vec<Sql>) -> Result<u64, StoreError>;

    /// Like [`SqlStore::execute`], but runs the statements in one transaction and one round trip.
    /// Returns the number of rows that those at the indexes `counted` have affected.
    async fn execute_atomically(
        &self,
        _statements: Vec<Sql>,
        _counted: Range<usize>,
    ) -> Result<u64, StoreError> {
        Err(StoreError::Unavailable("this store does not support transactions".into()))
    }

    /// Whether this node has seen a failover or a restart of the database server since the pin. If
    /// so, whatever was read or written before may be lost.
    fn has_server_changed(&self, _pin: ServerPin) -> bool {
        false
    }

    /// Reads rows, stopping at the one that reaches `bytes_max`.
    async fn select(&self, statement: Sql, bytes_max: usize) -> Result<Vec<Cells>, StoreError>;

    /// As [`SqlStore::execute`], for event tables and the list of archive files.
    async fn execute_at(
        &self,
        _whereabouts: Whereabouts<'_>,
        statements: Vec<Sql>,
    ) -> Result<u64, StoreError> {
        self.execute(statements).await
    }

    /// As [`SqlStore::select`], for event tables and the list of archive files.
    async fn select_at(
        &self,
        _whereabouts: Whereabouts<'_>,
        statement: Sql,
        bytes_max: usize,
    ) -> Result<Vec<Cells>, StoreError> {
        self.select(statement, bytes_max).await
    }

    /// As [`SqlStore::select_at`], for all shards. Returns one result per database server.
    async fn select_everywhere(
        &self,
        statement: Sql,
        bytes_max: usize,
    ) -> Result<Vec<Vec<Cells>>, StoreError> {
        Ok(vec![self.select(statement, bytes_max).await?])
    }

    /// As [`SqlStore::execute`], for statements that store a new fence in `quokka_log`. Returns
    /// once no database server accepts appends with an earlier fence.
    async fn change_edition(&self, statements: Vec<Sql>) -> Result<u64, StoreError> {
        self.execute(statements).await
    }

    /// Ensures that every database server has the current fence. Call this before relying on a
    /// change that came with it.
    async fn spread_edition(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Makes a type's table permanently reject appends by binaries of table format 2. One may still
    /// be running, and would treat a command whose row was deleted as new. Only their `INSERT`
    /// omits `bundle_size`, so this drops that column's default. Idempotent. A no-op for stores
    /// that those binaries never supported.
    async fn fence_old_writers(&self, _entity_type: &EntityType) -> Result<(), StoreError> {
        Ok(())
    }

    /// Makes a type's table permanently reject appends by binaries that do not know its
    /// [`super::code::rules`]. Those binaries leave `shape` NULL. Idempotent.
    async fn fence_shapeless_writers(&self, _entity_type: &EntityType) -> Result<(), StoreError> {
        Ok(())
    }

    /// Removes old copies of rows from the engine's journal, if a client is able to.
    async fn empty_journal(&self) -> Result<(), StoreError> {
        Ok(())
    }
}

/// A complete database. Code that needs only one of the supertraits should depend on that one.
#[async_trait]
pub trait Store: EventStore + LeaseStore + SqlStore {
    /// Checks that the database responds and accepts writes.
    async fn ready(&self) -> Result<(), StoreError>;

    /// The human-readable name and version of the engine.
    fn engine(&self) -> String;

    /// Information for the operator.
    async fn findings(&self) -> Findings {
        Findings::default()
    }

    /// The number of connections in use, and their limit.
    fn connections(&self) -> (usize, usize) {
        (0, 0)
    }

    /// Seconds by which this machine's clock is ahead of the database's, or `None` on failure.
    async fn clock_offset(&self) -> Option<f64> {
        Some(0.0)
    }

    /// Sets for how long a read whose connection was lost is repeated on a new one.
    #[doc(hidden)]
    fn set_retry_for(&self, _time: Duration) {}

    /// Switches to the user, password and certificates of this URL. On failure, the previous ones
    /// stay in use.
    async fn log_in_again(&self, _url: &str) -> Result<(), OpenError> {
        Ok(())
    }
}
