//! Subscriptions to live queries, as server-sent events: the current result, then each change.
//!
//! Each event holds the complete result. Order, limits, aggregates and permissions therefore work
//! as in any query, a slow client skips outdated results, and a client needs no token to reconnect.

use super::live_query::{LiveQuery, no_room};
use crate::http::protocol::{EventStream, Gone, HEARTBEAT, HttpResult, Problem};
use crate::http::state::Shared;
use crate::http::transport::{Client, Outgoing, Watch};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use hyper::http::request::Parts;
use quokka_platform::access::Access;
use std::pin::pin;
use std::sync::Arc;
use tokio::time::{Instant, sleep};

/// A query, or a read of a row, with `Accept: text/event-stream`.
pub async fn follow(
    shared: &Arc<Shared>,
    access: &Access,
    name: &str,
    key: Option<&str>,
    parts: &Parts,
) -> HttpResult {
    let place = shared.app.feed.place().map_err(Problem::feed)?;
    let query = LiveQuery::of_view(shared, access, (name, key), parts.uri.query()).await?;
    let _turn = Outgoing::page_turn(parts, &shared.stop).await?;
    let events = results(shared, query, place).await?.map(|event| [Bytes::new(), event]);
    let subscriber = Subscriber::new(shared, access, parts);
    let (stop, idle_timeout) = (shared.stop.clone(), shared.app.options.idle_timeout);
    Ok(EventStream::respond(stop, idle_timeout, |client| async move {
        // The response of a query that keeps failing is truncated.
        if matches!(subscriber.send_all(&client, events).await, Ok(Ending::Closed)) {
            client.end().await;
        }
    }))
}

/// Runs a query, and returns its result followed by each different one. The stream ends if the
/// query keeps failing. It holds the subscriber's `place`.
pub(super) async fn results(
    shared: &Shared,
    query: LiveQuery,
    place: impl Send + 'static,
) -> Result<BoxStream<'static, Bytes>, Problem> {
    let first = query.run().await?;
    if !shared.subscriptions.admits(&first) {
        return Err(no_room());
    }
    // A run that started earlier may have an older result.
    let since = Instant::now();
    let task = (shared.subscriptions.questions)
        .join(query.signature.clone(), |answers, joined| query.rerun(answers, joined));
    let start = (task.values.clone(), first.clone(), (task, place));
    let changes = stream::unfold(start, move |(mut answers, mut sent, held)| async move {
        loop {
            answers.changed().await.ok()?;
            let newest = answers.borrow_and_update().clone();
            // Replace even an equal result, so that all subscribers share one copy.
            if let Some(answer) = newest.filter(|answer| answer.asked_at >= since)
                && std::mem::replace(&mut sent, answer.event) != sent
            {
                return Some((sent.clone(), (answers, sent, held)));
            }
        }
    });
    Ok(stream::iter([first]).chain(changes).boxed())
}

/// Why nothing more is sent.
pub(super) enum Ending {
    /// The client has left, its access has ended, or the node shuts down.
    Closed,
    /// There are no more events.
    Exhausted,
}

/// The client of one response.
pub(super) struct Subscriber {
    shared: Arc<Shared>,
    access: Access,
    watch: Watch,
}

impl Subscriber {
    pub fn new(shared: &Arc<Shared>, access: &Access, parts: &Parts) -> Subscriber {
        Subscriber {
            shared: shared.clone(),
            access: access.clone(),
            watch: Client::of(parts).watch(),
        }
    }

    /// Sends events and heartbeats. An event has two parts, so that the second can be shared.
    pub async fn send_all(
        &self,
        client: &EventStream,
        events: impl Stream<Item = [Bytes; 2]>,
    ) -> Result<Ending, Gone> {
        let mut events = pin!(events);
        loop {
            let [head, rest] = tokio::select! {
                biased;
                () = self.shared.stop.cancelled() => return Ok(Ending::Closed),
                () = self.access.ended() => return Ok(Ending::Closed),
                event = events.next() => match event {
                    Some(event) => event,
                    None => return Ok(Ending::Exhausted),
                },
                () = self.watch.left() => return Ok(Ending::Closed),
                () = sleep(HEARTBEAT) => [Bytes::new(), Bytes::from_static(b": still here\n\n")],
            };
            if self.access.has_ended() {
                return Ok(Ending::Closed);
            }
            client.send(head).await?;
            client.send(rest).await?;
        }
    }
}
