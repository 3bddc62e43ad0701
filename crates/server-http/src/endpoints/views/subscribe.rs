//! Subscriptions to live queries, as server-sent events: the current result, then each change.
//!
//! Each event holds the complete result. Order, limits, aggregates and permissions therefore work
//! as in any query, a slow client skips outdated results, and a client needs no token to reconnect.

use super::live_query::LiveQuery;
use super::page::QueryText;
use super::query_syntax;
use crate::protocol::{EventStream, Gone, HEARTBEAT, HttpResult, Problem};
use crate::state::{Account, Charge, Purpose, Shared};
use crate::transport::{Client, Outgoing, Watch};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use hyper::http::request::Parts;
use quokka_platform::access::Access;
use std::any::Any;
use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use tokio::time::{Instant, sleep};

/// A query, or a read of a row, with `Accept: text/event-stream`.
pub(super) async fn follow(
    shared: &Arc<Shared>,
    access: &Access,
    (name, key): (&str, Option<&str>),
    query: &QueryText,
    parts: &Parts,
) -> HttpResult {
    let account = shared.quotas.account(access);
    let admission = Admission::new(shared, (access, &account), parts.uri.path(), query.as_str())?;
    let query = LiveQuery::of_view(shared, (access, &account), (name, key), query).await?;
    let _turn = Outgoing::page_turn(parts, &shared.stop).await?;
    // The client gets the error of a query when it reconnects.
    let events = results(shared, query, admission).await?;
    let events = events.filter_map(|event| ready(event.ok().map(|event| [Bytes::new(), event])));
    let subscriber = Subscriber::new(shared, access, parts);
    let (stop, idle_timeout) = (shared.stop.clone(), shared.app.options.idle_timeout);
    Ok(EventStream::respond(stop, idle_timeout, |client| async move {
        // The response of a query that keeps failing is truncated.
        if matches!(subscriber.send_all(&client, events).await, Ok(Ending::Closed)) {
            client.end().await;
        }
    }))
}

/// What a subscription needs before its query is parsed.
pub(super) struct Admission {
    /// Held as long as the subscriber stays.
    slots: Box<dyn Any + Send + Sync>,
    /// For the path and its parsed form. Held as long as the query runs.
    charge: Charge,
}

impl Admission {
    pub(super) fn new(
        shared: &Shared,
        (access, account): (&Access, &Arc<Account>),
        path: &str,
        query: Option<&str>,
    ) -> Result<Admission, Problem> {
        let slots = (shared.caller_slot(access)?, shared.app.feed.place().map_err(Problem::feed)?);
        let charge =
            account.charge(Purpose::Start, 2 * path.len() + query_syntax::weight(query))?;
        Ok(Admission { slots: Box::new(slots), charge })
    }
}

/// The results of a live query as server-sent events. It ends only with an error.
pub(super) type Results = BoxStream<'static, Result<Bytes, Arc<Problem>>>;

/// Runs a query, and returns its result followed by each different one.
pub(super) async fn results(
    shared: &Shared,
    query: LiveQuery,
    Admission { slots, charge }: Admission,
) -> Result<Results, Problem> {
    let (first, first_charge) = query.run(Purpose::Start).await?;
    // A run that started earlier may have an older result, or an error that no longer applies.
    let since = Instant::now();
    let task = shared.subscriptions.queries.join(query.signature, |sender, joined| async move {
        query.rerun(sender, joined).await;
        drop(charge);
    });
    let start = Some((task.values.clone(), (first.clone(), Some(first_charge)), (task, slots)));
    let changes = stream::unfold(start, move |state| async move {
        let (mut receiver, mut sent, held) = state?;
        while receiver.changed().await.is_ok() {
            let newest = receiver.borrow_and_update().clone();
            match newest.filter(|result| result.queried_at >= since).map(|result| result.event) {
                Some(Err(problem)) => return Some((Err(problem), None)),
                Some(Ok(event)) => {
                    // Replace even an equal result, so that all subscribers share one copy.
                    let is_changed = event != sent.0;
                    sent = (event, None);
                    if is_changed {
                        return Some((Ok(sent.0.clone()), Some((receiver, sent, held))));
                    }
                }
                None => {}
            }
        }
        let problem = Problem::unavailable("the live query ended while a subscriber joined it");
        Some((Err(Arc::new(problem)), None))
    });
    Ok(stream::iter([Ok(first)]).chain(changes).boxed())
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
    pub(super) fn new(shared: &Arc<Shared>, access: &Access, parts: &Parts) -> Subscriber {
        Subscriber {
            shared: shared.clone(),
            access: access.clone(),
            watch: Client::of(parts).watch(),
        }
    }

    /// Sends events and heartbeats. An event has two parts, so that the second can be shared.
    pub(super) async fn send_all(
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
