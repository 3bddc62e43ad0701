//! The feed: the events of entity types, or of one entity, read in order from any place, and
//! followed as they come.
//!
//! [`Feed`] is shared by all who read; a [`Follower`] is one of them and stands at a cut of the
//! log. It reads what comes next from what the node keeps of the log's end, or from the database
//! where it is further behind, and waits for more without polling ([`Tail`]).
//!
//! Invariants: no event is given out above the heads that the tail knows to be durable; along a
//! chain of cuts no event of a partition is left out or given twice; versions of an entity come in
//! order. Between partitions there is no order to keep: a page takes from all that have something
//! in turn, and shows what it took in the order of its times. A partition that cannot be written or
//! read does not delay the others.
//!
//! On failure a follower's call fails and its cut stays where it was.

mod contract;
mod entity;
mod follower;
mod types;

pub use contract::{
    Delivered, EntityFilter, FeedError, Freshness, Options, PAGE_BYTES, Page, PageBack, Rejected,
    Scope, Selection, Since, Tokens,
};
pub use follower::{Feed, Follower};

use contract::SCAN_MAX;
