//! Lifts the statement timeout for a SELECT whose time grows with its table, such as an aggregate.
//!
//! The caller limits it instead: the database stops the statement once its future is dropped. It
//! still fails after about the timeout if it waits for a lock or the server hangs. The timeout
//! stays on Vitess, which cannot stop a statement, and behind a proxy that has connection ids of
//! its own.

tokio::task_local! {
    static ALLOWED: ();
}

/// Runs `read` without a time limit for [`crate::store::SqlStore::select`] and for snapshots.
/// Spawned tasks do not inherit that.
pub fn allow<F: Future>(read: F) -> impl Future<Output = F::Output> {
    ALLOWED.scope((), read)
}

pub(crate) fn are_allowed() -> bool {
    ALLOWED.try_with(|()| ()).is_ok()
}
