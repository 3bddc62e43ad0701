//! The forwarding end of a link: connects to an owner, forwards requests and reconnects.
//!
//! One task keeps a [`Link`] open for as long as the owner is in the shard map. While it is open,
//! commands go to its session. While it is down, callers handle them locally without waiting for a
//! reconnect. Callers wait only for the first connection attempt.
//!
//! A session ends if the connection breaks, if the owner sends nothing for `silence_max` (it
//! responds to pings however busy its database is), or if the owner reports that it is shutting
//! down or cannot reach the database. The session then accepts no more commands. Its remaining
//! commands are handled locally in arrival order, before any later command takes a new route.

use super::forwarded::Forwarded;
use super::handle::SessionHandle;
use super::session::{Ended, LinkSession};
use super::{LinkContext, MEDIA_TYPE, PATH};
use crate::cluster::peer::PeerError;
use crate::partition::Progress;
use arc_swap::ArcSwap;
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Response, StatusCode};
use quokka_core::Member;
use quokka_platform::backoff::Backoff;
use quokka_platform::supervisor::Component;
use quokka_platform::task;
use std::mem::{Discriminant, discriminant};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The maximum number of requests waiting to be written to a link.
const QUEUE_MAX: usize = 4096;
/// The initial and maximum backoff between connection attempts.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The link to one owner. Dropping it stops forwarding; the connection closes when all requests in
/// flight have completed.
pub(crate) struct Link {
    owner: Member,
    state: Arc<ArcSwap<State>>,
    stop: CancellationToken,
}

enum State {
    /// The first connection attempt is in progress. The token is cancelled when it ends.
    Connecting(CancellationToken),
    Open(SessionHandle),
    Down,
}

impl Link {
    /// Connects, and keeps the link open until it is dropped.
    pub(crate) fn start(owner: Member, context: Arc<LinkContext>) -> Link {
        let first = CancellationToken::new();
        let state = Arc::new(ArcSwap::from_pointee(State::Connecting(first.clone())));
        let stop = CancellationToken::new();
        let reconnector =
            Reconnector { owner: owner.clone(), context, state: state.clone(), stop: stop.clone() };
        // Detached, so that requests in flight can complete after the link is dropped.
        task::spawn(async move { Component::Forwarding.run(|| reconnector.run(&first)).await });
        Link { owner, state, stop }
    }

    /// The node at the other end.
    pub(crate) fn owner(&self) -> &Member {
        &self.owner
    }

    /// Returns the current session, or `None` if the owner is unreachable. Waits for the first
    /// connection attempt.
    pub(crate) async fn session(&self) -> Option<SessionHandle> {
        loop {
            let first = match &**self.state.load() {
                State::Open(session) => return Some(session.clone()),
                State::Down => return None,
                State::Connecting(first) => first.clone(),
            };
            first.cancelled().await;
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Keeps a link open by reconnecting with backoff.
struct Reconnector {
    owner: Member,
    context: Arc<LinkContext>,
    state: Arc<ArcSwap<State>>,
    stop: CancellationToken,
}

impl Reconnector {
    async fn run(&self, first: &CancellationToken) {
        let mut backoff = Backoff::between(PAUSE_MIN, PAUSE_MAX);
        // The kind of failure that was logged last, so that one that lasts is logged once.
        let mut logged = None;
        while !self.stop.is_cancelled() {
            let open = self.context.peer.open(&self.owner.url, PATH, MEDIA_TYPE);
            let connecting = tokio::time::timeout(self.context.silence_max, open);
            let Some(connected) = self.stop.run_until_cancelled(connecting).await else { break };
            let ended = match connected {
                Ok(Ok((out, response))) => {
                    if logged.take().is_some() {
                        tracing::info!(node = %self.owner.id, "node is reachable again");
                    }
                    let since = Instant::now();
                    let ended = self.run_session(out, response, first).await;
                    if since.elapsed() > PAUSE_MAX {
                        backoff.reset();
                    }
                    ended
                }
                Ok(Err(PeerError::Refused {
                    status: StatusCode::UNSUPPORTED_MEDIA_TYPE, ..
                })) => Ended::OtherFormat,
                Ok(Err(error)) => Ended::Broken(error.to_string()),
                Err(_) => Ended::Broken("timed out".into()),
            };
            self.state.store(Arc::new(State::Down));
            first.cancel();
            self.log(&ended, &mut logged);
            self.stop.run_until_cancelled(backoff.wait()).await;
        }
        self.state.store(Arc::new(State::Down));
        first.cancel();
    }

    fn log(&self, ended: &Ended, logged: &mut Option<Discriminant<Ended>>) {
        if *logged == Some(discriminant(ended)) {
            return;
        }
        let Member { id, url } = &self.owner;
        match ended {
            Ended::Orderly | Ended::NoStorage => return,
            Ended::OtherFormat => tracing::info!(
                node = %id,
                url,
                "node runs a different version; handling its commands locally"
            ),
            Ended::Broken(reason) => tracing::warn!(
                node = %id,
                url,
                reason,
                "node is unreachable; handling its commands locally"
            ),
        }
        *logged = Some(discriminant(ended));
    }

    /// Runs a session on a new connection. Returns once all commands that got no response are
    /// queued locally.
    async fn run_session(
        &self,
        out: mpsc::Sender<Bytes>,
        response: Response<Incoming>,
        first: &CancellationToken,
    ) -> Ended {
        let (sender, requests) = mpsc::channel::<Forwarded>(QUEUE_MAX);
        let drained = CancellationToken::new();
        // A guard, so that a panic releases the commands that wait for the session's end too.
        let _drained = drained.clone().drop_guard();
        let progress = Progress::default();
        let handle = SessionHandle { requests: sender, drained, progress: progress.clone() };
        self.state.store(Arc::new(State::Open(handle)));
        first.cancel();
        let owner = &self.owner.id;
        let mut session =
            LinkSession::new(owner, &self.context, requests, out, response.into_body(), progress);
        let ended = session.run(&self.stop).await;
        session.drain().await;
        self.state.store(Arc::new(State::Down));
        ended
    }
}
