//! What commits tell those who fire tasks: that one is due soon, and that clients are there.

use super::command::handler_time;
use parking_lot::Mutex;
use quokka_core::tasks::{Effects, Firing};
use quokka_core::{Event, EventOutcome, Partition};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Tasks that are due in more milliseconds than these are found by the look of each second.
const SOON: i64 = 1500;

/// Wakes those who wait for tasks. It is a hint: whoever misses it is late.
#[derive(Default)]
pub struct Alarms {
    by_address: Mutex<HashMap<String, Arc<Notify>>>,
    /// Rings for addresses that nobody listens for.
    pub other: Notify,
    news: AtomicU64,
    /// When a command was committed last that no task has fired.
    last_client: Mutex<Option<Instant>>,
}

impl Alarms {
    /// For the one who looks after an address.
    pub fn of(&self, address: &str) -> Arc<Notify> {
        self.by_address.lock().entry(address.to_owned()).or_default().clone()
    }

    /// Changes whenever this node has set a task, or moved one.
    pub fn news(&self) -> u64 {
        self.news.load(Ordering::Acquire)
    }

    /// A task of this address may be due.
    pub fn ring(&self, address: &str) {
        self.news.fetch_add(1, Ordering::Release);
        self.by_address.lock().get(address).map_or(&self.other, Arc::as_ref).notify_one();
    }

    /// Any may be.
    pub fn ring_all(&self) {
        self.news.fetch_add(1, Ordering::Release);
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
        if events.iter().any(|event| !event.command_id.origin().is_task()) {
            *self.last_client.lock() = Some(Instant::now());
        }
        self.expect_tasks(partition, events);
    }

    /// After an append of these events that has, or may have, committed.
    pub(super) fn expect_tasks(&self, partition: &Partition, events: &[Event]) {
        if events.iter().all(|event| event.tasks.is_none()) {
            return;
        }
        self.news.fetch_add(1, Ordering::Release);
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
