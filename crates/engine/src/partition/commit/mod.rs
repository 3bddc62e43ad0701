//! What batches and groups of bundles share, from their outcomes to their responses.
//!
//! Under the `turns` of their partitions, they build and check the `events`, `append` them until
//! the outcome is known, and then cache and publish what was `written`. Results without an event go
//! through `confirm_unrecorded` instead.

pub(super) mod append;
pub(super) mod confirm_unrecorded;
pub(super) mod events;
pub(super) mod turns;
pub(super) mod written;
