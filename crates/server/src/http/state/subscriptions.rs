//! The state that subscribers to views share: one task for each distinct query, and their
//! limits on database load and memory.

use bytes::Bytes;
use parking_lot::Mutex;
use quokka_views::Reads;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;

/// Smaller results are not counted, because the number of subscribers is already limited.
const COUNTED_MIN: usize = 64 * 1024;

/// The view subscriptions of a node.
pub struct Subscriptions {
    /// The latest result of each query.
    pub questions: Tasks<Option<Answer>>,
    turns: Mutex<HashMap<(String, Reads), Turn>>,
    /// One permit per byte of large results.
    memory: Arc<Semaphore>,
    bytes_max: usize,
}

/// Lets queries run one at a time, in order of arrival. It holds the time at which a query last
/// failed after a long wait for the sink.
pub type Turn = Arc<tokio::sync::Mutex<Option<Instant>>>;

/// A query result as a server-sent event.
#[derive(Clone)]
pub struct Answer {
    pub asked_at: Instant,
    pub event: Bytes,
}

struct CountedEvent {
    text: String,
    _memory: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for CountedEvent {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

impl Subscriptions {
    /// Limits the total size of large results to `bytes_max`.
    pub fn new(bytes_max: usize) -> Subscriptions {
        Subscriptions {
            questions: Tasks::default(),
            turns: Mutex::default(),
            memory: Arc::new(Semaphore::new(bytes_max.min(Semaphore::MAX_PERMITS))),
            bytes_max,
        }
    }

    /// Each sink reruns one small and one large query at a time, so neither large queries nor a
    /// hung sink block the others.
    pub fn turn(&self, sink: &str, reads: Reads) -> Turn {
        self.turns.lock().entry((sink.to_owned(), reads)).or_default().clone()
    }

    /// Whether a new subscriber may start with this event. Half of the memory is reserved for
    /// updates to existing subscribers.
    pub fn admits(&self, first: &Bytes) -> bool {
        first.len() < COUNTED_MIN || self.memory.available_permits() >= self.bytes_max / 2
    }

    /// Wraps a single-line result in an event. Returns `None` if it exceeds the memory limit.
    pub fn event(&self, answer: &str) -> Option<Bytes> {
        let text = ["data: ", answer, "\n\n"].concat();
        let counted = if text.len() < COUNTED_MIN { 0 } else { u32::try_from(text.len()).ok()? };
        let _memory = self.memory.clone().try_acquire_many_owned(counted).ok()?;
        Some(Bytes::from_owner(CountedEvent { text, _memory }))
    }
}

/// Named tasks, each of which broadcasts values to its holders.
#[derive(Default)]
pub struct Tasks<V>(Arc<Mutex<HashMap<String, Weak<Task<V>>>>>);

/// A handle to a task. Its channel closes when the last handle is dropped or the task ends.
pub struct Task<V> {
    pub values: watch::Receiver<V>,
    joined: Arc<Notify>,
}

impl<V: Default + Send + Sync + 'static> Tasks<V> {
    /// Joins the task with this name, or starts it with `run`. The task is notified of later joins.
    pub fn join<F: Future<Output = ()> + Send + 'static>(
        &self,
        name: String,
        run: impl FnOnce(watch::Sender<V>, Arc<Notify>) -> F,
    ) -> Arc<Task<V>> {
        let mut tasks = self.0.lock();
        let known = tasks.get(&name).and_then(Weak::upgrade);
        if let Some(task) = known.filter(|task| task.values.has_changed().is_ok()) {
            task.joined.notify_one();
            return task;
        }
        let (sender, values) = watch::channel(V::default());
        let task = Arc::new(Task { values, joined: Arc::default() });
        let (entry, all) = (Arc::downgrade(&task), self.0.clone());
        tasks.insert(name.clone(), entry.clone());
        let running = run(sender, task.joined.clone());
        tokio::spawn(async move {
            running.await;
            let mut tasks = all.lock();
            if tasks.get(&name).is_some_and(|newest| newest.ptr_eq(&entry)) {
                tasks.remove(&name);
            }
        });
        task
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_task_serves_all_and_ends_with_the_last() {
        let tasks = Tasks::<()>::default();
        let join =
            |name: &str| tasks.join(name.into(), |values, _| async move { values.closed().await });
        let running = async || {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            tasks.0.lock().len()
        };
        let (first, second, other) = (join("a"), join("a"), join("b"));
        assert!(Arc::ptr_eq(&first, &second) && !Arc::ptr_eq(&first, &other));
        drop((first, other));
        assert_eq!(running().await, 1);
        drop(second);
        let just_after = join("a");
        assert_eq!(running().await, 1, "the ending task does not remove its successor");
        drop(just_after);
        assert_eq!(running().await, 0);
    }

    #[test]
    fn large_results_are_bounded_and_do_not_block_small_ones() {
        let (subscriptions, large) = (Subscriptions::new(2 * COUNTED_MIN), "x".repeat(COUNTED_MIN));
        let kept = subscriptions.event(&large).unwrap();
        assert_eq!(subscriptions.event(&large), None);
        assert_eq!(subscriptions.event("{}").unwrap(), "data: {}\n\n");
        assert!(!subscriptions.admits(&kept) && subscriptions.admits(&Bytes::new()));
        drop(kept);
        assert!(subscriptions.event(&large).is_some());
    }
}
