//! Detects that an HTTP/1 client has disconnected while its request is being handled.

use hyper::http::request::Parts;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio_util::sync::CancellationToken;

/// Whether the client of an HTTP/1 connection is still there. Held as an extension of its requests.
///
/// While a request is answered nothing is read from its connection, so nothing would notice that
/// the client is gone; the connection looks out for that while a [`Watch`] asks it to. With HTTP/2
/// the requests of a client that is gone are dropped, and there is nothing to watch.
#[derive(Clone, Default)]
pub struct Client(Arc<Presence>);

#[derive(Default)]
struct Presence {
    watches: AtomicUsize,
    left: CancellationToken,
}

impl Client {
    /// The client of a request; one that never leaves where nothing is known.
    pub fn of(parts: &Parts) -> Client {
        parts.extensions.get::<Client>().cloned().unwrap_or_default()
    }

    /// Has the connection look out for the client's leaving. To be called while the request's
    /// future runs: the connection looks after each turn of it.
    pub fn watch(self) -> Watch {
        self.0.watches.fetch_add(1, Ordering::Relaxed);
        Watch(self)
    }

    /// Whether a request waits for the client's leaving.
    pub fn is_watched(&self) -> bool {
        self.0.watches.load(Ordering::Relaxed) > 0
    }

    /// The client has closed its end.
    pub fn leaves(&self) {
        self.0.left.cancel();
    }
}

/// Looks out for the client's leaving until it is dropped.
pub struct Watch(Client);

impl Watch {
    /// Waits until the client has closed its end.
    pub async fn left(&self) {
        self.0.0.left.cancelled().await;
    }

    /// Whether it has.
    pub fn has_left(&self) -> bool {
        self.0.0.left.is_cancelled()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.0.0.watches.fetch_sub(1, Ordering::Relaxed);
    }
}
