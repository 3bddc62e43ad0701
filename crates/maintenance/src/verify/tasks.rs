//! Compares `quokka_tasks` with the log, and repairs it.
//!
//! The table is read after the log, so tasks that changed in between look wrong. A mismatch is a
//! fault only if it is seen again and no event has named the task in the meantime.

use super::check::{Context, Findings, RECHECK_PAUSE, RECHECKS_MAX};
use super::hold::{BATCH, while_held};
use super::ledger::{Expected, Ledger, Run, Verdict};
use quokka_core::tasks::{Cause, Effects, Firing, TaskKey, Wanted};
use quokka_storage::store::StoreError;
use quokka_storage::store::tasks::{self, Row};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use tokio::time::sleep;

/// The maximum number and size of events per read.
const EVENTS_MAX: usize = 2000;
const BYTES_MAX: usize = 4 << 20;

/// Returns the faulty tasks, in order.
pub(super) async fn check(
    context: &Context,
    ledger: &mut Ledger,
    findings: &mut Findings,
) -> Result<Vec<TaskKey>, StoreError> {
    let (mut suspects, undecidable) = scan(context, ledger).await?;
    let (shards, mut faults) = (context.store.shards(), BTreeMap::new());
    for _ in 0..RECHECKS_MAX {
        if suspects.is_empty() {
            break;
        }
        sleep(RECHECK_PAUSE).await;
        let mut changed = catch_up(context, ledger).await?;
        let (mut still_wrong, has_table) = (Vec::new(), tasks::exists(&*context.store).await?);
        for task in std::mem::take(&mut suspects) {
            let row = if has_table { read_row(context, &task).await? } else { None };
            if ledger.compare(&task, row.as_ref(), shards).fault().is_some() {
                still_wrong.push((task, row));
            }
        }
        changed.extend(catch_up(context, ledger).await?);
        for (task, row) in still_wrong {
            match ledger.compare(&task, row.as_ref(), shards).fault() {
                None => {}
                Some(_) if changed.contains(&task) => drop(suspects.insert(task)),
                Some(fault) => drop(faults.insert(task, fault)),
            }
        }
    }
    findings.faults.extend(faults.iter().map(|(task, fault)| format!("task {task}: {fault}")));
    let unsettled = |task| format!("task {task} was not checked: it kept changing");
    findings.notes.extend(suspects.iter().map(unsettled));
    if undecidable > 0 {
        findings.notes.push(format!(
            "tasks that may have ended without an event, such as calls without `then`, \
             were not checked: {undecidable}"
        ));
    }
    Ok(faults.into_keys().collect())
}

/// Returns the tasks that look wrong, and the number of those that cannot be checked.
async fn scan(context: &Context, ledger: &Ledger) -> Result<(BTreeSet<TaskKey>, u64), StoreError> {
    let store = &*context.store;
    let (mut suspects, mut undecidable) = (BTreeSet::new(), 0);
    let mut compare =
        |task: &TaskKey, row: Option<&Row>| match ledger.compare(task, row, store.shards()) {
            Verdict::Consistent => {}
            Verdict::Undecidable => undecidable += 1,
            _ => drop(suspects.insert(task.clone())),
        };
    let mut without_row: HashSet<&TaskKey> = ledger.tasks().collect();
    if tasks::exists(store).await? {
        for entity_type in store.tables().await? {
            let take = |row: Row| {
                without_row.remove(&row.task);
                compare(&row.task, Some(&row));
                Ok::<(), StoreError>(())
            };
            tasks::each(store, &entity_type, take).await?;
        }
    }
    without_row.into_iter().for_each(|task| compare(task, None));
    Ok((suspects, undecidable))
}

/// Adds the events that were committed since the ledger was read. Returns the tasks that they name.
async fn catch_up(context: &Context, ledger: &mut Ledger) -> Result<HashSet<TaskKey>, StoreError> {
    let (types, mut changed) = (context.readable_types().await?, HashSet::new());
    for (partition, head) in context.store.heads(&types).await?.partitions {
        let mut after = ledger.ends.get(&partition).copied().unwrap_or(0);
        while after < head {
            let rows = context.log.rows_seen(&partition, after, EVENTS_MAX, BYTES_MAX).await?;
            if rows.is_empty() {
                return Err(log_changed());
            }
            after += rows.len() as u64;
            changed.extend(rows.iter().flat_map(|row| ledger.add(&partition, &row.event)));
            ledger.ends.insert(partition.clone(), after);
        }
    }
    Ok(changed)
}

fn log_changed() -> StoreError {
    StoreError::Unavailable("the log has changed while it was read; run verify again".into())
}

async fn read_row(context: &Context, task: &TaskKey) -> Result<Option<Row>, StoreError> {
    let mut rows = tasks::of_entity(&*context.store, &task.entity, task.name.as_str(), 1).await?;
    Ok(rows.pop().filter(|row| row.task == *task))
}

/// Corrects those of these tasks that are still wrong. They must be in order.
pub(super) async fn repair(
    context: &Context,
    ledger: &mut Ledger,
    faulty: &[TaskKey],
) -> Result<(), StoreError> {
    let of_types = faulty.chunk_by(|one, next| one.entity.entity_type == next.entity.entity_type);
    for batch in of_types.flat_map(|of_type| of_type.chunks(BATCH)) {
        tasks::create(&*context.store).await?;
        // Keeps the hold short.
        catch_up(context, ledger).await?;
        let entity_type = &batch[0].entity.entity_type;
        while_held(&*context.store, entity_type, async |_| correct(context, ledger, batch).await)
            .await?;
    }
    Ok(())
}

/// The hold keeps these tasks from being set or cancelled. A timer on another type can still fire,
/// so `remove` and `move_on` matter: they change a row only if it is as it was read.
async fn correct(
    context: &Context,
    ledger: &mut Ledger,
    batch: &[TaskKey],
) -> Result<(), StoreError> {
    let (store, mut rows, mut restored) = (&*context.store, Vec::new(), Vec::new());
    for task in batch {
        rows.push(read_row(context, task).await?);
    }
    catch_up(context, ledger).await?;
    for (task, row) in batch.iter().zip(&rows) {
        match (ledger.compare(task, row.as_ref(), store.shards()), row) {
            (Verdict::Missing(expected) | Verdict::WrongVersion(_, expected), _) => {
                restored.push(restore(context, task, &expected).await?);
            }
            (Verdict::Stray(_), Some(row)) => drop(tasks::remove(store, row).await?),
            (Verdict::Behind(next), Some(row)) => drop(tasks::move_on(store, row, next).await?),
            _ => {}
        }
    }
    // One statement must not exceed the server's packet size.
    let heaviest = restored.iter().map(|row| row.options.len()).max().unwrap_or(0) + 1000;
    for rows in restored.chunks((store.write_bytes_max() / heaviest).max(1)) {
        tasks::put(store, rows).await?;
    }
    Ok(())
}

/// The row of a task, from the event that set it. That also gives a call its original webhook id.
async fn restore(
    context: &Context,
    task: &TaskKey,
    expected: &Expected,
) -> Result<Row, StoreError> {
    let partition = context.log.partition_of(&task.entity);
    let read = context.log.rows_seen(&partition, expected.event_id - 1, 1, BYTES_MAX).await?;
    let stored = read.first().ok_or_else(log_changed)?;
    let effects = Effects::of(&partition, std::slice::from_ref(&stored.event));
    let mut changes = effects.in_database(context.store.identity()).changes;
    let (new, now) =
        (changes.remove(task).flatten().ok_or_else(log_changed)?, stored.committed_at / 1000);
    let mut row = Row::new(task.clone(), new.clone(), now);
    if let Some(Run { version, planned, next: Some(next), origin }) = expected.last_run
        && (version == row.version || new.keeps(&row.options, next, now))
        && let Ok(Wanted::Timer(timer)) = row.wanted()
    {
        // The original first time differed slightly from the commit time, and later runs derive
        // their webhook ids from it. The last run reveals the difference.
        let rerun = Firing { planned, ..row.firing(Cause::Due) };
        let rerun = rerun.by(&timer.times, row.first_at, planned);
        row.first_at = row.first_at.wrapping_add(rerun.origin.wrapping_sub(origin).cast_signed());
        (row.planned_at, row.due_at) = (next, Some(next));
    }
    // Servers rarely poll for tasks that were due long ago.
    row.due_at = row.due_at.max(Some(quokka_platform::clock::now_micros() / 1000));
    Ok(row)
}
