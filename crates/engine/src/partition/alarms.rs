//! Signals from commits to the task pollers: a task is due soon.

use super::command::handler_time;
use parking_lot::Mutex;
use quokka_core::tasks::{Effects, Firing};
use quokka_core::{Event, EventOutcome, Partition};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Notify;

/// Tasks due in more than this many milliseconds are left to the poll that runs every second.
const SOON: i64 = 1500;

/// Wakes task pollers. It is a hint: a missed wakeup only delays a task.
#[derive(Default)]
pub struct Alarms {
    by_address: Mutex<HashMap<String, Arc<Notify>>>,
    /// Notified for addresses that have no poller.
    pub(crate) other: Notify,
    changes: AtomicU64,
}

impl Alarms {
    /// Returns the notifier for the poller of an address.
    pub(crate) fn of(&self, address: &str) -> Arc<Notify> {
        self.by_address.lock().entry(address.to_owned()).or_default().clone()
    }

    /// A counter that changes whenever this node schedules or reschedules a task.
    pub(crate) fn news(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// Signals that a task of this address may be due.
    pub(crate) fn ring(&self, address: &str) {
        self.changes.fetch_add(1, Ordering::Release);
        self.by_address.lock().get(address).map_or(&self.other, Arc::as_ref).notify_one();
    }

    /// Signals that a task of any address may be due.
    pub(crate) fn ring_all(&self) {
        self.changes.fetch_add(1, Ordering::Release);
        self.by_address.lock().values().for_each(|alarm| alarm.notify_one());
        self.other.notify_one();
    }

    /// Called after these events have committed.
    pub(super) fn note_events(&self, partition: &Partition, events: &[Event]) {
        if tracing::enabled!(target: "quokka::fired", tracing::Level::DEBUG) {
            events.iter().for_each(|event| log_fired(partition, event));
        }
        self.expect_tasks(partition, events);
    }

    /// Called after an append of these events that committed or may have committed.
    pub(super) fn expect_tasks(&self, partition: &Partition, events: &[Event]) {
        if events.iter().all(|event| event.tasks.is_none()) {
            return;
        }
        self.changes.fetch_add(1, Ordering::Release);
        let now = handler_time();
        for new in Effects::of(partition, events).changes.values().flatten() {
            if new.first.planned(now) < now + SOON {
                self.ring(&new.address);
            }
        }
    }
}

/// Logs a command that a task fired, for `quokka dev`.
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
    tracing::debug!(
        target: "quokka::fired",
        "the task {task} ran {entity_type}/{entity_id} {command}: {outcome}"
    );
}
