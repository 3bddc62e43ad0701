//! The engine's queue of promise jobs.

#![allow(unsafe_code, reason = "the safe function needs the lock that a running command holds")]

use rquickjs::{Ctx, qjs};

/// Runs pending jobs. The time limit for loading applies.
pub(super) fn run(ctx: &Ctx<'_>) {
    while ctx.execute_pending_job() {}
}

/// Whether a job is waiting, such as the callback of a resolved promise.
pub(super) fn are_pending(ctx: &Ctx<'_>) -> bool {
    // SAFETY: a `Ctx` proves that the context is alive and that its runtime is locked.
    unsafe { qjs::JS_IsJobPending(qjs::JS_GetRuntime(ctx.as_raw().as_ptr())) }
}
