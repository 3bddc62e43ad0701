//! Single and bulk commands: each runs exactly once, also under faults.

mod batches;
mod bulk;
mod bulk_unread;
mod crash;
mod diagnostics;
mod disconnects;
mod exactly_once;
mod hanging;
mod lost_responses;
mod overload;
mod retired;
mod two_servers;
mod unknown_names;
