//! How a group of transactions differs from one of bundles: in what is checked before it runs
//! (`prepare`), and in that it finds its entities (`loaded`) while it runs in `rounds`.
//!
//! A command with `uses` bypasses the queue of its partition, and runs in a group that holds only
//! transactions. Its events are appended as for bundles. Each entity that a committing transaction
//! saw and did not write is guarded, even if that call was rolled back. The root's command id makes
//! retries idempotent, and those of the callees are derived from it.

pub(super) mod loaded;
pub(super) mod prepare;
pub(super) mod rounds;
#[cfg(test)]
mod tests;
