//! `POST /v1/commands`: many commands as NDJSON, with one response line each, in order and in
//! bounded memory.
//!
//! One task runs four loops. The [`Reader`] submits the lines of the body one by one, which keeps
//! the commands of an entity in order. Their [`results`] are collected, and the [`Writer`] renders
//! them in the same order. The [`outbox`] sends the text to the client. The [`Window`] limits the
//! commands in flight; beyond that, reading stops and TCP or HTTP/2 flow control slows the client.
//! Results that are ready together are sent as one chunk. Output is flushed whenever the next
//! result is not ready, so a client may wait for a result before it sends more.
//!
//! Many HTTP clients send the whole body before they read anything, so backpressure would deadlock
//! them. If the request has a `Content-Length`, results are therefore buffered, first in memory and
//! then in a temporary file. When the file reaches its limit, the first line that was not run gets
//! a problem, and the rest of the body is discarded so that the client starts reading. A body of
//! unknown length comes from a streaming client. That client is slowed down instead, and gets the
//! problem only if it has not read for `limits.idle_timeout`.
//!
//! An invalid line fails alone. If the client disconnects, the response body is dropped and the
//! loops with it; commands that were already submitted still run.

mod idle;
mod lines;
mod order;
pub(crate) mod outbox;
mod results;
mod window;

use super::commands;
use crate::context::Context;
use crate::policy::{ClientAddress, Types};
use crate::protocol::{
    Code, Gone, HttpResult, Media, Problem, RequestBody, command_response, request, streamed,
};
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::Version as HttpVersion;
use hyper::header::EXPECT;
use idle::LastActivity;
use lines::{Lines, parse_line};
pub(crate) use lines::{ParsedCommand, parse_command};
use order::Order;
use outbox::Outbox;
use quokka_core::EntityType;
use quokka_engine::cluster::{Pending, RequestSender};
use quokka_engine::partition::{Command, WhenFull};
use quokka_platform::access::Reason;
use quokka_platform::task;
use results::{Held, Slot, Submitted};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use window::{Share, Window};

/// Results are flushed at this size, even if more are ready.
const CHUNK_BYTES: usize = 32 * 1024;
/// The maximum number of chunks queued for the client.
const CHUNKS: usize = 4;
/// How many lines of a sampled request get spans. A body may have millions of lines.
const TRACED_LINES_MAX: u64 = 100;
/// How long the lines of a request share one confirmation of the active release. Otherwise each
/// line with an unknown type would wait for a read of its own.
const CONFIRMED_FOR: Duration = Duration::from_secs(1);

/// `POST /v1/commands`.
pub(crate) async fn run(context: Context<'_>, body: impl RequestBody) -> HttpResult {
    let parts = context.parts;
    request::check_accept(&parts.headers, Media::Lines)?;
    if !body.is_end_stream() {
        request::check_content(&parts.headers, Media::Lines)?;
    }
    context.parameters([])?;
    let (chunks, sent) = mpsc::channel(CHUNKS);
    let (begun, has_begun) = oneshot::channel();
    let (body_read, is_body_read) = oneshot::channel();
    // Holding the head keeps the request's span open until the last result.
    let head = parts.clone();
    let (shared, access) = (context.shared.clone(), context.access.clone());
    let request_id = context.request_id.clone();
    let task = task::spawn(async move {
        let (app, shared, access, request_id) = (&shared.app, &shared, &access, &request_id);
        let context = Context { app, shared, access, parts: &head, request_id };
        // The window bounds these channels: every slot holds a permit, except the final slot of a
        // body that ends early.
        let (slots, waiting) = mpsc::unbounded_channel();
        let (completed, unwritten) = mpsc::unbounded_channel();
        let (texts, made) = mpsc::channel(1);
        let (activity, is_full) = (LastActivity::now(), CancellationToken::new());
        let window = Window::new(app.partitions.log().pacer());
        let budget = body.size_hint().exact().is_some().then(|| shared.disk_budget.clone());
        let outbox = Outbox {
            chunks,
            activity: &activity,
            idle_timeout: app.options.idle_timeout,
            budget,
            is_full: &is_full,
        };
        let mut reader = Reader {
            context,
            client_address: ClientAddress::of(&head),
            sender: app.sender(&head, request_id.trace()),
            untraced: app.sender(&head, request_id.trace_id()),
            slots,
            window,
            order: Order::default(),
            missed_at: None,
            activity: &activity,
            is_full: &is_full,
            begun: Some(begun),
        };
        let writer = Writer { context, texts, buffer: String::new() };
        let read = async {
            reader.read(body).await;
            is_full.cancel();
            let _ = body_read.send(());
            reader.finish().await;
        };
        let collect = results::collect(waiting, completed);
        let _ = tokio::join!(read, collect, writer.run(unwritten), outbox.run(made));
    });
    let response = streamed("application/x-ndjson", sent, task);
    if parts.version == HttpVersion::HTTP_10 {
        // nginx uses this version for upstreams, and stops sending the body once the response has
        // begun. Such a body always has a known length, so results are buffered meanwhile.
        let _ = is_body_read.await;
    } else if parts.version == HttpVersion::HTTP_11 && parts.headers.contains_key(EXPECT) {
        // The client waits for `100 Continue`, which is only sent before the response begins.
        let _ = has_begun.await;
    }
    Ok(response)
}

/// A line that was submitted, or has failed before that.
type Outcome = Result<(Box<Submitted>, Pending), Box<Problem>>;

/// Why reading the body stops.
enum Halt {
    /// The client disconnected or timed out.
    Gone,
    /// No more results can be buffered for the client.
    Full,
}

/// The next piece of a body.
enum Next {
    Data(Bytes),
    End,
    /// The body ended early, for this reason.
    Early(Problem),
}

struct Reader<'a> {
    context: Context<'a>,
    client_address: Option<IpAddr>,
    sender: RequestSender<'a>,
    /// Used instead of `sender` for lines that get no spans.
    untraced: RequestSender<'a>,
    slots: mpsc::UnboundedSender<Slot<Pending>>,
    window: Window<'a>,
    order: Order,
    /// When a line last made the node confirm the active release.
    missed_at: Option<Instant>,
    activity: &'a LastActivity,
    /// Cancelled when no more results can be buffered.
    is_full: &'a CancellationToken,
    /// Signalled when the first part of the body arrives, or the body ends.
    begun: Option<oneshot::Sender<()>>,
}

impl Reader<'_> {
    /// The response ends only after this.
    async fn finish(self) {
        self.window.finish().await;
    }

    /// Ends at the end of the body, on the idle timeout, on disconnect, or on shutdown.
    async fn read(&mut self, mut body: impl RequestBody) {
        let mut lines = Lines::new(self.context.app.options.bulk_line_max);
        loop {
            let next = self.next(&mut body).await;
            if let Some(begun) = self.begun.take() {
                let _ = begun.send(());
            }
            let last = match next {
                Next::Data(mut chunk) => {
                    while let Some(line) = lines.next(&mut chunk) {
                        match self.take(lines.number, line).await {
                            Ok(()) => {}
                            Err(Halt::Gone) => return,
                            Err(Halt::Full) => {
                                return self.refuse_the_rest(lines.number, body).await;
                            }
                        }
                    }
                    continue;
                }
                Next::End => lines.finish(),
                Next::Early(problem) => {
                    self.respond(lines.number + 1, Err(problem.into()), None);
                    return;
                }
            };
            if let Some(last) = last
                && let Err(Halt::Full) = self.take(lines.number, last).await
            {
                self.refuse_the_rest(lines.number, body).await;
            }
            return;
        }
    }

    /// Waits for more of the body.
    async fn next(&mut self, body: &mut impl RequestBody) -> Next {
        let Context { app, shared, request_id, .. } = self.context;
        let wait = async {
            while let Some(frame) = body.frame().await {
                self.activity.note();
                match frame.map(hyper::body::Frame::into_data) {
                    Ok(Ok(data)) => return Next::Data(data),
                    // Trailers are ignored.
                    Ok(Err(_)) => {}
                    Err(error) => {
                        let request_id = request_id.as_str();
                        tracing::debug!(%error, request_id, "bulk request body is incomplete");
                        return Next::Early(Problem::new(
                            Code::MalformedJson,
                            "the body is incomplete; this line and later lines were not run",
                        ));
                    }
                }
            }
            Next::End
        };
        tokio::select! {
            biased;
            next = wait => next,
            () = self.window.idle() => unreachable!("an idle window never returns"),
            () = shared.stop_reading.cancelled() => Next::Early(Problem::shutting_down()),
            () = self.activity.silence(app.options.idle_timeout) => {
                let detail = "timed out waiting for the body; this line and later lines were \
                              not run";
                Next::Early(Problem::new(Code::RequestTimeout, detail))
            }
        }
    }

    async fn take(&mut self, number: u64, line: Result<Bytes, Problem>) -> Result<(), Halt> {
        let Context { app, shared, access, .. } = self.context;
        let _kept_waiting = self.activity.keep_waiting();
        let bytes = line.as_ref().map_or(0, Bytes::len);
        let share = tokio::select! {
            biased;
            () = self.is_full.cancelled() => return Err(Halt::Full),
            share = self.window.share(bytes) => share.map_err(|Gone| Halt::Gone)?,
        };
        tokio::select! {
            () = shared.rates.pace(access, self.client_address) => {}
            // On shutdown, fail the line without waiting for the rate limit.
            () = shared.stop.cancelled() => {}
        }
        let sender = if number <= TRACED_LINES_MAX { self.sender } else { self.untraced };
        let outcome = match self.prepare(line).await {
            Ok((entity_type, command)) => {
                let is_transaction = app.partitions.is_transaction(&entity_type, &command.name);
                if self.order.must_wait(&entity_type, &command.entity_id, is_transaction) {
                    self.is_full
                        .run_until_cancelled(self.window.drain())
                        .await
                        .ok_or(Halt::Full)?;
                }
                self.submit(entity_type, command, sender).await
            }
            Err(problem) => Err(problem.into()),
        };
        if self.respond(number, outcome, Some(share)) { Ok(()) } else { Err(Halt::Gone) }
    }

    /// Returns false if the client has disconnected.
    fn respond(&self, line: u64, outcome: Outcome, share: Option<Share>) -> bool {
        self.slots.send(Slot { line, outcome, share }).is_ok()
    }

    /// Reports that this line and all later lines were not run. Then discards the rest of the body,
    /// so that the client starts reading its results.
    async fn refuse_the_rest(&mut self, number: u64, mut body: impl RequestBody) {
        tracing::debug!(
            line = number,
            request_id = self.context.request_id.as_str(),
            "bulk result buffer is full and the client is not reading"
        );
        let detail = "earlier results were not read in time and the result buffer is full \
                      (limits.bulk_spill_max); this line and later lines were not run. Resend \
                      them in smaller requests, or read the results while sending";
        self.respond(number, Err(Problem::new(Code::Overloaded, detail).into()), None);
        while let Next::Data(_) = self.next(&mut body).await {}
    }

    async fn prepare(
        &mut self,
        line: Result<Bytes, Problem>,
    ) -> Result<(EntityType, Command), Problem> {
        let (context, line) = (self.context, line?);
        let Context { shared, access, .. } = context;
        if shared.stop.is_cancelled() {
            return Err(Problem::shutting_down());
        }
        if access.has_ended() {
            return Err(Problem::unauthenticated(Reason::Ended));
        }
        let now = Instant::now();
        let since = self.missed_at.filter(|at| now - *at < CONFIRMED_FOR).unwrap_or(now);
        let has_missed = AtomicBool::new(false);
        let find = |types: &Types<'_>| {
            let prepared = parse_line(&line)?.prepare(context, types);
            has_missed.fetch_or(types.has_missed(), Ordering::Relaxed);
            prepared
        };
        let prepared = shared.resolve_in_body(access, since, line.len(), find).await;
        if has_missed.into_inner() {
            self.missed_at = Some(since);
        }
        prepared
    }

    async fn submit(
        &self,
        entity_type: EntityType,
        command: Command,
        sender: RequestSender<'_>,
    ) -> Outcome {
        let (entity_id, command_id, name) =
            (command.entity_id.clone(), command.command_id.clone(), command.name.clone());
        let router = self.context.app.cluster.router();
        match router.submit(&entity_type, command, WhenFull::Wait, sender).await {
            Ok(pending) => {
                Ok((Box::new(Submitted { name, entity_type, entity_id, command_id }), pending))
            }
            Err(error) => {
                let key = (&entity_type, &entity_id, &command_id);
                Err(commands::failed_by_name(self.context, error, key, name.as_str()).into())
            }
        }
    }
}

struct Writer<'a> {
    context: Context<'a>,
    texts: mpsc::Sender<Bytes>,
    buffer: String,
}

impl Writer<'_> {
    /// Ends when all results are written, or when the client disconnects.
    async fn run(mut self, mut slots: mpsc::UnboundedReceiver<Slot<Held>>) -> Result<(), Gone> {
        loop {
            let Slot { line, outcome, share: _share } = match slots.try_recv() {
                Ok(slot) => slot,
                Err(TryRecvError::Disconnected) => return self.flush().await,
                Err(TryRecvError::Empty) => {
                    self.flush().await?;
                    let Some(slot) = slots.recv().await else { return Ok(()) };
                    slot
                }
            };
            match outcome {
                Ok((command, held)) => self.respond(*command, held, line).await,
                Err(problem) => self.write_problem(*problem, line),
            }
            if self.buffer.len() >= CHUNK_BYTES {
                self.flush().await?;
            }
        }
    }

    async fn respond(&mut self, command: Submitted, held: Held, line: u64) {
        let Context { app, access, request_id, .. } = self.context;
        let Submitted { name, entity_type, entity_id, command_id } = command;
        let result = held.take(app.partitions.log()).await;
        match result.and_then(|found| commands::may_see(access, found)) {
            Ok((response, replay)) => {
                let log = app.partitions.log().identity();
                commands::wait_for_sync_views(app, &response).await;
                command_response::write_line(
                    &mut self.buffer,
                    &response,
                    replay,
                    &log,
                    request_id,
                    line,
                );
            }
            Err(error) => {
                let key = (&entity_type, &entity_id, &command_id);
                self.write_problem(
                    commands::failed_by_name(self.context, error, key, name.as_str()),
                    line,
                );
            }
        }
    }

    fn write_problem(&mut self, problem: Problem, line: u64) {
        problem
            .with_causes(self.context.app.options.shows_causes)
            .with_number("line", line)
            .write_line(&mut self.buffer, self.context.request_id);
        self.buffer.push_str("}\n");
    }

    async fn flush(&mut self) -> Result<(), Gone> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        self.texts
            .send(std::mem::take(&mut self.buffer).into_bytes().into())
            .await
            .map_err(|_| Gone)
    }
}
