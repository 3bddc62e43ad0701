//! The status of the cluster, and the endpoints that nodes call on each other.
//!
//! The latter accept only nodes of the same cluster. A node proves that it knows the database's
//! secret or, if `cluster.ca` is set, presents a certificate signed by it.

use super::releases::release_service;
use crate::context::Context;
use crate::protocol::{Chunk, Code, HttpResult, Problem, RequestBody, json, streamed};
use crate::state::App;
use crate::state::releases::StatusWithCode;
use bytes::Bytes;
use futures_util::future::join_all;
use http_body_util::BodyExt;
use hyper::header::CONTENT_TYPE;
use quokka_core::Member;
use quokka_engine::cluster;
use quokka_engine::cluster::link::MEDIA_TYPE;
use quokka_platform::task;
use quokka_views::ProgressRequest;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// The maximum size of a request from another node. A heartbeat can describe 4096 shards.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// How long a node may take to contribute to a report.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(6);
/// How many chunks are buffered between a link and its connection.
const CHUNKS: usize = 4;

/// `GET /v1/cluster`.
pub(crate) async fn status(context: Context<'_>) -> HttpResult {
    context.parameters([])?;
    let status = context.app.cluster.status();
    let mut code = BTreeMap::new();
    if let Some(service) = &context.app.releases {
        code = service.others().await;
        code.insert(status.node.clone(), service.served().0);
    }
    json::respond(&StatusWithCode { status, code })
}

fn check_peer(context: Context<'_>) -> Result<(), Problem> {
    if context.app.cluster.is_of_this_cluster(context.parts) {
        return Ok(());
    }
    Err(Problem::new(
        Code::Forbidden,
        "only nodes of this cluster may call this endpoint: they must use the same database and, \
         if cluster.ca is set, present a certificate signed by it",
    ))
}

/// Authenticates another node and parses its request.
pub(super) async fn read_node_request<T: DeserializeOwned>(
    context: Context<'_>,
    body: impl RequestBody,
) -> Result<T, Problem> {
    check_peer(context)?;
    let text = context.shared.read_body(body, REQUEST_BYTES_MAX).await?;
    serde_json::from_slice(&text)
        .map_err(|error| Problem::invalid_request(format!("invalid cluster request: {error}")))
}

/// Sends a request to all other nodes. A node has no response if it is down or slow.
pub(super) async fn ask_others<R: DeserializeOwned>(
    app: &App,
    path: &str,
    request: &(impl Serialize + Sync),
) -> Vec<(String, Option<R>)> {
    let ask = |node: Member| async move {
        let response = timeout(RESPONSE_TIMEOUT, app.cluster.ask(&node, path, request)).await;
        (node.id.to_string(), response.ok().flatten())
    };
    join_all(app.cluster.others().into_iter().map(ask)).await
}

/// `POST /v1/cluster/impact`: how another node's background work affects the clients of this one.
pub(crate) async fn report_impact(context: Context<'_>, body: impl RequestBody) -> HttpResult {
    let activity = read_node_request(context, body).await?;
    json::respond(&context.app.partitions.log().pacer().assess(&activity))
}

/// `POST /v1/cluster/heartbeat`: receives a heartbeat, or returns this process's identity.
pub(crate) async fn heartbeat(context: Context<'_>, body: impl RequestBody) -> HttpResult {
    let cluster = &context.app.cluster;
    match read_node_request(context, body).await? {
        // A refusal is returned as data, because the sender needs to know its kind.
        cluster::HeartbeatRequest::Heartbeat(beat) => json::respond(&cluster.hear(&beat).await),
        cluster::HeartbeatRequest::Identity => json::respond(&cluster.identity()),
    }
}

/// `POST /v1/cluster/view`: whether a view that this node updates has progressed as far as another
/// node needs.
pub(crate) async fn confirm_view(context: Context<'_>, body: impl RequestBody) -> HttpResult {
    let request: ProgressRequest = read_node_request(context, body).await?;
    json::respond(&context.app.views.confirm_progress(&request).await)
}

/// `POST /v1/cluster/changes`: the rows that this node has changed in a view, if it updates it.
pub(crate) async fn report_changes(context: Context<'_>, body: impl RequestBody) -> HttpResult {
    json::respond(&context.app.views.changes(&read_node_request(context, body).await?))
}

/// `POST /v1/cluster/gather`: where to send the transactions of a family.
pub(crate) async fn gather(context: Context<'_>, body: impl RequestBody) -> HttpResult {
    json::respond(&context.app.cluster.gather(read_node_request(context, body).await?))
}

/// `POST /v1/cluster/archive`: whether this node can see a file that another node wrote.
pub(crate) async fn confirm_archive(context: Context<'_>, body: impl RequestBody) -> HttpResult {
    let probe = read_node_request(context, body).await?;
    match &context.app.archiver {
        Some(archiver) => json::respond(&archiver.sees(probe).await),
        None => json::respond(&false),
    }
}

/// `POST /v1/cluster/code`: reports this node's code, or takes part in a deploy.
pub(crate) async fn report_code(context: Context<'_>, body: impl RequestBody) -> HttpResult {
    let (request, service) =
        (read_node_request(context, body).await?, release_service(context.shared)?);
    // Spawned, so that loading continues if the other node stops waiting.
    let response = task::run(async move { service.respond(request).await }).await;
    json::respond(&response.map_err(|error| Problem::internal(error.to_string()))?)
}

/// `POST /v1/cluster/link`: streams frames in the request and response bodies until either side
/// closes.
pub(crate) async fn link(context: Context<'_>, body: impl RequestBody) -> HttpResult {
    let Context { app, parts, .. } = context;
    check_peer(context)?;
    if parts.headers.get(CONTENT_TYPE).is_none_or(|given| given.as_bytes() != MEDIA_TYPE.as_bytes())
    {
        return Err(Problem::new(
            Code::UnsupportedMediaType,
            format!("this node requires {MEDIA_TYPE} for links: the nodes run different versions"),
        ));
    }
    if !app.cluster.takes_links() {
        return Err(Problem::unavailable(
            "this node cannot reach the database, or is shutting down",
        ));
    }
    let cluster = app.cluster.clone();
    let (chunks, sent) = mpsc::channel(CHUNKS);
    let task = task::spawn(async move {
        let (frames, taken) = mpsc::channel(CHUNKS);
        let (responses, given) = mpsc::channel(CHUNKS);
        let talk =
            async { tokio::join!(cluster.serve_link(taken, responses), write(given, chunks)) };
        let read = async {
            read(body, frames).await;
            // The other half ends once it sees that the channel is closed.
            std::future::pending::<()>().await;
        };
        tokio::select! {
            _ = talk => {}
            () = read => {}
        }
    });
    Ok(streamed(MEDIA_TYPE, sent, task))
}

async fn read(mut body: impl RequestBody, frames: mpsc::Sender<Bytes>) {
    while let Some(Ok(frame)) = body.frame().await {
        let Ok(chunk) = frame.into_data() else { continue };
        if frames.send(chunk).await.is_err() {
            return;
        }
    }
}

async fn write(mut given: mpsc::Receiver<Bytes>, chunks: mpsc::Sender<Chunk>) {
    while let Some(chunk) = given.recv().await {
        if chunks.send(Chunk::Data(chunk)).await.is_err() {
            return;
        }
    }
    let _ = chunks.send(Chunk::End).await;
}
