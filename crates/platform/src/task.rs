//! Spawns tasks with their types erased.
//!
//! Tokio's functions compile its task machinery again for each type of future or closure, which is
//! several hundred functions. These cost an allocation or two instead, and report a panic as
//! Tokio does. `clippy.toml` rejects Tokio's own.

#![allow(clippy::disallowed_methods, reason = "this module wraps them")]

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinHandle};
use tokio_util::task::TaskTracker;

/// A future whose code is compiled in the crate that creates it, and not in each that awaits it.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

type Erased = Box<dyn Any + Send>;

/// Like `tokio::spawn`, for a task without a result.
pub fn spawn(future: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    spawn_boxed(Box::pin(future))
}

/// Like [`Handle::spawn`], for code that may run outside a runtime.
pub fn spawn_on(runtime: &Handle, future: impl Future<Output = ()> + Send + 'static) {
    spawn_boxed_on(runtime, Box::pin(future));
}

/// Like [`TaskTracker::spawn`].
pub fn spawn_tracked(
    tracker: &TaskTracker,
    future: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    spawn(tracker.track_future(Box::pin(future) as BoxFuture<'static, ()>))
}

/// Like `tokio::spawn`, for a task with a result.
pub fn run<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> Task<T> {
    // An async block would hold the future twice, so it gets only the pointer.
    let future: BoxFuture<'static, T> = Box::pin(future);
    Task::new(run_boxed(Box::pin(async { Box::new(future.await) as Erased })))
}

/// Like `tokio::task::spawn_blocking`.
pub fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Task<T> {
    Task::new(run_blocking_boxed(Box::new(|| Box::new(work()))))
}

fn spawn_boxed(future: BoxFuture<'static, ()>) -> JoinHandle<()> {
    tokio::spawn(future)
}

fn spawn_boxed_on(runtime: &Handle, future: BoxFuture<'static, ()>) {
    runtime.spawn(future);
}

fn run_boxed(future: BoxFuture<'static, Erased>) -> JoinHandle<Erased> {
    tokio::spawn(future)
}

fn run_blocking_boxed(work: Box<dyn FnOnce() -> Erased + Send>) -> JoinHandle<Erased> {
    tokio::task::spawn_blocking(work)
}

/// The result of a task. Like a [`JoinHandle`], it lets the task continue when it is dropped.
pub struct Task<T> {
    handle: ErasedTask,
    result: PhantomData<fn() -> T>,
}

struct ErasedTask {
    task: JoinHandle<Erased>,
    aborts_on_drop: bool,
}

impl<T> Task<T> {
    fn new(task: JoinHandle<Erased>) -> Task<T> {
        Task { handle: ErasedTask { task, aborts_on_drop: false }, result: PhantomData }
    }

    /// Makes the task end when this is dropped.
    #[must_use]
    pub fn abort_on_drop(mut self) -> Task<T> {
        self.handle.aborts_on_drop = true;
        self
    }

    /// Ends the task at its next `await`.
    pub fn abort(&self) {
        self.handle.task.abort();
    }

    /// Whether the task has ended.
    pub fn is_finished(&self) -> bool {
        self.handle.task.is_finished()
    }
}

impl<T: 'static> Future for Task<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match ready!(Pin::new(&mut self.handle.task).poll(context))?.downcast() {
            Ok(result) => Poll::Ready(Ok(*result)),
            Err(_) => unreachable!("a task returns the type that it was spawned with"),
        }
    }
}

impl Drop for ErasedTask {
    fn drop(&mut self) {
        if self.aborts_on_drop {
            self.task.abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn results_and_panics_reach_the_caller() {
        assert_eq!(run(async { "text".to_owned() }).await.unwrap(), "text");
        assert_eq!(run_blocking(|| [1_u8, 2]).await.unwrap(), [1, 2]);
        // A result that is itself erased keeps its own type.
        assert!(run(async { Box::new(7_u8) as Erased }).await.unwrap().is::<u8>());
        assert!(run::<()>(async { panic!("planted") }).await.unwrap_err().is_panic());
        assert!(run_blocking::<()>(|| panic!("planted")).await.unwrap_err().is_panic());
    }

    #[tokio::test]
    async fn a_dropped_task_continues_unless_it_aborts_on_drop() {
        let (sender, sent) = oneshot::channel();
        drop(run(async { sender.send(1) }));
        assert_eq!(sent.await, Ok(1));

        let (sender, sent) = oneshot::channel();
        drop(run(async { sender.send(pending::<u8>().await) }).abort_on_drop());
        assert!(sent.await.is_err());
    }

    #[tokio::test]
    async fn a_tracker_counts_a_task_until_it_has_ended() {
        let (tracker, (finish, finished)) = (TaskTracker::new(), oneshot::channel());
        let task = spawn_tracked(&tracker, async { finished.await.unwrap() });
        assert_eq!(tracker.len(), 1);
        finish.send(()).unwrap();
        task.await.unwrap();
        assert!(tracker.is_empty());
    }
}
