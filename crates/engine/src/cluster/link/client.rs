//! This node's end of a link to an owner: connects, forwards, and connects again.
//!
//! [`Link`] is kept open by one task for as long as the owner is in the shard map. While it is
//! open, commands go into its session. Where it is not, callers handle them themselves, at once:
//! nobody waits for a node that could not be reached a moment ago. Only while the very first
//! connection is being made, callers wait for it.
//!
//! An owner is given up when its connection breaks, when nothing is heard from it for `silence_max`
//! (it answers pings, however busy its database is), when it says that it stops, or when it says
//! that it cannot reach the database. Then the session takes no more commands. All that it still
//! holds is handled here, in the order in which it came; only after that do later commands go their
//! own way.

use super::forwarded::Forwarded;
use super::handle::SessionHandle;
use super::session::{Ended, LinkSession};
use super::{LinkContext, MEDIA_TYPE, PATH, TAKES_BUNDLES, TAKES_CALLERS};
use crate::cluster::heartbeat::is_of_schema_2;
use crate::cluster::peer::PeerError;
use arc_swap::ArcSwap;
use bytes::Bytes;
use hyper::Response;
use hyper::body::Incoming;
use quokka_core::Member;
use quokka_platform::backoff::Backoff;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How many requests wait to be written to a link.
const QUEUE_MAX: usize = 4096;
/// How long to wait before the owner is tried again: the first time, and at most.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The way to one owner. Once it is dropped nothing more is forwarded, and the link closes when all
/// that is on its way is answered.
pub struct Link {
    owner: Member,
    state: Arc<ArcSwap<State>>,
    stop: CancellationToken,
}

enum State {
    /// The first connection is being made; cancelled once it is there or has failed.
    Connecting(CancellationToken),
    Open(SessionHandle),
    Down,
}

impl Link {
    /// Connects, and keeps the link open until it is dropped.
    pub fn start(owner: Member, context: Arc<LinkContext>) -> Link {
        let first = CancellationToken::new();
        let state = Arc::new(ArcSwap::from_pointee(State::Connecting(first.clone())));
        let stop = CancellationToken::new();
        let keeper =
            Keeper { owner: owner.clone(), context, state: state.clone(), stop: stop.clone() };
        // Not bound to the link's life: it ends by itself, after what is on its way.
        tokio::spawn(keeper.run(first));
        Link { owner, state, stop }
    }

    /// The node at the other end.
    pub fn owner(&self) -> &Member {
        &self.owner
    }

    /// The session that takes commands now; none where the owner cannot be reached. Waits for the
    /// first connection while it is being made.
    pub async fn session(&self) -> Option<SessionHandle> {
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

/// Keeps a link open: one session after another, with pauses between.
struct Keeper {
    owner: Member,
    context: Arc<LinkContext>,
    state: Arc<ArcSwap<State>>,
    stop: CancellationToken,
}

impl Keeper {
    async fn run(self, first: CancellationToken) {
        let (mut backoff, mut was_logged) = (Backoff::between(PAUSE_MIN, PAUSE_MAX), false);
        while !self.stop.is_cancelled() {
            let connecting = tokio::time::timeout(self.context.silence_max, self.open());
            let Some(connected) = self.stop.run_until_cancelled(connecting).await else { break };
            let ended = match connected {
                Ok(Ok((out, answer))) => {
                    if was_logged {
                        tracing::info!(node = %self.owner.id, "a node can be reached again");
                        was_logged = false;
                    }
                    let since = Instant::now();
                    let ended = self.run_session(out, answer, &first).await;
                    if since.elapsed() > PAUSE_MAX {
                        backoff.reset();
                    }
                    ended
                }
                Ok(Err(error)) => Ended::Broken(error.to_string()),
                Err(_) => Ended::Broken("no answer in time".into()),
            };
            self.state.store(Arc::new(State::Down));
            first.cancel();
            if let (Ended::Broken(reason), false) = (ended, was_logged) {
                tracing::warn!(node = %self.owner.id, url = self.owner.url, reason, "a node cannot be reached; its commands are handled here");
                was_logged = true;
            }
            self.stop.run_until_cancelled(backoff.wait()).await;
        }
        self.state.store(Arc::new(State::Down));
        first.cancel();
    }

    async fn open(&self) -> Result<(mpsc::Sender<Bytes>, Response<Incoming>), PeerError> {
        let (peer, url) = (&self.context.peer, &self.owner.url);
        let (out, answer) = peer.open(url, PATH, MEDIA_TYPE).await?;
        if !answer.headers().contains_key(TAKES_BUNDLES) && is_of_schema_2(peer, url).await? {
            return Err(PeerError::Unreadable("it runs a program of schema 2".into()));
        }
        Ok((out, answer))
    }

    /// Runs a session on a new connection. Returns once all commands that the owner did not answer
    /// have their place in a queue here.
    async fn run_session(
        &self,
        out: mpsc::Sender<Bytes>,
        answer: Response<Incoming>,
        first: &CancellationToken,
    ) -> Ended {
        let (sender, requests) = mpsc::channel::<Forwarded>(QUEUE_MAX);
        let drained = CancellationToken::new();
        self.state.store(Arc::new(State::Open(SessionHandle {
            requests: sender,
            takes_bundles: answer.headers().contains_key(TAKES_BUNDLES),
            takes_callers: answer.headers().contains_key(TAKES_CALLERS),
            drained: drained.clone(),
        })));
        first.cancel();
        let owner = &self.owner.id;
        let mut session = LinkSession::new(owner, &self.context, requests, out, answer.into_body());
        let ended = session.run(&self.stop).await;
        session.drain().await;
        self.state.store(Arc::new(State::Down));
        drained.cancel();
        ended
    }
}
