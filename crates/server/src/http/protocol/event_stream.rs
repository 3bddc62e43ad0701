//! Responses in the format of server-sent events. A slow client blocks only its own task.

use super::body::{Body, Chunk, streamed, uncached};
use bytes::Bytes;
use hyper::Response;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// How often a stream without events says that it is there.
pub const HEARTBEAT: Duration = Duration::from_secs(10);
/// The most bytes of one chunk.
pub const CHUNK_BYTES: usize = 64 * 1024;
/// The most chunks that wait for the client to read them.
const CHUNKS: usize = 2;

/// The way to one client. Dropped without [`EventStream::end`], it cuts the answer off.
pub struct EventStream {
    chunks: mpsc::Sender<Chunk>,
    stop: CancellationToken,
    patience: Duration,
}

/// The client reads no more, or takes too long.
#[derive(Debug)]
pub struct Gone;

impl EventStream {
    /// An answer that `send_all` makes. It waits for its client for `patience`, and not once the
    /// node is to `stop`.
    pub fn respond<F: Future<Output = ()> + Send + 'static>(
        stop: CancellationToken,
        patience: Duration,
        send_all: impl FnOnce(EventStream) -> F,
    ) -> Response<Body> {
        let (chunks, sent) = mpsc::channel(CHUNKS);
        let task = tokio::spawn(send_all(EventStream { chunks, stop, patience }));
        uncached(streamed("text/event-stream", sent, task))
    }

    pub async fn send(&self, events: impl Into<Bytes>) -> Result<(), Gone> {
        let mut rest = events.into();
        // A large event goes in parts that share its memory, so that no more of them wait than one.
        while !rest.is_empty() {
            let chunk = Chunk::Data(rest.split_to(rest.len().min(CHUNK_BYTES)));
            tokio::select! {
                biased;
                sent = self.chunks.send(chunk) => sent.map_err(|_| Gone)?,
                () = self.stop.cancelled() => return Err(Gone),
                () = sleep(self.patience) => return Err(Gone),
            }
        }
        Ok(())
    }

    pub async fn end(self) {
        let _ = self.chunks.send(Chunk::End).await;
    }
}
