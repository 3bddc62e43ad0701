//! Subscriptions to a query or a row, as server-sent events: the current result, then each change.
//!
//! When the view may have changed, the query runs again, once for all its subscribers, and each
//! event holds the complete result. Order, limits, aggregates and permissions therefore work as in
//! any query, a slow client skips outdated results, and a client needs no token to reconnect.

use super::document::{self, view_for_document};
use super::page::{self, Page};
use super::parameters::Parameters;
use super::row_filter::RowFilter;
use super::wait::{find_view, naming};
use crate::http::protocol::{Code, EventStream, Gone, HEARTBEAT, HttpResult, Problem};
use crate::http::state::{Answer, Shared, Task, Turn};
use crate::http::transport::{Client, Outgoing, Watch};
use bytes::Bytes;
use hyper::http::request::Parts;
use quokka_core::EntityType;
use quokka_platform::access::Access;
use quokka_views::{LiveView, Reads};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until};

/// The minimum pause between two runs of a query, however many subscribers join.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The pause after a run, as a multiple of the run's duration.
const REST_FACTOR: u32 = 4;
/// How long a query may keep failing before its streams end, and the retry interval until then.
const FAILING_MAX: Duration = Duration::from_secs(5);
const RETRY_EVERY: Duration = Duration::from_millis(500);

/// A query or row that has subscribers.
struct LiveQuery {
    shared: Arc<Shared>,
    /// The access of the first subscriber. All others may see the same rows.
    access: Access,
    view: EntityType,
    /// `None` for a query.
    key: Option<String>,
    query: Option<String>,
    /// Held during each rerun.
    turn: Turn,
}

/// A query, or a read of a row, with `Accept: text/event-stream`.
pub async fn follow(
    shared: &Arc<Shared>,
    access: &Access,
    name: &str,
    key: Option<&str>,
    parts: &Parts,
) -> HttpResult {
    let (app, query) = (&shared.app, parts.uri.query());
    let place = app.feed.place().map_err(Problem::feed)?;
    let (view, parameters) = if key.is_some() {
        (view_for_document(app, access, name, query).await?, None)
    } else {
        let (view, parameters) = page::prepare(app, access, name, query).await?;
        (view, Some(parameters))
    };
    // Everything that the results depend on. Columns are identified by their index in this
    // generation.
    let own = RowFilter::of(access, name, &view.definition)?;
    let asked = parameters
        .as_ref()
        .map(|it| (&it.selection, it.fields.paths(), it.shows_count, it.limit, &it.cursor));
    let signature = format!("{:?}", (name, view.generation, own, key, asked));
    let page = parameters.map(|it| followed(view.clone(), access, it)).transpose()?;
    let reads = page.map_or(Reads::Page, |page| page.select.reads());
    let question = LiveQuery {
        shared: shared.clone(),
        access: access.clone(),
        view: view.name.clone(),
        key: key.map(str::to_owned),
        query: query.map(str::to_owned),
        turn: shared.subscriptions.turn(&view.definition.sink, reads),
    };
    let _turn = Outgoing::page_turn(parts, &shared.stop).await?;
    let first = question.run(view).await?;
    if !shared.subscriptions.admits(&first) {
        return Err(no_room());
    }
    let follower = Subscriber {
        shared: shared.clone(),
        access: access.clone(),
        watch: Client::of(parts).watch(),
        since: Instant::now(),
        question: shared
            .subscriptions
            .questions
            .join(signature, |answers, joined| question.rerun(answers, joined)),
    };
    Ok(EventStream::respond(shared.stop.clone(), app.options.idle_timeout, |client| async move {
        let _place = place;
        if follower.send_all(&client, first).await.is_ok() {
            client.end().await;
        }
    }))
}

/// Prepares a live query. Those run one after another, so a scan would delay all others.
fn followed(view: Arc<LiveView>, access: &Access, parameters: Parameters) -> Result<Page, Problem> {
    let page = Page::new(view, access, parameters)?;
    let Some(advice) = page.select.scan_advice() else { return Ok(page) };
    let detail = format!("a live query must be served entirely by an index: {advice}");
    Err(naming(Problem::new(Code::InvalidQuery, detail), page.view.name.as_str()))
}

fn no_room() -> Problem {
    let detail =
        "subscription results exceed the memory limit (limits.unread_max); request less data";
    Problem::overloaded(detail)
}

impl LiveQuery {
    async fn run(&self, view: Arc<LiveView>) -> Result<Bytes, Problem> {
        let answer = match &self.key {
            Some(key) => {
                let found = document::find(&view, &self.access, key).await?;
                document::answer(&view, key, found.as_ref(), None)
            }
            None => {
                let parameters = page::parse(&self.shared.app, &view, self.query.as_deref())?;
                followed(view, &self.access, parameters)?.read(&self.shared.app).await?
            }
        };
        self.shared.subscriptions.event(&answer).ok_or_else(no_room)
    }

    /// Reruns the query when the view changes or a subscriber joins. Ends when no subscribers are
    /// left, or after failing for [`FAILING_MAX`].
    async fn rerun(self, answers: watch::Sender<Option<Answer>>, joined: Arc<Notify>) {
        let Shared { app, subscriptions, .. } = &*self.shared;
        let (views, name) = (app.views.clone(), self.view.clone());
        let tell_news = |news, _| async move { views.tell_news(&name, &news).await };
        let view = subscriptions.views.join(self.view.to_string(), tell_news);
        let (mut news, mut failing_since) = (view.values.clone(), None);
        loop {
            let waits_since = Instant::now();
            let mut turn = tokio::select! {
                biased;
                () = answers.closed() => return,
                turn = self.turn.lock() => turn,
            };
            // Otherwise each query would wait in turn for a hung sink, the last one for hours.
            if turn.is_some_and(|given_up| given_up > waits_since) {
                return;
            }
            news.mark_unchanged();
            let asked_at = Instant::now();
            let asked =
                async { self.run(find_view(app, &self.access, self.view.as_str()).await?).await };
            let asked = asked.await;
            if asked.is_err() && asked_at.elapsed() >= FAILING_MAX {
                *turn = Some(Instant::now());
            }
            drop(turn);
            let Ok(event) = asked else {
                // Clients get the error when they reconnect.
                if failing_since.get_or_insert(asked_at).elapsed() >= FAILING_MAX {
                    return;
                }
                sleep(RETRY_EVERY).await;
                continue;
            };
            failing_since = None;
            answers.send_replace(Some(Answer { asked_at, event }));
            sleep(PAUSE_MIN.max(asked_at.elapsed() * REST_FACTOR)).await;
            tokio::select! {
                Ok(()) = news.changed() => {}
                () = joined.notified() => {}
                () = answers.closed() => return,
            }
        }
    }
}

/// One subscriber.
struct Subscriber {
    shared: Arc<Shared>,
    access: Access,
    watch: Watch,
    /// When it got its first result. A run that started earlier may have an older result.
    since: Instant,
    question: Arc<Task<Option<Answer>>>,
}

impl Subscriber {
    /// Runs until the client disconnects, its access ends, the query ends, or the node shuts down.
    async fn send_all(self, client: &EventStream, mut sent: Bytes) -> Result<(), Gone> {
        let mut answers = self.question.values.clone();
        let mut next = sent.clone();
        while !self.access.has_ended() {
            client.send(next).await?;
            let heartbeat_at = Instant::now() + HEARTBEAT;
            next = loop {
                tokio::select! {
                    changed = answers.changed() => changed.map_err(|_| Gone)?,
                    () = sleep_until(heartbeat_at) => break Bytes::from_static(b": still here\n\n"),
                    () = self.shared.stop.cancelled() => return Ok(()),
                    () = self.watch.left() => return Ok(()),
                    () = self.access.ended() => return Ok(()),
                }
                let newest = answers.borrow_and_update().clone();
                // Replace even an equal result, so that all subscribers share one copy.
                if let Some(answer) = newest.filter(|answer| answer.asked_at >= self.since)
                    && std::mem::replace(&mut sent, answer.event) != sent
                {
                    break sent.clone();
                }
            };
        }
        Ok(())
    }
}
