//! Fires timers, and retries the `then` commands of calls that already have a response.

use super::fire::target;
use super::poller::Work;
use super::runner::Tasks;
use super::span::TaskSpan;
use async_trait::async_trait;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quokka_core::EntityKey;
use quokka_core::tasks::{Cause, OutsideCall, Timer, Wanted};
use quokka_platform::pacing::{Background, Throttle};
use quokka_storage::store::StoreError;
use quokka_storage::store::tasks::Row;
use std::collections::HashMap;

/// The maximum number of tasks that one poll reads.
const READ_MAX: usize = 1000;

/// When a timer is due, and its scheduled time. Timers run in this order.
type Time = (Option<i64>, i64);

pub(super) struct Timers(pub Tasks);

impl Timers {
    fn are_there_transactions(&self) -> bool {
        let handlers = self.0.partitions().handlers();
        handlers.values().any(|code| code.commands().keys().any(|name| code.uses(name).is_some()))
    }
}

#[async_trait]
impl Work for Timers {
    async fn concurrency(&self) -> Result<usize, StoreError> {
        Ok(self.0.0.options.running_max.min(self.0.partitions().spare_places()))
    }

    fn throttle(&self) -> Option<Throttle> {
        Some(self.0.partitions().log().throttle(Background::Timers))
    }

    fn read_at_once(&self, concurrency: usize) -> usize {
        (concurrency * 8).min(READ_MAX).max(concurrency)
    }

    /// A partition's queue keeps commands in order, but transactions do not pass through it. So a
    /// transaction waits for all earlier timers of its target, and all later ones wait for it.
    fn hold_back(&self, rows: &mut Vec<Row>) {
        quokka_storage::store::tasks::expiry::take_waiting(rows);
        let time = |row: &Row| (row.due_at, row.planned_at);
        if rows.first().map(time) == rows.last().map(time) || !self.are_there_transactions() {
            // No options need to be parsed.
            return;
        }
        // For each target, the time of its first timer, and of its first that is a transaction.
        let mut firsts: HashMap<EntityKey, (Time, Option<Time>)> = HashMap::new();
        rows.retain(|row| {
            let Ok(Wanted::Timer(Timer { run, on, .. })) = row.wanted() else { return true };
            let target = on.unwrap_or_else(|| row.task.entity.clone());
            let is_transaction = self.0.partitions().is_transaction(&target.entity_type, &run);
            let own = time(row);
            let (first, first_transaction) = firsts.entry(target).or_insert((own, None));
            if is_transaction {
                *first_transaction = first_transaction.or(Some(own));
                *first == own
            } else {
                first_transaction.is_none_or(|earlier| earlier == own)
            }
        });
    }

    /// The commands of one partition share a read, a run of the handlers and a commit. The sort is
    /// stable, so those of one entity keep their order.
    fn group(&self, rows: &mut [Row]) {
        let shards = self.0.store().shards();
        rows.sort_by_cached_key(|row| shards.shard_of(&target(row).entity_id));
    }

    async fn begin(&self, row: Row) -> BoxFuture<'static, Result<(), StoreError>> {
        let (tasks, own) = (self.0.clone(), &row.task.entity);
        let is_early = row.due_at.is_some_and(|due_at| due_at < row.planned_at);
        let cause = if is_early { Cause::Early } else { Cause::Due };
        let (sent, span) = match (row.wanted(), &row.answer) {
            (Ok(Wanted::Timer(Timer { times, run, request, on })), _) => {
                let firing = row.firing(cause).by(&times, row.first_at, row.now);
                let (span, target) = (TaskSpan::of_timer(&row, &run), on.as_ref().unwrap_or(own));
                let parent = span.traceparent();
                let sent = tasks.send(&firing, target, run, request, None, parent.as_deref()).await;
                (sent, Some(span))
            }
            (Ok(Wanted::Call(OutsideCall { then: Some(then), .. })), Some(result)) => {
                let span = TaskSpan::of_timer(&row, &then);
                let parent = span.traceparent();
                (tasks.send_result(&row, then, result.clone(), parent.as_deref()).await, Some(span))
            }
            (Ok(Wanted::Call(_)), _) => (Err("the call has no answer".to_owned().into()), None),
            (Err(reason), _) => (Err(reason.into()), None),
        };
        async move {
            let _span = span;
            tasks.settle(&row, sent, None).await
        }
        .boxed()
    }
}
