//! What a worker does while its batch commits.

use crate::partition::simulation::{Counter, account, command, node_with, run_to_string};
use crate::partition::{Command, CommandError, Partitions, Pending, WhenFull};
use async_trait::async_trait;
use quokka_core::event::fingerprint;
use quokka_core::{Failure, Precondition, Replay, Work};
use quokka_handler::native::{Context, Entity, Rejection};
use quokka_handler::{Description, HandlerSet, Handlers, HandlersUnavailable, Ran, RandomKey};
use quokka_storage::store::EventStore;
use quokka_testing::memory::{MemoryStore, NO_FAULTS};
use serde_json::Value;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const COMMIT: Duration = Duration::from_millis(500);
const BATCH_BYTES_MAX: usize = 4000;

/// A node with slow commits, and the number of times that its handler has run.
fn node() -> (Partitions, Arc<AtomicUsize>) {
    let store = MemoryStore::simulated(1, 1, NO_FAULTS);
    *store.append_takes.lock() = COMMIT;
    let runs = Arc::new(AtomicUsize::new(0));
    let counted = runs.clone();
    let count = move |_: Value, _: &mut Value, _: &Context<'_>| {
        Ok::<_, Rejection>(counted.fetch_add(1, Ordering::Relaxed))
    };
    let code = Entity::new("account").creates_if_missing("count", count);
    let code =
        HandlerSet::from([(account(), code.build(RandomKey::of(store.identity())).unwrap())]);
    (node_with(&store, code, |options| options.batch_bytes_max = BATCH_BYTES_MAX), runs)
}

async fn submit(node: &Partitions, id: usize, padding: usize) -> Pending {
    let command = command("a", &id.to_string(), &format!("count {:?}", "x".repeat(padding)));
    node.submit(&account(), command, WhenFull::Refuse).await.unwrap()
}

/// Handlers whose calls wait for those of other partitions.
struct Busy(Arc<dyn Handlers>);

#[async_trait]
impl Handlers for Busy {
    fn description(&self) -> &Description {
        self.0.description()
    }

    async fn run(&self, work: Work) -> Result<Ran, HandlersUnavailable> {
        sleep(COMMIT).await;
        self.0.run(work).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_has_run_does_not_wait_for_busy_handlers_again() {
    let store = MemoryStore::simulated(1, 1, NO_FAULTS);
    *store.append_takes.lock() = COMMIT / 2;
    let busy = Arc::new(Busy(Counter::set()[&account()].clone()));
    let node = node_with(&store, HandlerSet::from([(account(), busy as _)]), |options| {
        options.timeout = COMMIT * 20;
    });
    let add = async |id| {
        node.submit(&account(), command("a", id, "add 1"), WhenFull::Refuse).await.unwrap()
    };
    let _committing = add("1").await;
    sleep(COMMIT + COMMIT / 4).await;
    let began = Instant::now();
    let running_ahead = add("2").await;
    sleep(COMMIT / 2).await;
    let _later = [add("3").await, add("4").await];
    running_ahead.answer().await.unwrap();
    assert!(began.elapsed() < COMMIT * 2, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn commands_run_ahead_once_enough_have_arrived() {
    let (node, runs) = node();
    let mut sent = Vec::new();
    // A quarter of the committing batch is enough.
    for (arrivals, expected) in [(8, 8), (1, 8), (1, 10), (2, 12)] {
        for _ in 0..arrivals {
            sent.push(submit(&node, sent.len(), 0).await);
        }
        sleep(COMMIT / 8).await;
        assert_eq!(runs.load(Ordering::Relaxed), expected);
    }
    for pending in sent {
        pending.answer().await.unwrap();
    }
    assert_eq!(runs.load(Ordering::Relaxed), 12);
}

#[tokio::test(start_paused = true)]
async fn rollback_safe_a_command_never_runs_ahead_on_a_state_before_the_commit_in_flight() {
    let (node, _) = node();
    submit(&node, 1, 0).await.answer().await.unwrap();
    let in_flight = submit(&node, 2, 0).await;
    sleep(COMMIT / 8).await;
    let published = node.log().published();
    assert!(published.begin_anew(published.beginning(), || ()));
    let precondition = Some(Precondition::Version(2));
    let next = Command { precondition, ..command("a", "3", "count null") };
    let next = node.submit(&account(), next, WhenFull::Refuse).await.unwrap();
    assert_eq!(in_flight.answer().await.unwrap().0.version, 2);
    assert_eq!(next.answer().await.unwrap().0.version, 3);
}

#[tokio::test(start_paused = true)]
async fn a_precondition_distinguishes_events_of_one_version_and_lets_a_retry_replay() {
    let (node, _) = node();
    let first = submit(&node, 1, 0).await.answer().await.unwrap().0;
    let own = fingerprint(first.handled_at, &first.command_id);
    let send = async |command_id: &str, fingerprint: u64| {
        let precondition = Some(Precondition::Event { version: 1, fingerprint });
        let next = Command { precondition, ..command("a", command_id, "count null") };
        let pending = node.submit(&account(), next, WhenFull::Refuse).await.unwrap();
        match pending.answer().await {
            Ok((response, replay)) => Ok((response.version, replay)),
            Err(CommandError::Failed(Failure::VersionMismatch { version })) => Err(version),
            Err(error) => panic!("{error}"),
        }
    };
    assert_eq!(send("other", own ^ 1).await, Err(1));
    assert_eq!(send("same", own).await, Ok((2, Replay::First)));
    assert_eq!(send("late", own).await, Err(2));
    node.forget(|_| true);
    assert_eq!(send("same", own).await, Ok((2, Replay::Again)));
}

/// Handlers whose second chunk panics.
struct PanicsOnce(Arc<dyn Handlers>, AtomicUsize);

#[async_trait]
impl Handlers for PanicsOnce {
    fn description(&self) -> &Description {
        self.0.description()
    }

    async fn run(&self, work: Work) -> Result<Ran, HandlersUnavailable> {
        assert_ne!(self.1.fetch_add(1, Ordering::Relaxed), 1, "an intended panic");
        self.0.run(work).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_panic_while_running_ahead_fails_neither_batch() {
    let store = MemoryStore::simulated(1, 1, NO_FAULTS);
    *store.append_takes.lock() = COMMIT;
    let code = Arc::new(PanicsOnce(Counter::set()[&account()].clone(), AtomicUsize::new(0)));
    let node = node_with(&store, HandlerSet::from([(account(), code.clone() as _)]), |_| {});
    let (first, second) = tokio::join!(run_to_string(&node, "a", "1", "add 1"), async {
        sleep(COMMIT / 8).await;
        run_to_string(&node, "a", "2", "add 2").await
    });
    assert_eq!([first, second], ["v1 1 First", "v2 3 First"]);
    assert_eq!(code.1.load(Ordering::Relaxed), 3);
}

/// Retries count towards the size of the next batch without joining it. A worker that kept trying
/// to gather would never yield, so only another thread can time it out.
#[test]
fn retries_that_fill_the_next_batch_do_not_stall_the_worker() {
    let (done, is_done) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        retry_during_a_commit();
        done.send(())
    });
    is_done.recv_timeout(Duration::from_secs(120)).unwrap();
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn retry_during_a_commit() {
    let (node, runs) = node();
    let mut sent = vec![submit(&node, 0, BATCH_BYTES_MAX / 4).await];
    sleep(COMMIT / 8).await;
    for _ in 0..8 {
        sent.push(submit(&node, 0, BATCH_BYTES_MAX / 4).await);
    }
    for pending in sent {
        assert_eq!(pending.answer().await.unwrap().0.version, 1);
    }
    assert_eq!(runs.load(Ordering::Relaxed), 1);
}
