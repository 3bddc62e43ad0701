//! Atomic appends to several partitions.
//!
//! For one entity type, this is a single INSERT. Several tables, guards and tasks need a
//! transaction. If that were sent statement by statement, a frozen sender would hold its locks
//! indefinitely. So it is sent as one compound statement that begins the transaction and ends it.
//! MariaDB runs this directly. MySQL needs a stored procedure, which is created on first use. If
//! the statement is killed, the pool ends the transaction.

use super::{gap_guards, guards, tasks};
use crate::store::error::{
    AppendError, NO_GAP_LOCKS, mysql_call_error, mysql_is_denied, mysql_is_read_only,
    mysql_is_unknown_procedure, mysql_setup_text,
};
use crate::store::mysql::failures::{append_error, append_error_by, read_error};
use crate::store::mysql::pool::{Failure, LockWait, Pool, Tables};
use crate::store::mysql::statement::{self, FenceCheck, Rows, Statement};
use quokka_core::tasks::Effects;
use quokka_core::{CollectTree, EntityType, Event, Guards, Partition};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::sync::OnceCell;

const PROCEDURE: &str = include_str!("../../../../assets/schema/mysql/quokka_append_all.sql");

/// Finds a procedure that was created under an `sql_mode` that ends or alters string literals
/// differently. It would execute caller data as SQL.
const UNSAFE: &str = "SELECT ROUTINE_NAME FROM INFORMATION_SCHEMA.ROUTINES WHERE ROUTINE_SCHEMA = DATABASE() AND ROUTINE_NAME = 'quokka_append_all' \
    AND (SQL_MODE LIKE '%NO_BACKSLASH_ESCAPES%' OR SQL_MODE LIKE '%EMPTY_STRING_IS_NULL%' OR SQL_MODE NOT LIKE '%STRICT_%') \
    AND COALESCE(ROUTINE_DEFINITION, '') NOT LIKE '%SET sql_mode%'";
const DENIED: &str = "timers, calls, unique values, conditions and \
    bundles of several entity types need the privileges CREATE ROUTINE and EXECUTE";
const DROP: &str = "DROP PROCEDURE IF EXISTS quokka_append_all";

/// What is known about the server's support for transactions in one round trip.
#[derive(Default)]
pub(crate) struct Support {
    /// Set once the procedure is known to be safe.
    is_checked: OnceCell<()>,
    /// Set once a session has lost its isolation level, as it may behind a proxy.
    lacks_gap_locks: AtomicBool,
}

/// How to send an append.
#[derive(Clone, Copy)]
pub(crate) struct Sending {
    /// The size limit of a statement, in bytes.
    pub(crate) statement_max: usize,
    /// Whether the server should report the commit time.
    pub(crate) is_timed: bool,
}

/// A success has the commit time, if the server has reported it.
pub(crate) type Outcome = Result<Option<i64>, AppendError>;

/// Writes the appends atomically. Uses a short lock wait, so that another client's lock on one
/// partition does not block the other partitions through the rows already written.
pub(crate) async fn append_all(
    pool: &Pool,
    support: &Support,
    appends: &[(Partition, Vec<Event>)],
    effects: &Effects,
    sending: Sending,
) -> Outcome {
    let tables = tables_of(appends);
    let is_of_one = tables.len() <= 1;
    // All events of a transaction share one time. Otherwise each INSERT would have its own.
    let time = if is_of_one { statement::NOW } else { statement::SET_TIME };
    let fence = FenceCheck::InLog(appends.first().map_or(0, |(_, events)| fence_of(events)));
    let mut statements: Vec<Statement> =
        (!is_of_one).then(statement::set_time).into_iter().collect();
    statements.extend(inserts(appends.iter(), time, fence, sending.is_timed));
    let tasks = tasks::statements(&[effects], |_| true);
    // At REPEATABLE READ, the statements for tasks and unique values would lock gaps too.
    let only_reads = guards_of(appends).filter(|it| it.claims.is_empty() && tasks.is_empty());
    if let Some(Guards { unchanged, .. }) = only_reads
        && let Some(server) = pool.server()
        && !support.lacks_gap_locks.load(Relaxed)
    {
        let count = statements.len();
        statements.push(gap_guards::check_isolation(server.is_mariadb()));
        statements.extend(gap_guards::statements(unchanged));
        match send(pool, support, &tables, &statements, sending, LockWait::WithGaps).await {
            Err(AppendError::Refused(reason)) if reason == NO_GAP_LOCKS => {}
            outcome => return outcome,
        }
        if !support.lacks_gap_locks.swap(true, Relaxed) {
            tracing::warn!("{NO_GAP_LOCKS}; using slower guards for entities that are only read");
        }
        statements.truncate(count);
    }
    statements.extend(guards::statements(guards_of(appends).as_slice()));
    statements.extend(tasks);
    send(pool, support, &tables, &statements, sending, LockWait::Short).await
}

/// The tables to which these appends go.
pub(crate) fn tables_of(appends: &[(Partition, Vec<Event>)]) -> Tables<'_> {
    appends.iter().map(|(partition, _)| &partition.entity_type).collect_tree()
}

/// Builds one INSERT per entity type. The first one checks the fence, and may report the time.
pub(crate) fn inserts<'a>(
    appends: impl Iterator<Item = &'a (Partition, Vec<Event>)>,
    time: &str,
    fence: FenceCheck,
    is_timed: bool,
) -> Vec<Statement> {
    let mut tables: BTreeMap<&EntityType, Vec<Rows>> = BTreeMap::new();
    for (partition, events) in appends {
        tables.entry(&partition.entity_type).or_default().push(Rows::new(partition, events, time));
    }
    let inserts = tables.into_iter().enumerate().map(|(number, (entity_type, rows))| {
        let rows: Vec<&Rows> = rows.iter().collect();
        match is_timed && number == 0 {
            true => statement::insert_timed(entity_type, &rows, time, fence),
            false => statement::insert(entity_type, &rows, time, (number == 0).then_some(fence)),
        }
    });
    inserts.collect()
}

/// The guards of the whole append, which its first event carries.
pub(crate) fn guards_of(appends: &[(Partition, Vec<Event>)]) -> Option<&Guards> {
    appends.first().and_then(|(_, events)| Guards::of(events)).map(|guards| &**guards)
}

/// The fence that the writer of these events knows.
pub(crate) fn fence_of(events: &[Event]) -> u64 {
    events.first().map_or(0, |first| first.needs.archive)
}

/// Runs the statements atomically, in one round trip. If they are timed, one of the first two must
/// be a [`statement::insert_timed`].
pub(crate) async fn send(
    pool: &Pool,
    support: &Support,
    tables: &Tables<'_>,
    statements: &[Statement],
    Sending { statement_max, is_timed }: Sending,
    lock_wait: LockWait,
) -> Outcome {
    let takes_blocks = pool.server().is_some_and(|server| server.is_mariadb());
    let mut all = Vec::from_iter(statements);
    let select = (is_timed && all.len() > 1).then(statement::select_reported);
    if let Some(select) = &select {
        all.insert(2, select);
    }
    let together = match all[..] {
        [] => return Ok(None),
        [insert] => Cow::Borrowed(insert),
        _ if takes_blocks => Cow::Owned(statement::transaction(&all)),
        _ => Cow::Owned(
            statement::call_append_all(&all)
                .ok_or_else(|| AppendError::Refused("a statement is not valid UTF-8".into()))?,
        ),
    };
    if together.as_bytes().len() > statement_max {
        return Err(AppendError::TooLarge);
    }
    let send = || async {
        let insert_id = pool.insert(tables, together.as_bytes(), lock_wait).await?;
        Ok(statement::reported_time(insert_id).filter(|_| is_timed))
    };
    if all.len() == 1 {
        return send().await.map_err(append_error);
    }
    if takes_blocks {
        return send().await.map_err(call_error);
    }
    support.is_checked.get_or_try_init(|| replace_unsafe(pool)).await?;
    match send().await {
        Err(Failure::Sent(error)) if mysql_is_unknown_procedure(&error) => {
            set_up(pool, PROCEDURE, DENIED).await?;
            send().await.map_err(call_error)
        }
        outcome => outcome.map_err(call_error),
    }
}

async fn replace_unsafe(pool: &Pool) -> Result<(), AppendError> {
    let found = pool
        .query(UNSAFE.as_bytes())
        .await
        .map_err(|failure| AppendError::Unavailable(read_error(failure).to_string()))?;
    if found.is_empty() {
        return Ok(());
    }
    tracing::warn!(
        "the procedure quokka_append_all was created with an unsafe sql_mode; recreating it"
    );
    let denied = "the procedure quokka_append_all was created with an unsafe sql_mode; \
        drop it to enable bundles of several entity types";
    set_up(pool, DROP, denied).await?;
    set_up(pool, PROCEDURE, DENIED).await
}

/// Runs a setup statement that appends need. `denied` is the message for a missing privilege.
async fn set_up(pool: &Pool, statement: &str, denied: &str) -> Result<(), AppendError> {
    let outcome = pool.query(statement.as_bytes()).await;
    outcome.map(drop).map_err(|failure| match failure {
        // The events were not sent again, so their outcome is known.
        Failure::NotSent(reason) => AppendError::Unavailable(reason.to_string()),
        // The server does not name the privilege.
        Failure::Sent(error) if mysql_is_denied(&error) => {
            AppendError::Unavailable(format!("{denied}: {}", mysql_setup_text(&error)))
        }
        Failure::Sent(error) if mysql_is_read_only(&error) => {
            AppendError::Unavailable(mysql_setup_text(&error))
        }
        Failure::Sent(error) => AppendError::Refused(mysql_setup_text(&error)),
        Failure::TimedOut => AppendError::Unavailable("the statement timed out".into()),
    })
}

fn call_error(failure: Failure) -> AppendError {
    append_error_by(failure, mysql_call_error)
}
