//! What workers have to do with tasks: they drop a fired command whose task is gone, and tell
//! whoever fires of tasks that are due soon.

use super::batch::{Batch, Verdict};
use super::command::{CommandError, handler_time};
use super::run::Run;
use super::shared::PartitionContext;
use crate::core::tasks::{Effects, Firing, first_overtaken};
use crate::core::{Event, EventOutcome, Failure, Partition};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Tasks that are due in more milliseconds than these are found by the look of each second.
const SOON: i64 = 1500;

/// What a fired command is told whose task is gone. It has no precondition, so this says nothing
/// else.
pub const TASK_IS_GONE: Failure = Failure::VersionMismatch { version: 0 };

/// Wakes those who wait for tasks. It is a hint: whoever misses it is late.
#[derive(Default)]
pub struct Alarms {
    by_address: Mutex<HashMap<String, Arc<Notify>>>,
    /// Rings for addresses that nobody listens for.
    pub other: Notify,
    /// When a command was committed last that no task has fired.
    last_client: Mutex<Option<Instant>>,
}

impl Alarms {
    /// For the one who looks after an address.
    pub fn of(&self, address: &str) -> Arc<Notify> {
        self.by_address.lock().entry(address.to_owned()).or_default().clone()
    }

    /// A task of this address may be due.
    pub fn ring(&self, address: &str) {
        self.by_address.lock().get(address).map_or(&self.other, Arc::as_ref).notify_one();
    }

    /// Any may be.
    pub fn ring_all(&self) {
        self.by_address.lock().values().for_each(|alarm| alarm.notify_one());
        self.other.notify_one();
    }

    /// Whether commands that no task has fired were committed within the last second.
    pub fn has_clients(&self) -> bool {
        self.last_client.lock().is_some_and(|last| last.elapsed() < Duration::from_secs(1))
    }

    /// After the commit of these events.
    pub(super) fn hear(&self, partition: &Partition, events: &[Event]) {
        if tracing::enabled!(target: "quokka::fired", tracing::Level::DEBUG) {
            events.iter().for_each(|event| log_fired(partition, event));
        }
        if events.iter().any(|event| Firing::of(&event.command_id).is_none()) {
            *self.last_client.lock() = Some(Instant::now());
        }
        if events.iter().all(|event| event.tasks.is_none()) {
            return;
        }
        let now = handler_time();
        for new in Effects::of(partition, events).changes.values().flatten() {
            if new.first.planned(now) < now + SOON {
                self.ring(&new.address);
            }
        }
    }
}

/// What `quokka dev` shows of a command that a task has fired.
fn log_fired(Partition { entity_type, .. }: &Partition, event: &Event) {
    let Some(Firing { task, .. }) = Firing::of(&event.command_id) else { return };
    let outcome = match event.outcome {
        EventOutcome::Accepted => "accepted".to_owned(),
        EventOutcome::Rejected => {
            let rejection: serde_json::Value = event.response.parse().unwrap_or_default();
            format!("rejected with {}", rejection["code"].as_str().unwrap_or_default())
        }
    };
    let Event { entity_id, command, .. } = event;
    tracing::debug!(target: "quokka::fired", "the task {task} ran {entity_type}/{entity_id} {command}: {outcome}");
}

impl Batch {
    /// Drops those of these commands, whose tasks are gone, that are not recorded.
    pub(super) fn drop_fired(&mut self, indices: &[usize]) {
        for index in indices {
            if !self.is_decided(*index) {
                self.decide(*index, Verdict::Failed(CommandError::Failed(TASK_IS_GONE)));
            }
        }
    }

    /// Where a command comes behind one of the same batch that has ended its task, it is left for
    /// the next batch, with all behind it; whether there is one. By then it is known whether the
    /// task is gone indeed.
    pub fn put_off_overtaken(
        &mut self,
        partition: &Partition,
        indices: &[usize],
        events: &[Event],
    ) -> bool {
        first_overtaken(partition, events).map(|at| self.put_off_from(indices[at])).is_some()
    }
}

impl PartitionContext {
    /// After a conflict: the fired commands of a run whose tasks are gone. They may have taken them
    /// themselves.
    pub async fn without_tasks(
        &self,
        batch: &Batch,
        run: &Run,
    ) -> Result<Vec<usize>, CommandError> {
        let firing = |index: &usize| Firing::of(&batch.leaders[*index].command.command_id);
        let (indices, firings): (Vec<usize>, Vec<Firing>) =
            run.indices.iter().filter_map(|index| Some((*index, firing(index)?))).unzip();
        if firings.is_empty() {
            return Ok(Vec::new());
        }
        let are_pending = self.read(|| self.shared.store.are_pending(&firings)).await?;
        Ok(indices.into_iter().zip(are_pending).filter(|(_, is)| !is).map(|(at, _)| at).collect())
    }
}
