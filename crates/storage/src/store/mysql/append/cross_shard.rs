//! Appends through vtgate.
//!
//! An append is one multi-statement packet from BEGIN to COMMIT, which vtgate runs to the end
//! without waiting for the sender. It visits database shards in the order of their ranges, to
//! prevent deadlocks across servers, which nothing would detect. If it spans several database
//! shards, it uses two-phase commit.
//!
//! Even a single INSERT needs the transaction. When a tablet dies, MySQL rolls back its prepared
//! transactions, and Vitess redoes them later. An autocommit INSERT that was waiting for one of
//! their locks would commit in between and take its keys, so half of a bundle would be lost. Only a
//! keyspace with one shard never has a prepared transaction.

use super::append_all::{fence_of, guards_of, inserts};
use super::{guards, tasks};
use crate::store::error::AppendError;
use crate::store::error::vitess::{commit_error, insert_error, transaction_error};
use crate::store::mysql::database_shard::DatabaseShard;
use crate::store::mysql::failures::append_error_by;
use crate::store::mysql::pool::{Failure, LockWait, Pool, Tables};
use crate::store::mysql::statement::{self, FenceCheck, Statement};
use quokka_core::tasks::Effects;
use quokka_core::{Event, Guards, Partition, ShardCount, Unchanged};

/// Sends an INSERT to the pool's database shard. Its guards must concern only its own entities, and
/// its task statements only this shard.
pub(crate) async fn send_one(
    pool: &Pool,
    shard: &DatabaseShard,
    tables: &Tables<'_>,
    (insert, tasks): (Statement, Vec<Statement>),
    guards: &[&Guards],
    statement_max: usize,
) -> Result<(), AppendError> {
    let claims = guards::for_claims(guards);
    let unchanged = guards::for_unchanged(guards.iter().flat_map(|guards| &guards.unchanged));
    if shard.is_alone() && claims.is_empty() && unchanged.is_empty() && tasks.is_empty() {
        let outcome = pool.append(tables, insert.as_bytes(), LockWait::Long).await;
        return outcome.map_err(|failure| append_error_by(failure, insert_error));
    }
    let mut steps = Vec::new();
    if !claims.is_empty() {
        steps.push(Statement::new(&shard.enter_first()));
        steps.extend(claims);
    }
    steps.extend([Statement::new(&shard.enter()), insert]);
    steps.extend(unchanged);
    steps.extend(tasks);
    send(pool, tables, &steps, statement_max).await
}

/// The statements between BEGIN and COMMIT for an atomic append to several partitions.
pub(crate) fn steps(
    appends: &[(Partition, Vec<Event>)],
    shards: &[DatabaseShard],
    count: ShardCount,
    effects: &Effects,
) -> Vec<Statement> {
    let guards = guards_of(appends);
    let known = appends.first().map_or(0, |(_, events)| fence_of(events));
    let unchanged: Vec<(_, &Unchanged)> = (guards.iter().flat_map(|guards| &guards.unchanged))
        .map(|unchanged| (count.shard_of(&unchanged.entity.entity_id), unchanged))
        .collect();
    let mut steps = vec![statement::set_time()];
    for shard in shards {
        let mut here = Vec::new();
        if shard.is_first() {
            here.extend(guards::for_claims(guards.as_slice()));
        }
        let own = appends.iter().filter(|(partition, _)| shard.holds(partition.shard));
        here.extend(inserts(own, statement::SET_TIME, FenceCheck::at(Some(shard), known), false));
        let own = unchanged.iter().filter(|(of, _)| shard.holds(*of));
        here.extend(guards::for_unchanged(own.map(|(_, unchanged)| *unchanged)));
        here.extend(tasks::statements(&[effects], |id| shard.holds(count.shard_of(id))));
        if !here.is_empty() {
            steps.push(Statement::new(&shard.enter()));
            steps.append(&mut here);
        }
    }
    steps
}

/// Runs the steps atomically, in one round trip, on a connection to any database shard.
pub(crate) async fn send(
    pool: &Pool,
    tables: &Tables<'_>,
    steps: &[Statement],
    statement_max: usize,
) -> Result<(), AppendError> {
    let mut text = Statement::new("BEGIN; ");
    for step in steps {
        text.append(step).sql("; ");
    }
    text.sql(&pool.shard().map(DatabaseShard::enter).unwrap_or_default()).sql("; COMMIT");
    if text.as_bytes().len() > statement_max {
        return Err(AppendError::TooLarge);
    }
    match pool.append_in_steps(tables, text.as_bytes()).await {
        Ok(()) => Ok(()),
        // At most BEGIN and all steps but the last have succeeded, so the COMMIT was not reached.
        // If it had been, the switch back to the pool's shard would have succeeded as well.
        Err((done, Failure::Sent(error @ mysql_async::Error::Server(_))))
            if done <= steps.len() =>
        {
            Err(transaction_error(&error))
        }
        Err((_, failure)) => Err(append_error_by(failure, commit_error)),
    }
}
