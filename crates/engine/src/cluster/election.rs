//! Elections: which node leads.
//!
//! The leader hands out shard maps. Nothing that a client is promised depends on there being a
//! leader, or only one: an election affects speed, not correctness. Soon after a leader has gone
//! there should be another one, and a leader whose lease was taken by another node should notice.

mod database;
#[cfg(feature = "etcd")]
pub mod etcd;

pub use database::DatabaseElection;

use async_trait::async_trait;
use quokka_core::{Member, Term};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// What a node knows of the leadership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leadership {
    /// No leader is known: none was elected yet, or the service that holds the lease cannot be
    /// reached.
    Unknown,
    /// This node leads.
    Mine(Term),
    /// Another node leads.
    Other(Member),
}

/// Whether a node may become the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Candidacy {
    /// It may become the leader.
    Stands,
    /// It only watches who leads: a leader has refused it lately, so the others might not reach it.
    Watches,
}

/// A way to elect a leader.
#[async_trait]
pub trait Election: Send + Sync + 'static {
    /// Takes part until `stop` is cancelled, and reports who leads.
    ///
    /// Never ends by itself, whatever becomes of the service behind it: it tries again, more slowly
    /// the longer it fails, and logs only when something changes. What it reported last must be
    /// confirmed within about twice the duration of the lease: a node that cannot renew or confirm
    /// its leadership reports [`Leadership::Unknown`]. Once `stop` is cancelled it releases the
    /// lease, where it holds it, so that the next leader need not wait, and returns; callers wait a
    /// moment and then drop it. A node does not become leader while `candidacy` says that it only
    /// watches; one that leads already goes on.
    async fn take_part(
        &self,
        reported: watch::Sender<Leadership>,
        candidacy: watch::Receiver<Candidacy>,
        stop: CancellationToken,
    );
}
