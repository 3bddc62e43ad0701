//! Accounts for large responses until clients have read them, so that clients that request a lot
//! and read nothing cannot exhaust memory.
//!
//! If the total over all connections exceeds `limits.unread_max`, reads are rejected. Within one
//! connection, a read that may have a large response waits until the client has consumed the
//! earlier ones ([`Outgoing::page_turn`]). A client that keeps reading does not notice this.

use crate::protocol::{Body, HANDLED_BY, Problem, REQUEST_ID, RequestId};
use crate::routes;
use bytes::Bytes;
use hyper::http::request::Parts;
use hyper::{Method, Response};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Smaller responses are not counted: they fit in a socket buffer, and connections are limited.
const COUNTED_MIN: usize = 64 * 1024;
/// No more pages are built for a connection that has this many unread bytes.
const CONNECTION_MAX: usize = 16 * 1024 * 1024;

/// The kind of request that a response belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResponseKind {
    /// A read, which can safely fail and be retried.
    Read,
    /// A command, which may have been committed, so its response is always sent.
    Command,
}

impl ResponseKind {
    /// Classifies a request by its route.
    pub(crate) fn of(method: &Method, path: &str) -> ResponseKind {
        if routes::is_read(method, path) { ResponseKind::Read } else { ResponseKind::Command }
    }
}

/// The unread bytes of all connections.
pub(crate) struct Unread {
    bytes: AtomicUsize,
    max: usize,
}

impl Unread {
    /// Reads fail if their response would raise the total above `max`.
    pub(crate) fn new(max: usize) -> Arc<Unread> {
        Arc::new(Unread { bytes: AtomicUsize::new(0), max })
    }
}

/// The large responses of one connection. Clones share the state.
#[derive(Clone)]
pub(crate) struct Outgoing(Arc<OfConnection>);

struct OfConnection {
    all: Arc<Unread>,
    bytes: AtomicUsize,
    is_freed: Notify,
    /// One permit. Pages are built one at a time, so that each sees the bytes already queued.
    pages: Arc<Semaphore>,
    /// How long a page waits for its turn.
    turn_timeout: Duration,
    /// Called whenever the client has consumed part of a response.
    on_taken: Box<dyn Fn() + Send + Sync>,
}

/// The permit to build a page. It travels with the response until that is counted.
#[derive(Debug, Clone)]
pub(crate) struct PageTurn {
    _permit: Option<Arc<OwnedSemaphorePermit>>,
}

impl PageTurn {
    /// Holds the turn until the response is counted.
    pub(crate) fn with(self, mut response: Response<Body>) -> Response<Body> {
        response.extensions_mut().insert(self);
        response
    }
}

/// The unsent remainder of a response.
struct Left {
    bytes: usize,
    outgoing: Outgoing,
}

/// A part of a response, counted until it has been sent.
struct Part {
    content: Bytes,
    outgoing: Outgoing,
}

impl AsRef<[u8]> for Part {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        self.outgoing.free(self.content.len());
        (self.outgoing.0.on_taken)();
    }
}

impl Drop for Left {
    fn drop(&mut self) {
        self.outgoing.free(self.bytes);
    }
}

impl Outgoing {
    /// Creates the accounting of a new connection. Pages wait at most `turn_timeout` for their
    /// turn. `on_taken` is called whenever the client has consumed part of a response.
    pub(crate) fn new(
        all: Arc<Unread>,
        turn_timeout: Duration,
        on_taken: impl Fn() + Send + Sync + 'static,
    ) -> Outgoing {
        let (bytes, is_freed) = Default::default();
        Outgoing(Arc::new(OfConnection {
            all,
            bytes,
            is_freed,
            pages: Arc::new(Semaphore::new(1)),
            turn_timeout,
            on_taken: Box::new(on_taken),
        }))
    }

    fn free(&self, bytes: usize) {
        self.0.all.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.0.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.0.is_freed.notify_waiters();
    }

    /// Counts a response until it is sent, or replaces it with 503 if the limit is exceeded.
    pub(crate) fn count(&self, mut response: Response<Body>, to: ResponseKind) -> Response<Body> {
        // Hold the turn until this page is counted, or the next page would not see its size.
        let _turn = response.extensions_mut().remove::<PageTurn>();
        let Some(bytes) = response.body().len().filter(|length| *length >= COUNTED_MIN) else {
            return response;
        };
        let before = self.0.all.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.0.bytes.fetch_add(bytes, Ordering::Relaxed);
        let mut left = Left { bytes, outgoing: self.clone() };
        if to == ResponseKind::Read && before + bytes > self.0.all.max {
            return refusal(&response);
        }
        let part = move |content: Bytes| {
            left.bytes -= content.len();
            Bytes::from_owner(Part { content, outgoing: left.outgoing.clone() })
        };
        response.map(|body| body.in_parts(COUNTED_MIN, part))
    }

    /// Waits until a page may be built for the request's connection. No other page is built until
    /// the turn is dropped. Attach it to the response with [`PageTurn::with`].
    pub(crate) async fn page_turn(
        parts: &Parts,
        stop: &CancellationToken,
    ) -> Result<PageTurn, Problem> {
        let Some(Outgoing(own)) = parts.extensions.get::<Outgoing>() else {
            return Ok(PageTurn { _permit: None });
        };
        let wait = async {
            let permit = own.pages.clone().acquire_owned().await;
            loop {
                let is_freed = own.is_freed.notified();
                if own.bytes.load(Ordering::Relaxed) < CONNECTION_MAX {
                    return permit.ok();
                }
                is_freed.await;
            }
        };
        tokio::select! {
            biased;
            permit = wait => Ok(PageTurn { _permit: permit.map(Arc::new) }),
            () = stop.cancelled() => Err(Problem::shutting_down()),
            () = sleep(own.turn_timeout) => {
                let detail = "earlier responses on this connection have not been read; read them \
                              first, or use another connection";
                Err(Problem::overloaded(detail))
            }
        }
    }
}

fn refusal(refused: &Response<Body>) -> Response<Body> {
    let problem = Problem::overloaded(
        "too many large responses are waiting to be read (limits.unread_max); retry later, or \
         request less data",
    );
    let mut response = problem.respond(&RequestId::of(refused.headers()));
    for name in [HANDLED_BY, REQUEST_ID] {
        if let Some(value) = refused.headers().get(&name) {
            response.headers_mut().insert(name, value.clone());
        }
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::Code;
    use crate::protocol::body;
    use http_body_util::BodyExt;

    fn response_of(length: usize) -> Response<Body> {
        body::response(vec![b'1'; length])
    }

    #[tokio::test]
    async fn responses_count_until_their_last_byte_is_sent() {
        let all = Unread::new(5 * COUNTED_MIN);
        let taken = Arc::new(AtomicUsize::new(0));
        let outgoing = Outgoing::new(all.clone(), Duration::ZERO, {
            let taken = taken.clone();
            move || {
                taken.fetch_add(1, Ordering::Relaxed);
            }
        });
        let waiting = || all.bytes.load(Ordering::Relaxed);
        drop(outgoing.count(response_of(COUNTED_MIN - 1), ResponseKind::Read));
        let small = outgoing.count(response_of(COUNTED_MIN - 1), ResponseKind::Read);
        assert_eq!((small.status().as_u16(), waiting()), (200, 0));
        let first = outgoing.count(response_of(3 * COUNTED_MIN), ResponseKind::Read);
        assert_eq!(waiting(), 3 * COUNTED_MIN);
        let refused = outgoing.count(response_of(3 * COUNTED_MIN), ResponseKind::Read);
        assert_eq!((refused.status().as_u16(), waiting()), (503, 3 * COUNTED_MIN));
        assert!(refused.headers().contains_key("retry-after"));
        let command = outgoing.count(response_of(3 * COUNTED_MIN), ResponseKind::Command);
        assert_eq!((command.status().as_u16(), waiting()), (200, 6 * COUNTED_MIN));
        drop(command);
        assert_eq!((waiting(), taken.load(Ordering::Relaxed)), (3 * COUNTED_MIN, 0));
        let mut body = first.into_body();
        assert_eq!(hyper::body::Body::size_hint(&body).exact(), Some(3 * COUNTED_MIN as u64));
        let part = body.frame().await.unwrap().unwrap().into_data().unwrap();
        assert_eq!((part.len(), waiting()), (COUNTED_MIN, 3 * COUNTED_MIN));
        drop(part);
        assert_eq!((waiting(), taken.load(Ordering::Relaxed)), (2 * COUNTED_MIN, 1));
        assert_eq!(body.collect().await.unwrap().to_bytes().len(), 2 * COUNTED_MIN);
        assert_eq!((waiting(), outgoing.0.bytes.load(Ordering::Relaxed)), (0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_page_waits_until_the_client_has_read_earlier_responses() {
        let outgoing = Outgoing::new(Unread::new(usize::MAX), Duration::from_secs(20), || {});
        let (mut parts, ()) = hyper::Request::new(()).into_parts();
        parts.extensions.insert(outgoing.clone());
        let stop = CancellationToken::new();
        let turn = Outgoing::page_turn(&parts, &stop).await.unwrap();
        let made = turn.clone().with(response_of(COUNTED_MIN));
        drop(turn);
        // The size of that page has not been counted yet.
        assert!(
            tokio::time::timeout(Duration::from_secs(10), Outgoing::page_turn(&parts, &stop))
                .await
                .is_err()
        );
        drop(outgoing.count(made, ResponseKind::Read));
        let turn = Outgoing::page_turn(&parts, &stop).await.unwrap();
        let large = outgoing.count(response_of(CONNECTION_MAX), ResponseKind::Read);
        drop(turn);
        let mut next = std::pin::pin!(Outgoing::page_turn(&parts, &stop));
        assert!(tokio::time::timeout(Duration::from_secs(10), next.as_mut()).await.is_err());
        drop(large);
        drop(next.await.unwrap());
        let _large = outgoing.count(response_of(CONNECTION_MAX), ResponseKind::Read);
        assert_eq!(
            Outgoing::page_turn(&parts, &stop).await.map_err(|problem| problem.code()).unwrap_err(),
            Code::Overloaded
        );
        stop.cancel();
        assert_eq!(
            Outgoing::page_turn(&parts, &stop).await.map_err(|problem| problem.code()).unwrap_err(),
            Code::ShuttingDown
        );
    }
}
