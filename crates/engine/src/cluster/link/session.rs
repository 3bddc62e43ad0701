//! One session with an owner. It lasts from the first request written to a connection until the
//! last request without a response has been handled locally.

use super::LinkContext;
use super::forwarded::{Forwarded, RESPONSE_GRACE};
use super::outcome::{Handled, WasSent};
use super::wire::{FromOwner, Reader, ToOwner, write};
use crate::partition::{CommandError, CommandResult, Progress};
use bytes::{Bytes, BytesMut};
use futures_util::future::join_all;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use quokka_core::{NodeId, ShardId};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

/// The maximum number and total size of requests in flight.
const WINDOW: usize = 16 * 1024;
const WINDOW_BYTES: usize = 64 << 20;
/// The maximum number of requests per write.
const WRITE_MAX: usize = 512;

/// How a session ended.
pub(super) enum Ended {
    /// This node no longer needs the link, or the owner is shutting down.
    Orderly,
    /// The owner cannot reach the database.
    NoStorage,
    /// The owner refused the link, because its version has another frame format.
    OtherFormat,
    /// The connection broke or timed out.
    Broken(String),
}

pub(super) struct LinkSession<'a> {
    owner: &'a NodeId,
    context: &'a Arc<LinkContext>,
    requests: mpsc::Receiver<Forwarded>,
    out: mpsc::Sender<Bytes>,
    incoming: Incoming,
    reader: Reader,
    /// Bytes waiting to be written.
    outgoing: BytesMut,
    /// Requests in flight, by number.
    pending: BTreeMap<u64, Forwarded>,
    pending_bytes: usize,
    last_number: u64,
    /// When data last arrived from the owner.
    last_received: Instant,
    progress: Progress,
}

impl<'a> LinkSession<'a> {
    pub(super) fn new(
        owner: &'a NodeId,
        context: &'a Arc<LinkContext>,
        requests: mpsc::Receiver<Forwarded>,
        out: mpsc::Sender<Bytes>,
        incoming: Incoming,
        progress: Progress,
    ) -> LinkSession<'a> {
        LinkSession {
            owner,
            context,
            requests,
            out,
            incoming,
            reader: Reader::default(),
            outgoing: BytesMut::new(),
            pending: BTreeMap::new(),
            pending_bytes: 0,
            last_number: 0,
            last_received: Instant::now(),
            progress,
        }
    }

    /// Writes requests and reads responses until the session ends.
    pub(super) async fn run(&mut self, stop: &CancellationToken) -> Ended {
        let (silence_max, out) = (self.context.silence_max, self.out.clone());
        let mut ticks = tokio::time::interval(silence_max / 4);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut taken = Vec::with_capacity(WRITE_MAX);
        let mut is_closing = false;
        while !(is_closing && self.requests.is_empty() && self.pending.is_empty()) {
            let has_room = self.pending.len() < WINDOW
                && self.pending_bytes < WINDOW_BYTES
                && self.outgoing.is_empty();
            let may_take = has_room && !(is_closing && self.requests.is_empty());
            tokio::select! {
                _ = self.requests.recv_many(&mut taken, WRITE_MAX), if may_take => {
                    for request in taken.drain(..) {
                        self.write(request).await;
                    }
                }
                // Never await this alone: the owner may be unable to read until its responses are
                // read here.
                permit = out.reserve(), if !self.outgoing.is_empty() => match permit {
                    Ok(permit) => permit.send(self.outgoing.split().freeze()),
                    Err(_) => return Ended::Broken("the connection is closed".into()),
                },
                frame = self.incoming.frame() => match frame {
                    Some(Ok(frame)) => {
                        self.last_received = Instant::now();
                        if let Ok(chunk) = frame.into_data() {
                            self.reader.take(&chunk);
                            match self.read_messages().await {
                                Ok(()) => {}
                                Err(Ended::Orderly) => {
                                    is_closing = true;
                                    self.requests.close();
                                }
                                Err(ended) => return ended,
                            }
                        }
                    }
                    Some(Err(error)) => return Ended::Broken(error.to_string()),
                    None => return Ended::Broken("the connection is closed".into()),
                },
                _ = ticks.tick() => {
                    self.drop_expired();
                    let silent = self.last_received.elapsed();
                    if silent >= silence_max {
                        return Ended::Broken("the node stopped responding".into());
                    }
                    if silent >= silence_max / 4 && self.outgoing.is_empty() {
                        let _ = write(&mut self.outgoing, &ToOwner::Ping);
                    }
                }
                () = stop.cancelled(), if !is_closing => {
                    is_closing = true;
                    self.requests.close();
                }
            }
        }
        Ended::Orderly
    }

    /// Writes a request. If that fails, the request is handled locally.
    async fn write(&mut self, mut request: Forwarded) {
        self.last_number += 1;
        match request.write(self.last_number, &mut self.outgoing) {
            Ok(()) => {
                self.pending_bytes += request.weight();
                self.pending.insert(self.last_number, request);
            }
            Err(error) => {
                tracing::error!(%error, "cannot write a command to a link");
                request.handle_here(self.context, WasSent::No).await;
            }
        }
    }

    /// Drops requests that are well past their deadline. If a live owner never responded to them,
    /// they would occupy the window for as long as the link lasts.
    fn drop_expired(&mut self) {
        while let Some((number, request)) = self.pending.first_key_value()
            && request.deadline() + 2 * RESPONSE_GRACE < Instant::now()
        {
            let number = *number;
            self.take_pending(number);
        }
    }

    /// Reads all complete messages.
    async fn read_messages(&mut self) -> Result<(), Ended> {
        let mut is_leaving = false;
        loop {
            let message = self.reader.next().map_err(|error| Ended::Broken(error.to_string()))?;
            match message {
                None if is_leaving => return Err(Ended::Orderly),
                None => return Ok(()),
                Some(FromOwner::Pong) => {}
                Some(FromOwner::Leaving) => is_leaving = true,
                Some(FromOwner::NoStorage) => return Err(Ended::NoStorage),
                Some(FromOwner::Answer { number, result }) => {
                    self.complete_command(number, result).await;
                }
                Some(FromOwner::Found { number, result }) => {
                    if let Some(Forwarded::LookUp { reply, .. }) = self.take_pending(number) {
                        let _ = reply.send(result);
                    }
                }
                Some(FromOwner::BundleAnswer { number, result }) => {
                    if let Some(Forwarded::Bundle(bundle)) = self.take_pending(number) {
                        bundle.complete(self.context, self.owner, result);
                    }
                }
            }
        }
    }

    fn take_pending(&mut self, number: u64) -> Option<Forwarded> {
        let request = self.pending.remove(&number)?;
        self.pending_bytes = self.pending_bytes.saturating_sub(request.weight());
        Some(request)
    }

    /// Passes the owner's result of a command to the caller.
    async fn complete_command(&mut self, number: u64, result: CommandResult) {
        match result {
            // The owner did not run it, and it may succeed locally.
            Err(CommandError::ShuttingDown | CommandError::UnknownEntityType) => {
                if let Some(request) = self.take_pending(number) {
                    request.handle_here(self.context, WasSent::No).await;
                }
            }
            // An owner that has lost the database sends `NoStorage`, so these errors affect only
            // this command. It is not retried locally, because later commands may already have run.
            Ok(_)
            | Err(
                CommandError::Failed(_)
                | CommandError::Reused(_)
                | CommandError::TaskIsGone
                | CommandError::Overloaded(_)
                | CommandError::Unavailable(_)
                | CommandError::OutcomeUnknown
                | CommandError::Internal(_),
            ) => {
                if let Some(Forwarded::Command { reply, .. }) = self.take_pending(number) {
                    self.context.metrics.forwarded();
                    self.progress.note(self.last_received);
                    let _ = reply.send(Handled { result, by: Some(self.owner.clone()) });
                }
            }
        }
    }

    /// Handles all remaining requests locally, in arrival order per shard. A shard with a full
    /// queue does not delay the others.
    pub(super) async fn drain(&mut self) {
        self.requests.close();
        let shards = self.context.partitions.log().shards();
        let mut left: BTreeMap<Option<ShardId>, Vec<(Forwarded, WasSent)>> = BTreeMap::new();
        for (_, request) in std::mem::take(&mut self.pending) {
            left.entry(request.shard(shards)).or_default().push((request, WasSent::Yes));
        }
        while let Some(request) = self.requests.recv().await {
            left.entry(request.shard(shards)).or_default().push((request, WasSent::No));
        }
        let handle_in_order = async |requests: Vec<(Forwarded, WasSent)>| {
            for (request, was_sent) in requests {
                request.handle_here(self.context, was_sent).await;
            }
        };
        join_all(left.into_values().map(handle_in_order)).await;
    }
}
