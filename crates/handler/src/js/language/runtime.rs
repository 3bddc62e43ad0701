//! The parts of the engine's runtime that a running command needs: its promise jobs and its stack.

#![allow(unsafe_code, reason = "the safe functions are missing, or need a lock that is held")]

use rquickjs::{Ctx, qjs};

/// Runs pending jobs. The time limit for loading applies.
pub(super) fn run_jobs(ctx: &Ctx<'_>) {
    while ctx.execute_pending_job() {}
}

/// Whether a job is waiting, such as the callback of a resolved promise.
pub(super) fn has_jobs(ctx: &Ctx<'_>) -> bool {
    // SAFETY: a `Ctx` proves that the context is alive and that its runtime is locked.
    unsafe { qjs::JS_IsJobPending(qjs::JS_GetRuntime(ctx.as_raw().as_ptr())) }
}

/// Measures the stack limit from the caller's frame, so that a callee gets as much as a root.
pub(crate) fn reset_stack(ctx: &Ctx<'_>) {
    // SAFETY: as above.
    unsafe { qjs::JS_UpdateStackTop(qjs::JS_GetRuntime(ctx.as_raw().as_ptr())) }
}
