//! Requests to the other nodes about their code, and what they last reported.

use crate::http::CODE_PATH;
use crate::http::releases::{CodeResponse, CodeRequest, ServedCode};
use futures_util::future::join_all;
use hyper::StatusCode;
use parking_lot::Mutex;
use quokka_core::{Member, NodeId};
use quokka_engine::cluster::Cluster;
use quokka_engine::cluster::peer::PeerError;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long a node may take to report its code.
pub const REPORT_WITHIN: Duration = Duration::from_secs(2);
/// How long reports are reused, and how long a status request waits for new ones.
const REUSED_FOR: Duration = Duration::from_millis(500);
const WAIT_MAX: Duration = Duration::from_millis(250);

/// The result of a request to a node.
pub enum Reply {
    Done,
    Refused(String),
    /// It runs a version without releases.
    TooOld,
    /// It did not respond in time.
    Unreachable,
}

/// Clones share the reports.
#[derive(Clone)]
pub struct Peers {
    cluster: Cluster,
    reports: Arc<Mutex<Reports>>,
}

#[derive(Default)]
struct Reports {
    by_node: BTreeMap<NodeId, ServedCode>,
    requested_at: Option<Instant>,
}

impl Peers {
    pub fn new(cluster: Cluster) -> Peers {
        Peers { cluster, reports: Arc::default() }
    }

    /// Sends a request to a node, and remembers the code that it reports.
    pub async fn request(&self, node: &Member, request: CodeRequest, limit: Duration) -> Reply {
        let response = timeout(limit, self.cluster.request(node, CODE_PATH, &request)).await;
        let by_node = &mut self.reports.lock().by_node;
        by_node.remove(&node.id);
        match response {
            Ok(Ok(CodeResponse { code, refusal })) => {
                by_node.insert(node.id.clone(), code);
                refusal.map_or(Reply::Done, Reply::Refused)
            }
            Ok(Err(PeerError::Refused { status: StatusCode::NOT_FOUND, .. })) => Reply::TooOld,
            Ok(Err(_)) | Err(_) => Reply::Unreachable,
        }
    }

    /// Sends a request to several nodes concurrently.
    pub async fn request_all(
        &self,
        nodes: Vec<Member>,
        request: CodeRequest,
        limit: Duration,
    ) -> Vec<(Member, Reply)> {
        let replies = join_all(nodes.iter().map(|node| self.request(node, request, limit))).await;
        nodes.into_iter().zip(replies).collect()
    }

    /// Discards the reports, because the other nodes are probably switching too.
    pub fn forget(&self) {
        *self.reports.lock() = Reports::default();
    }

    /// The code of the other nodes. The report of a slow node may be seconds old.
    pub async fn reports(&self) -> BTreeMap<NodeId, ServedCode> {
        let (others, now) = (self.cluster.others(), Instant::now());
        let is_due = {
            let requested_at = &mut self.reports.lock().requested_at;
            requested_at.take_if(|at| now > *at + REUSED_FOR);
            *requested_at.get_or_insert(now) == now
        };
        if is_due {
            let (peers, others) = (self.clone(), others.clone());
            let response =
                async move { peers.request_all(others, CodeRequest::Report, REPORT_WITHIN).await };
            let _ = timeout(WAIT_MAX, tokio::spawn(response)).await;
        }
        let by_node = &mut self.reports.lock().by_node;
        by_node.retain(|id, _| others.iter().any(|node| node.id == *id));
        by_node.clone()
    }
}
