//! A request body that can be dropped unread without breaking its connection.

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::Version;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use quokka_platform::task;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

/// How much of an unwanted HTTP/2 body is drained, and for how long, so that the client gets its
/// response rather than a reset.
const DRAIN_BYTES_MAX: usize = 64 * 1024 * 1024;
const DRAIN_TIME_MAX: Duration = Duration::from_secs(2);

/// A request body. If it is dropped before its end, HTTP/1 must close the connection after the
/// response, and HTTP/2 drains it for a while.
pub(crate) struct IncomingBody {
    body: Option<Incoming>,
    is_h2: bool,
    was_left: Arc<AtomicBool>,
}

impl IncomingBody {
    /// Wraps a body. `was_left` is set if the body is dropped before its end.
    pub(crate) fn new(body: Incoming, version: Version, was_left: Arc<AtomicBool>) -> IncomingBody {
        IncomingBody { body: Some(body), is_h2: version == Version::HTTP_2, was_left }
    }
}

impl Body for IncomingBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let polled = Pin::new(body).poll_frame(cx);
        if let Poll::Ready(None | Some(Err(_))) = polled {
            self.body = None;
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(|| SizeHint::with_exact(0), Incoming::size_hint)
    }
}

impl Drop for IncomingBody {
    fn drop(&mut self) {
        let Some(body) = self.body.take().filter(|body| !body.is_end_stream()) else { return };
        self.was_left.store(true, Ordering::Relaxed);
        if self.is_h2
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            task::spawn_on(&runtime, async {
                let _ = tokio::time::timeout(DRAIN_TIME_MAX, drain(body)).await;
            });
        }
    }
}

async fn drain(mut body: Incoming) {
    let mut left = DRAIN_BYTES_MAX;
    while let Some(Ok(frame)) = body.frame().await {
        left = left.saturating_sub(frame.data_ref().map_or(0, Bytes::len));
        if left == 0 {
            return;
        }
    }
}
