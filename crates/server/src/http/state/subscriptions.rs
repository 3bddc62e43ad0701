//! The state that subscribers to views share: one task per view and per distinct query, and their
//! limits on database load and memory.

use bytes::Bytes;
use parking_lot::Mutex;
use quokka_views::Reads;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;

/// Smaller answers are not counted: followers are counted already.
const COUNTED_MIN: usize = 64 * 1024;

/// The view subscriptions of a node.
pub struct Subscriptions {
    /// That a view may have changed, by its name.
    pub views: Tasks<()>,
    /// The newest answer to each question.
    pub questions: Tasks<Option<Answer>>,
    turns: Mutex<HashMap<(String, Reads), Turn>>,
    /// A permit for each byte of large answers.
    memory: Arc<Semaphore>,
    bytes_max: usize,
}

/// Lets questions through one at a time, in the order in which they came. Holds when one of them
/// was last given up after a long wait for the sink.
pub type Turn = Arc<tokio::sync::Mutex<Option<Instant>>>;

/// An answer as a server-sent event.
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
    /// Large answers take at most so many bytes together.
    pub fn new(bytes_max: usize) -> Subscriptions {
        Subscriptions {
            views: Tasks::default(),
            questions: Tasks::default(),
            turns: Mutex::default(),
            memory: Arc::new(Semaphore::new(bytes_max.min(Semaphore::MAX_PERMITS))),
            bytes_max,
        }
    }

    /// A sink is asked one small and one large question again at a time: so neither large ones nor
    /// a sink that hangs hold up the others.
    pub fn turn(&self, sink: &str, reads: Reads) -> Turn {
        self.turns.lock().entry((sink.to_owned(), reads)).or_default().clone()
    }

    /// Whether a new follower may begin with this event. Half of the memory is left for the next
    /// answers to those who are there.
    pub fn admits(&self, first: &Bytes) -> bool {
        first.len() < COUNTED_MIN || self.memory.available_permits() >= self.bytes_max / 2
    }

    /// The event for an answer of one line; none where there is no room for it.
    pub fn event(&self, answer: &str) -> Option<Bytes> {
        let text = ["data: ", answer, "\n\n"].concat();
        let counted = if text.len() < COUNTED_MIN { 0 } else { u32::try_from(text.len()).ok()? };
        let _memory = self.memory.clone().try_acquire_many_owned(counted).ok()?;
        Some(Bytes::from_owner(CountedEvent { text, _memory }))
    }
}

/// Tasks by their names, each of which tells values to all who hold it.
#[derive(Default)]
pub struct Tasks<V>(Arc<Mutex<HashMap<String, Weak<Task<V>>>>>);

/// One of them. Its channel closes once nobody holds it, and where it ends by itself.
pub struct Task<V> {
    pub values: watch::Receiver<V>,
    joined: Arc<Notify>,
}

impl<V: Default + Send + Sync + 'static> Tasks<V> {
    /// The task of a name; `run` becomes it where there is none, and is notified when others join.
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
        assert_eq!(running().await, 1, "the one that ends leaves the new one its name");
        drop(just_after);
        assert_eq!(running().await, 0);
    }

    #[test]
    fn large_answers_are_bounded_and_keep_no_small_one_out() {
        let (subscriptions, large) = (Subscriptions::new(2 * COUNTED_MIN), "x".repeat(COUNTED_MIN));
        let kept = subscriptions.event(&large).unwrap();
        assert_eq!(subscriptions.event(&large), None);
        assert_eq!(subscriptions.event("{}").unwrap(), "data: {}\n\n");
        assert!(!subscriptions.admits(&kept) && subscriptions.admits(&Bytes::new()));
        drop(kept);
        assert!(subscriptions.event(&large).is_some());
    }
}
