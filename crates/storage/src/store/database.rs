//! The traits that make up a database, and the options for opening one.

use super::error::{OpenError, StoreError};
use super::events::EventStore;
use super::lease::Lease;
use super::server_pin::ServerPin;
use super::sql::{Cells, Dialect, Sql};
use async_trait::async_trait;
use quokka_core::{EntityId, EntityType, ShardCount, ShardId};
use std::collections::HashSet;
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
    /// For how long a read whose connection was lost is repeated on a new one.
    pub retry_for: Duration,
}

/// Omits the URL, which may contain a password.
impl std::fmt::Debug for Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Options { url: _, shards, pool, statement_timeout, retry_for } = self;
        f.debug_struct("Options")
            .field("shards", shards)
            .field("pool", pool)
            .field("statement_timeout", statement_timeout)
            .field("retry_for", retry_for)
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
    /// Why the server may lose acknowledged commits, if it may.
    pub weak_durability: Option<String>,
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

/// The result of [`SqlStore::alter_table`] and [`SqlStore::add_indexes`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Alteration {
    /// The table has the new definition.
    Done,
    /// A dump or a long transaction is using the table.
    Locked,
}

/// The transactions that read the database as it was when they began, as a dump does. A dump lists
/// the tables first, and fails if one of them is dropped before it has read it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Snapshots {
    /// An identifier for each that is open.
    Open(HashSet<String>),
    /// The database user lacks the privilege to see them.
    Hidden,
}

/// The rows of each of several statements.
pub type Selected = Vec<Vec<Cells>>;

/// A transaction whose reads all see the database as it was at one moment. It holds a connection,
/// and keeps the database from discarding old rows, until it is dropped.
#[async_trait]
pub trait Snapshot: Send + 'static {
    /// As [`SqlStore::select_together`]. Once a statement has failed or its future was dropped,
    /// every call fails.
    async fn select(
        &mut self,
        statements: Vec<Sql>,
        bytes_max: usize,
    ) -> Result<Selected, StoreError>;

    /// Whether it has failed for a reason that a new snapshot is unlikely to meet, such as a lost
    /// connection.
    fn can_start_over(&self) -> bool;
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

    /// Like [`SqlStore::execute`], but runs the statements in one transaction. That takes one
    /// round trip, unless they together exceed the server's packet limit. Returns the number of
    /// rows that those at the indexes `counted` have affected.
    async fn execute_atomically(
        &self,
        statements: Vec<Sql>,
        counted: Range<usize>,
    ) -> Result<u64, StoreError>;

    /// Whether this node has seen a failover or a restart of the database server since the pin. If
    /// so, whatever was read or written before may be lost.
    fn has_server_changed(&self, _pin: ServerPin) -> bool {
        false
    }

    /// Identifies the run of the database server that this node has seen last. Nodes that have seen
    /// the same one have the same number.
    fn server_id(&self) -> Option<u64> {
        None
    }

    /// Reads rows, stopping at the one that reaches `bytes_max`.
    async fn select(&self, statement: Sql, bytes_max: usize) -> Result<Vec<Cells>, StoreError>;

    /// As [`SqlStore::select`], for statements that must see the same moment. `bytes_max` applies
    /// to each. Except on Vitess, they take one round trip.
    async fn select_together(
        &self,
        statements: Vec<Sql>,
        bytes_max: usize,
    ) -> Result<Selected, StoreError> {
        match <[Sql; 1]>::try_from(statements) {
            Ok([statement]) => Ok(vec![self.select(statement, bytes_max).await?]),
            Err(statements) => Ok(self.begin_snapshot(statements, bytes_max).await?.1),
        }
    }

    /// As [`SqlStore::select_together`], but keeps the snapshot open for more statements. The
    /// number of open snapshots is limited, so their holders must not wait for another one.
    async fn begin_snapshot(
        &self,
        _statements: Vec<Sql>,
        _bytes_max: usize,
    ) -> Result<(Box<dyn Snapshot>, Selected), StoreError> {
        Err(StoreError::Unavailable("this store has no snapshots".into()))
    }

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

    /// Runs an `ALTER TABLE` on every database server. Other statements queue behind one that
    /// waits for its lock, so a server gives up after `lock_timeout`.
    async fn alter_table(
        &self,
        statement: &str,
        _lock_timeout: Duration,
    ) -> Result<Alteration, StoreError> {
        self.execute(vec![Sql::plain(statement)]).await.map(|_| Alteration::Done)
    }

    /// Whether the database can add an index to a large table while others read and write it.
    fn adds_indexes_online(&self) -> bool {
        false
    }

    /// Runs the `ALTER TABLE` that does so, for as long as it takes. Other statements queue behind
    /// one that waits for its lock, so it gives that up after a second.
    async fn add_indexes(&self, _statement: &str) -> Result<Alteration, StoreError> {
        Err(StoreError::Unavailable("this store cannot add indexes online".into()))
    }

    /// The snapshots that a change of the tables could break, other than those of
    /// [`SqlStore::begin_snapshot`]. Only dumps of MySQL and MariaDB are affected by one.
    async fn snapshots(&self) -> Result<Snapshots, StoreError> {
        Ok(Snapshots::Open(HashSet::new()))
    }

    /// Removes old copies of rows from the engine's journal, if a client is able to. That may end
    /// the open [`Snapshot`]s of this store.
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

    /// Fails if the settings of a database server can lose acknowledged commits. From then on, the
    /// store refuses appends, and is not ready, while it knows of such settings.
    async fn require_durability(&self) -> Result<(), OpenError> {
        Ok(())
    }

    /// Information for the operator.
    async fn findings(&self) -> Findings {
        Findings::default()
    }

    /// Whether another program is known to be connected to the database, as the same user. SQLite,
    /// Vitess and proxies that give connections their own ids do not tell.
    async fn has_other_clients(&self) -> Result<bool, StoreError> {
        Ok(false)
    }

    /// The number of connections in use, and their limit.
    fn connections(&self) -> (usize, usize) {
        (0, 0)
    }

    /// Seconds by which this machine's clock is ahead of the database's, or `None` on failure.
    async fn clock_offset(&self) -> Option<f64> {
        Some(0.0)
    }

    /// Switches to the user, password and certificates of this URL. On failure, the previous ones
    /// stay in use.
    async fn log_in_again(&self, _url: &str) -> Result<(), OpenError> {
        Ok(())
    }
}
