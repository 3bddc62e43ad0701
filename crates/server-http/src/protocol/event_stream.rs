//! Responses in the format of server-sent events. A slow client blocks only its own task.

use super::body::{Body, Chunk, streamed, uncached};
use bytes::Bytes;
use hyper::Response;
use quokka_platform::task;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// The interval between heartbeats on an idle stream.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(10);
/// The maximum size of a chunk.
pub(crate) const CHUNK_BYTES: usize = 64 * 1024;
/// The maximum number of chunks queued for the client.
const CHUNKS: usize = 2;

/// The stream to one client. Dropping it without [`EventStream::end`] truncates the response.
pub(crate) struct EventStream {
    chunks: mpsc::Sender<Chunk>,
    stop: CancellationToken,
    send_timeout: Duration,
}

/// The client disconnected or timed out.
#[derive(Debug)]
pub(crate) struct Gone;

impl EventStream {
    /// A response that `send_all` produces. A blocked send fails after `send_timeout`, or as soon
    /// as `stop` is cancelled.
    pub(crate) fn respond<F: Future<Output = ()> + Send + 'static>(
        stop: CancellationToken,
        send_timeout: Duration,
        send_all: impl FnOnce(EventStream) -> F,
    ) -> Response<Body> {
        let (chunks, sent) = mpsc::channel(CHUNKS);
        let task = task::spawn(send_all(EventStream { chunks, stop, send_timeout }));
        uncached(streamed("text/event-stream", sent, task))
    }

    pub(crate) async fn send(&self, events: impl Into<Bytes>) -> Result<(), Gone> {
        let mut rest = events.into();
        // Send a large event in slices that share its memory, so that only one such event is
        // queued.
        while !rest.is_empty() {
            let chunk = Chunk::Data(rest.split_to(rest.len().min(CHUNK_BYTES)));
            tokio::select! {
                biased;
                sent = self.chunks.send(chunk) => sent.map_err(|_| Gone)?,
                () = self.stop.cancelled() => return Err(Gone),
                () = sleep(self.send_timeout) => return Err(Gone),
            }
        }
        Ok(())
    }

    pub(crate) async fn end(self) {
        let _ = self.chunks.send(Chunk::End).await;
    }
}
