//! Single and bulk commands: each runs exactly once, also under faults.

mod diagnostics;
mod unknown_names;
mod retired;
mod two_servers;
mod lost_responses;
mod hanging;
mod disconnects;
mod crash;
mod bulk_unread;
mod bulk;
mod batches;
mod exactly_once;
