//! A whole database, and how it is opened.

use super::error::{OpenError, StoreError};
use super::events::EventStore;
use super::lease::Lease;
use super::pin::ServerPin;
use super::sql::{Cells, Dialect, Sql};
use async_trait::async_trait;
use quokka_core::{EntityId, EntityType, ShardCount, ShardId};
use std::time::Duration;

/// How to open a store.
#[derive(Clone)]
pub struct Options {
    /// `mysql://user:password@host:3306/database` or `sqlite:PATH`.
    pub url: String,
    /// Number of shards; fixed when the database is first used.
    pub shards: ShardCount,
    /// The most connections that are open at once.
    pub pool: usize,
    /// How long one statement may take before its outcome counts as unknown.
    pub statement_timeout: Duration,
}

/// Leaves the URL out: it may hold a password.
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

/// What [`inspect`] finds.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Inspection {
    /// Name and version of the engine, for people.
    pub engine: String,
    /// Whether the database is there; [`open`](super::open()) makes it where it is not.
    pub exists: bool,
    /// The entity types that have a table.
    pub tables: Vec<EntityType>,
    /// What else an operator should know.
    pub findings: Findings,
}

/// Limits and settings of a database server, as far as it tells them.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Findings {
    /// The privileges that quokka uses for anything, and that its user lacks.
    pub lacking: Vec<&'static str>,
    /// The most bytes of a statement.
    pub max_allowed_packet: Option<usize>,
    /// How many connections the user may have.
    pub connections_max: Option<usize>,
    /// As [`Store::clock_offset`].
    pub clock_offset: Option<f64>,
    /// What is wrong whatever the configuration is, in words. Opening the database logs it.
    pub warnings: Vec<String>,
}

/// Keeps the lease by which a cluster elects its leader.
#[async_trait]
pub trait LeaseStore: Send + Sync + 'static {
    /// The lease of the cluster's leader; none where no node has ever held it.
    async fn lease(&self) -> Result<Option<Lease>, StoreError>;

    /// Puts `next` in the place of the lease, where it still is as it was `seen`; whether it did.
    /// After an error it may have.
    async fn swap_lease(&self, seen: Option<&Lease>, next: &Lease) -> Result<bool, StoreError>;
}

/// Whose rows a statement is about. A database of several servers keeps the events of a shard, and
/// the list of its archived files, on one of them.
#[derive(Debug, Clone, Copy)]
pub enum Whereabouts<'w> {
    /// Those of a shard.
    Shard(ShardId),
    /// Those of the shard of this entity.
    Entity(&'w EntityId),
}

/// Runs SQL of others: on tables beside the log, whose statements their owners write, and on tables
/// of events only from within this folder.
#[async_trait]
pub trait SqlStore: Send + Sync + 'static {
    /// What SQL the engine speaks.
    fn dialect(&self) -> Dialect;

    /// The most bytes of values that one statement may write with certainty, escaping left aside.
    fn write_bytes_max(&self) -> usize;

    /// Runs statements one after another; returns how many rows they touched. Where one fails, those
    /// before it may have happened. Fails if the database server has changed since
    /// [`ServerPin::current`].
    async fn execute(&self, statements: Vec<Sql>) -> Result<u64, StoreError>;

    /// Whether this node has seen a failover or a restart of the database server since the pin. If
    /// so, whatever was read or written before may be lost.
    fn has_server_changed(&self, _pin: ServerPin) -> bool {
        false
    }

    /// Reads rows, up to the one that reaches `bytes_max`.
    async fn select(&self, statement: Sql, bytes_max: usize) -> Result<Vec<Cells>, StoreError>;

    /// As [`SqlStore::execute`], on tables of events and the list of archived files.
    async fn execute_at(
        &self,
        _whereabouts: Whereabouts<'_>,
        statements: Vec<Sql>,
    ) -> Result<u64, StoreError> {
        self.execute(statements).await
    }

    /// As [`SqlStore::select`], on those.
    async fn select_at(
        &self,
        _whereabouts: Whereabouts<'_>,
        statement: Sql,
        bytes_max: usize,
    ) -> Result<Vec<Cells>, StoreError> {
        self.select(statement, bytes_max).await
    }

    /// The same for all shards: what each server of the database answers.
    async fn select_everywhere(
        &self,
        statement: Sql,
        bytes_max: usize,
    ) -> Result<Vec<Vec<Cells>>, StoreError> {
        Ok(vec![self.select(statement, bytes_max).await?])
    }

    /// As [`SqlStore::execute`], for statements that put another edition into `quokka_log`. Returns
    /// once no server of the database takes appends under one before it.
    async fn change_edition(&self, statements: Vec<Sql>) -> Result<u64, StoreError> {
        self.execute(statements).await
    }

    /// Makes sure of the same, for whoever is about to rely on what came with an edition.
    async fn spread_edition(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Has the table of a type refuse what programs of table format 2 append, for good. One of
    /// them may still run, and would take a command whose row is gone for a new one. Their INSERT
    /// is the only one that leaves out `bundle_size`, so that column loses its default. Safe to
    /// repeat. A store that they never knew has nothing to do.
    async fn fence_old_writers(&self, _entity_type: &EntityType) -> Result<(), StoreError> {
        Ok(())
    }

    /// Has the table of a type refuse what programs append that do not know its [`super::rules`],
    /// for good. They are those that leave `shape` NULL. Safe to repeat.
    async fn fence_shapeless_writers(&self, _entity_type: &EntityType) -> Result<(), StoreError> {
        Ok(())
    }

    /// Drops earlier copies of rows from the engine's journal, where a client can.
    async fn empty_journal(&self) -> Result<(), StoreError> {
        Ok(())
    }
}

/// A whole database. Whoever needs only a part of it asks for that part.
#[async_trait]
pub trait Store: EventStore + LeaseStore + SqlStore {
    /// Whether the database answers and takes writes.
    async fn ready(&self) -> Result<(), StoreError>;

    /// Name and version of the engine, for people.
    fn engine(&self) -> String;

    /// What an operator should know of it.
    async fn findings(&self) -> Findings {
        Findings::default()
    }

    /// How many connections are in use, and how many may be.
    fn connections(&self) -> (usize, usize) {
        (0, 0)
    }

    /// By how many seconds this machine's clock is ahead of the database's; none without an answer.
    async fn clock_offset(&self) -> Option<f64> {
        Some(0.0)
    }

    /// Uses user, password and certificates of this URL from now on. Where it fails, those before
    /// stay.
    async fn log_in_again(&self, _url: &str) -> Result<(), OpenError> {
        Ok(())
    }
}
