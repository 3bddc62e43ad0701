//! Detects that an HTTP/1 client has disconnected while its request is being handled.

use hyper::http::request::Parts;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio_util::sync::CancellationToken;

/// A request extension: whether the client of an HTTP/1 connection is still connected.
///
/// The connection does not read while it handles a request, so it would miss a disconnect. It
/// checks for one while a [`Watch`] exists. With HTTP/2, a disconnect drops the client's requests,
/// so no watch is needed.
#[derive(Clone, Default)]
pub(crate) struct Client(Arc<Presence>);

#[derive(Default)]
struct Presence {
    watches: AtomicUsize,
    left: CancellationToken,
}

impl Client {
    /// The client of a request. Without the extension, it never reports a disconnect.
    pub(crate) fn of(parts: &Parts) -> Client {
        parts.extensions.get::<Client>().cloned().unwrap_or_default()
    }

    /// Makes the connection check for a disconnect. Call it from the request's future, because the
    /// connection checks after each poll of that future.
    pub(crate) fn watch(self) -> Watch {
        self.0.watches.fetch_add(1, Ordering::Relaxed);
        Watch(self)
    }

    /// Whether a request is watching for a disconnect.
    pub(crate) fn is_watched(&self) -> bool {
        self.0.watches.load(Ordering::Relaxed) > 0
    }

    /// Records that the client has closed its end.
    pub(crate) fn leaves(&self) {
        self.0.left.cancel();
    }
}

/// Watches for a disconnect until it is dropped.
pub(crate) struct Watch(Client);

impl Watch {
    /// Waits until the client has closed its end.
    pub(crate) async fn left(&self) {
        self.0.0.left.cancelled().await;
    }

    /// Whether the client has closed its end.
    pub(crate) fn has_left(&self) -> bool {
        self.0.0.left.is_cancelled()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.0.0.watches.fetch_sub(1, Ordering::Relaxed);
    }
}
