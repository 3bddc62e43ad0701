//! Runs a query again whenever its result may have changed, once for all of its subscribers.

use super::document::{self, view_for_document};
use super::page::{self, Page};
use super::parameters::Parameters;
use super::row_filter::RowFilter;
use super::wait::{find_view, naming};
use crate::http::endpoints::documents;
use crate::http::protocol::{Code, Problem};
use crate::http::state::{Answer, Shared, Turn};
use bytes::Bytes;
use quokka_core::EntityKey;
use quokka_engine::feed::EntityChanges;
use quokka_platform::access::Access;
use quokka_platform::metrics::count_live_query_run;
use quokka_views::query::{Field, Test};
use quokka_views::value::Value;
use quokka_views::{LiveView, Reads};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

/// The minimum pause between two runs of a query, however many subscribers join.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The maximum pause, which bounds the effect of a change that quokka did not make.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The pause after a run, as a multiple of the run's duration.
const REST_FACTOR: u32 = 4;
/// How long a query may keep failing before its streams end, and the retry interval until then.
const FAILING_MAX: Duration = Duration::from_secs(5);
const RETRY_EVERY: Duration = Duration::from_millis(500);

/// What a live query reads. A view is in the generation that was read last.
enum Subject {
    Query(Arc<LiveView>, Option<String>),
    Row(Arc<LiveView>, String),
    Document(EntityKey),
}

/// The source of notifications for a subject.
enum News {
    Rows(watch::Receiver<()>),
    Entity(EntityChanges),
}

/// A query, a row or a document that has subscribers.
pub(super) struct LiveQuery {
    shared: Arc<Shared>,
    /// The access of the first subscriber. All others may see the same rows.
    access: Access,
    subject: Subject,
    /// Everything that the results depend on.
    pub signature: String,
    /// Held during each rerun.
    turn: Turn,
}

/// Prepares a live query. Those run one after another, so a scan would delay all others.
fn followed(view: Arc<LiveView>, access: &Access, parameters: Parameters) -> Result<Page, Problem> {
    let page = Page::new(view, access, parameters)?;
    let Some(advice) = page.select.scan_advice() else { return Ok(page) };
    let detail = format!("a live query must be served entirely by an index: {advice}");
    Err(naming(Problem::new(Code::InvalidQuery, detail), page.view.name.as_str()))
}

pub(super) fn no_room() -> Problem {
    let detail =
        "subscription results exceed the memory limit (limits.unread_max); request less data";
    Problem::overloaded(detail)
}

impl LiveQuery {
    /// Validates a query or the read of a row, and waits for its `min`.
    pub async fn of_view(
        shared: &Arc<Shared>,
        access: &Access,
        (name, key): (&str, Option<&str>),
        query: Option<&str>,
    ) -> Result<LiveQuery, Problem> {
        let app = &shared.app;
        let (view, parameters) = if key.is_some() {
            (view_for_document(app, access, name, query).await?, None)
        } else {
            let (view, parameters) = page::prepare(app, access, name, query).await?;
            (view, Some(parameters))
        };
        let own = RowFilter::of(access, name, &view.definition)?;
        let asked = parameters
            .as_ref()
            .map(|it| (&it.selection, it.fields.paths(), it.shows_count, it.limit, &it.cursor));
        // Tests identify a column by its index, and a dropped view's generations are reused.
        let columns = &view.definition.columns;
        let signature = format!("{:?}", (name, view.generation, columns, own, key, asked));
        let page = parameters.map(|it| followed(view.clone(), access, it)).transpose()?;
        let reads = page.map_or(Reads::Page, |page| page.select.reads());
        let turn = shared.subscriptions.turn(&view.definition.sink, reads);
        let subject = match key {
            Some(key) => Subject::Row(view, key.to_owned()),
            None => Subject::Query(view, query.map(str::to_owned)),
        };
        Ok(LiveQuery { shared: shared.clone(), access: access.clone(), subject, signature, turn })
    }

    /// The caller must be allowed to read the entity.
    pub fn of_document(shared: &Arc<Shared>, access: &Access, entity: EntityKey) -> LiveQuery {
        // No sink has this name.
        let (signature, turn) = (entity.to_string(), shared.subscriptions.turn("", Reads::Page));
        let subject = Subject::Document(entity);
        LiveQuery { shared: shared.clone(), access: access.clone(), subject, signature, turn }
    }

    /// Returns the result as a server-sent event.
    pub async fn run(&self) -> Result<Bytes, Problem> {
        count_live_query_run();
        let answer = match &self.subject {
            Subject::Query(view, query) => self.page(view, query)?.read(&self.shared.app).await?,
            Subject::Row(view, key) => {
                let found = document::find(view, &self.access, key).await?;
                document::answer(view, key, found.as_ref(), None)
            }
            Subject::Document(entity) => documents::current(&self.shared.app, entity).await?,
        };
        self.shared.subscriptions.event(&answer).ok_or_else(no_room)
    }

    fn page(&self, view: &Arc<LiveView>, query: &Option<String>) -> Result<Page, Problem> {
        followed(view.clone(), &self.access, page::parse(&self.shared.app, view, query.as_deref())?)
    }

    /// Switches to the current generation, and makes `news` report the changes from now on.
    async fn renew(&mut self, news: &mut Option<News>) -> Result<(), Problem> {
        let app = &self.shared.app;
        if let Subject::Query(view, _) | Subject::Row(view, _) = &mut self.subject {
            let current = find_view(app, &self.access, view.name.as_str()).await?;
            if !current.is_same_generation(view) {
                *news = None;
            }
            *view = current;
        }
        let rows = |view: &LiveView, tests: &[_]| News::Rows(app.views.watch(view, tests));
        let news = match (news, &self.subject) {
            (Some(news), _) => news,
            (none, Subject::Query(view, query)) => {
                none.insert(rows(view, self.page(view, query)?.select.tests()))
            }
            (none, Subject::Row(view, key)) => {
                none.insert(rows(view, &[(Field::Key, Test::Equal(Value::Text(key.clone())))]))
            }
            (none, Subject::Document(entity)) => {
                none.insert(News::Entity(EntityChanges::new(app.feed.tail().clone(), entity)))
            }
        };
        match news {
            News::Rows(rows) => rows.mark_unchanged(),
            News::Entity(entity) => entity.mark_unchanged(),
        }
        Ok(())
    }

    /// Reruns the query when its result may have changed or a subscriber joins. Ends when no
    /// subscribers are left, or after failing for [`FAILING_MAX`].
    pub async fn rerun(mut self, answers: watch::Sender<Option<Answer>>, joined: Arc<Notify>) {
        let (turns, mut news, mut failing_since) = (self.turn.clone(), None, None);
        loop {
            let waits_since = Instant::now();
            let mut turn = tokio::select! {
                biased;
                () = answers.closed() => return,
                turn = turns.lock() => turn,
            };
            // Otherwise each query would wait in turn for a hung sink, the last one for hours.
            if turn.is_some_and(|given_up| given_up > waits_since) {
                return;
            }
            let asked_at = Instant::now();
            let asked = async {
                self.renew(&mut news).await?;
                self.run().await
            };
            let asked = asked.await;
            if asked.is_err() && asked_at.elapsed() >= FAILING_MAX {
                *turn = Some(Instant::now());
            }
            drop(turn);
            let (Ok(event), Some(news)) = (asked, &mut news) else {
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
            let changed = async {
                match news {
                    News::Rows(rows) => drop(rows.changed().await),
                    News::Entity(entity) => entity.changed().await,
                }
            };
            tokio::select! {
                () = changed => {}
                () = joined.notified() => {}
                () = sleep(PAUSE_MAX) => {}
                () = answers.closed() => return,
            }
        }
    }
}
