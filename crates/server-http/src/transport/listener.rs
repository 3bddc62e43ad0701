//! Accepts the connections of one listener, and shuts them down gracefully.
//!
//! A connection beyond `connections_max` gets 503 and is closed; with TLS it is just closed. If
//! accepting fails, the listener pauses instead of spinning. Both log lines are throttled.
//!
//! On shutdown, connections in the kernel's backlog are still served and every response has
//! `Connection: close`. Shortly afterwards, idle connections are closed and incomplete request
//! bodies are abandoned. Connections that only have responses to reads left are dropped soon,
//! whether or not the client reads them. The rest are dropped when the grace period ends.

use super::connection::{Connections, LINGER, respond_and_close};
use super::incoming_body::IncomingBody;
use crate::options::Options;
use crate::protocol::{Body, problem};
use futures_util::FutureExt;
use hyper::{Request, Response};
use quokka_platform::metrics;
use quokka_platform::task;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::field::Empty;

/// How many connections over the limit can be sent a 503 concurrently. Further ones are closed
/// without a response.
pub(super) const REFUSED_MAX: usize = 64;
/// The pause after `accept` fails.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves connections until `stop` is cancelled, then drains them for at most the grace period.
pub(crate) async fn serve<S, F>(
    listener: TcpListener,
    options: &Options,
    service: S,
    stop: CancellationToken,
) where
    S: Fn(Request<IncomingBody>) -> F + Send + Sync + 'static,
    F: Future<Output = Response<Body>> + Send + 'static,
{
    let server = Server {
        connections: Arc::new(Connections::new(options, service, stop.clone())),
        cut: CancellationToken::new(),
        tasks: TaskTracker::new(),
        open: Arc::default(),
        refused: Arc::new(Semaphore::new(REFUSED_MAX)),
    };
    tokio::select! {
        biased;
        () = stop.cancelled() => {}
        () = server.accept_all(&listener) => {}
    }
    // Connections in the backlog may already have sent a request, and closing the listener would
    // reset them.
    while let Some(Ok((stream, _))) = listener.accept().now_or_never() {
        server.take(stream);
    }
    drop(listener);
    server.finish(options.grace).await;
}

struct Server<S> {
    connections: Arc<Connections<S>>,
    /// Cancelled at the end of the grace period.
    cut: CancellationToken,
    tasks: TaskTracker,
    open: Arc<AtomicUsize>,
    refused: Arc<Semaphore>,
}

/// Counts a connection as open until it is dropped.
struct Open(Arc<AtomicUsize>);

impl Open {
    fn new(open: &Arc<AtomicUsize>) -> Open {
        open.fetch_add(1, Ordering::Relaxed);
        metrics::connections().increment(1.0);
        Open(open.clone())
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
        metrics::connections().decrement(1.0);
    }
}

impl<S, F> Server<S>
where
    S: Fn(Request<IncomingBody>) -> F + Send + Sync + 'static,
    F: Future<Output = Response<Body>> + Send + 'static,
{
    /// Accepts connections until the future is dropped.
    async fn accept_all(&self, listener: &TcpListener) {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => self.take(stream),
                Err(error) if has_given_up(&error) => {}
                Err(error) => {
                    let open = self.open.load(Ordering::Relaxed);
                    tracing::error!(%error, open, throttled = Empty, "cannot accept connections");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Serves a connection, or turns it away if the limit is reached.
    fn take(&self, stream: TcpStream) {
        if self.open.load(Ordering::Relaxed) >= self.connections.options.connections_max {
            return self.refuse(stream);
        }
        // Responses are written whole, so Nagle's algorithm would only delay them.
        let _ = stream.set_nodelay(true);
        let open = Open::new(&self.open);
        let (connections, cut) = (self.connections.clone(), self.cut.clone());
        task::spawn_tracked(&self.tasks, async move {
            let _open = open;
            cut.run_until_cancelled(connections.serve(stream)).await;
        });
    }

    fn refuse(&self, stream: TcpStream) {
        let connections_max = self.connections.options.connections_max;
        tracing::warn!(connections_max, throttled = Empty, "too many connections, refusing more");
        // A response would cost a handshake, and clients retry when they get none.
        if self.connections.options.tls.is_some() {
            return;
        }
        if let Ok(permit) = self.refused.clone().try_acquire_owned() {
            let cut = self.cut.clone();
            task::spawn_tracked(&self.tasks, async move {
                let _permit = permit;
                let response = problem::too_many_connections();
                let respond = timeout(LINGER, respond_and_close(stream, &response));
                let _ = cut.run_until_cancelled(respond).await;
            });
        }
    }

    /// Waits until all connections have closed, and drops the rest after the grace period.
    async fn finish(self, grace: Duration) {
        self.tasks.close();
        if timeout(grace, self.tasks.wait()).await.is_err() {
            tracing::warn!(
                connections = self.open.load(Ordering::Relaxed),
                "grace period expired; dropping connections"
            );
            self.cut.cancel();
            self.tasks.wait().await;
        }
    }
}

/// Whether the peer aborted before it was accepted, which is not a server error.
fn has_given_up(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset | ErrorKind::Interrupted
    )
}
