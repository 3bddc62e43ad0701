//! Runs a query again whenever its result may have changed, once for all of its subscribers.

use super::document::{self, view_for_document};
use super::page::{self, Outcome, Page, QueryText, queryable, too_many_queries};
use super::row_filter::RowFilter;
use super::wait::{accepts_any, check_watched, find_view, naming};
use crate::context::Context;
use crate::endpoints::documents;
use crate::protocol::{Code, Problem, request};
use crate::state::{Account, Charge, Purpose, QueryResult, RequestCharge, Shared, Signature, Turn};
use bytes::Bytes;
use quokka_core::EntityKey;
use quokka_engine::feed::EntityChanges;
use quokka_platform::access::Access;
use quokka_platform::metrics::count_live_query_run;
use quokka_views::collection::documents::type_of;
use quokka_views::definition::value::Value;
use quokka_views::offload::offload;
use quokka_views::query::compile::query_syntax::{self, Parameters};
use quokka_views::query::select::Select;
use quokka_views::sink::SinkError;
use quokka_views::sink::query::{Field, Test};
use quokka_views::{Epoch, LiveView, Reads};
use sha2::{Digest, Sha256};
use std::fmt::{self, Debug, Write};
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
    Query(Arc<LiveView>, QueryText),
    Row(Arc<LiveView>, String),
    Document(EntityKey),
}

/// The source of notifications for a subject.
enum Notifications {
    Rows(watch::Receiver<()>),
    Entity(EntityChanges),
}

/// A request that starts live queries.
#[derive(Clone)]
pub(super) struct Subscriber {
    pub(crate) shared: Arc<Shared>,
    pub(crate) access: Access,
    pub(crate) account: Arc<Account>,
}

impl Subscriber {
    pub(super) fn of(Context { shared, access, .. }: Context<'_>) -> Subscriber {
        let account = shared.quotas.account(access);
        Subscriber { shared: shared.clone(), access: access.clone(), account }
    }
}

/// A query, a row or a document that has subscribers.
pub(super) struct LiveQuery {
    /// The first subscriber, which is charged for the results. All others may see the same rows.
    first: Subscriber,
    subject: Subject,
    /// Whether a dead letter ends it.
    must_be_complete: bool,
    /// Taken before it waited for `min`.
    epoch: Epoch,
    pub(crate) signature: Signature,
    /// Held during each rerun.
    turn: Turn,
    /// For the caller's restriction, which is kept as a part of the query.
    _restriction: Option<Charge>,
}

/// A server-sent event, which counts as long as any subscriber holds it.
struct ChargedEvent {
    text: String,
    _charge: Charge,
}

impl AsRef<[u8]> for ChargedEvent {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

fn signature(parts: impl Debug) -> Signature {
    struct Hasher(Sha256);
    impl Write for Hasher {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            self.0.update(text);
            Ok(())
        }
    }
    let mut hasher = Hasher(Sha256::new());
    let _ = write!(hasher, "{parts:?}");
    hasher.0.finalize().into()
}

/// Removes the lists of names from a problem, because other subscribers may not see all of them.
fn for_all_subscribers(problem: Problem) -> Problem {
    match problem.code() {
        code @ (Code::UnknownView | Code::UnknownEntityType) => {
            Problem::new(code, problem.detail().to_owned())
        }
        _ => problem,
    }
}

/// Prepares a live query. Those run one after another, so a scan would delay all others.
fn followed(view: Arc<LiveView>, access: &Access, parameters: Parameters) -> Result<Page, Problem> {
    let page = Page::new(view, access, parameters)?;
    let Some(advice) = page.selects().find_map(Select::scan_advice) else { return Ok(page) };
    let detail = format!("a live query must be served entirely by an index: {advice}");
    Err(naming(Problem::new(Code::InvalidQuery, detail), page.view.name.as_str()))
}

impl LiveQuery {
    /// Validates a query or the read of a row, and waits for its `min`.
    pub(super) async fn of_view(
        subscriber: &Subscriber,
        (name, key): (&str, Option<&str>),
        query: &QueryText,
    ) -> Result<LiveQuery, Problem> {
        let Subscriber { shared, access, account } = subscriber;
        let app = &shared.app;
        let epoch = app.views.epoch();
        let (view, parameters) = if key.is_some() {
            (view_for_document(app, access, name, query.as_str()).await?, None)
        } else {
            let (view, parameters) = page::prepare(app, access, name, query).await?;
            (view, Some(parameters))
        };
        let min = match &parameters {
            Some(parameters) => (!parameters.min.is_empty()).then(|| parameters.min.join(",")),
            None => {
                let [min, _] = request::parameters(query.as_str(), ["min", "wait"])?;
                min.map(|list| list.into_owned())
            }
        };
        let must_be_complete = !accepts_any(&view, min.as_deref());
        let own = RowFilter::of(access, name, &view.definition)?;
        let charge = |own: &RowFilter| account.charge(Purpose::Start, own.weight());
        let _restriction = own.as_ref().map(charge).transpose()?;
        let (signature, page) = offload(query_syntax::weight(query.as_str()), || {
            let selected = parameters.as_ref().map(|it| {
                let facets =
                    Vec::from_iter(it.facets.iter().map(|it| (&it.name, it.fields.paths())));
                let shown = (it.shows_count, &it.projection, facets, &it.comparisons.warnings);
                (
                    &it.selection,
                    it.fields().paths(),
                    (it.limit, it.offset, it.shows_total),
                    &it.cursor,
                    shown,
                )
            });
            // Tests identify a column by its index, and a dropped view's generations are reused.
            let columns = &view.definition.columns;
            let source = (name, view.generation, columns, must_be_complete);
            let signature = signature((source, own, key, selected));
            (signature, parameters.map(|it| followed(view.clone(), access, it)))
        })
        .await;
        let page = page.transpose()?;
        let reads = page.map_or(Reads::Page, |page| page.reads());
        let turn = shared.subscriptions.turn(&view.definition.sink, reads);
        let subject = match key {
            Some(key) => Subject::Row(view, key.to_owned()),
            None => Subject::Query(view, query.clone()),
        };
        let first = subscriber.clone();
        Ok(LiveQuery { first, subject, must_be_complete, epoch, signature, turn, _restriction })
    }

    /// The caller must be allowed to read the entity.
    pub(super) fn of_document(subscriber: &Subscriber, entity: EntityKey) -> LiveQuery {
        LiveQuery {
            first: subscriber.clone(),
            signature: signature(entity.to_string()),
            subject: Subject::Document(entity),
            must_be_complete: false,
            epoch: subscriber.shared.app.views.epoch(),
            // No sink has this name.
            turn: subscriber.shared.subscriptions.turn("", Reads::Page),
            _restriction: None,
        }
    }

    /// Returns the result as a server-sent event. Drop the charge once it is outdated, because the
    /// slow clients that still hold it then may belong to other requests.
    pub(super) async fn run(&self, purpose: Purpose) -> Result<(Bytes, RequestCharge), Problem> {
        count_live_query_run();
        let (app, mut charge) = (&self.first.shared.app, self.first.account.charge(purpose, 0)?);
        let mut text = match &self.subject {
            Subject::Query(view, query) => {
                let (page, results) = self.first_page(view, query, purpose).await?;
                charge.raise_to(results.weight())?;
                page.render(&app.identity, results).await
            }
            Subject::Row(view, key) => {
                let found = document::find(view, &self.first.access, key).await?;
                document::row_response(view, key, found.as_ref(), None)
            }
            Subject::Document(entity) => documents::current(app, entity).await?,
        };
        if purpose == Purpose::Start
            && let Subject::Query(view, _) | Subject::Row(view, _) = &self.subject
            && !app.views.has_lasted(self.epoch, view).await.map_err(Problem::store)?
        {
            return Err(Problem::unavailable("the database failed over during the query"));
        }
        text.insert_str(0, "data: ");
        text.push_str("\n\n");
        text.shrink_to_fit();
        charge.raise_to(text.len())?;
        let of_request = charge.split();
        Ok((Bytes::from_owner(ChargedEvent { text, _charge: charge }), of_request))
    }

    /// Runs a query on this generation, or on the one that replaces it meanwhile.
    async fn first_page(
        &self,
        view: &Arc<LiveView>,
        query: &QueryText,
        purpose: Purpose,
    ) -> Result<(Page, Outcome), Problem> {
        let app = &self.first.shared.app;
        let mut generation = view.clone();
        loop {
            let page = self.page(&generation, query).await?;
            // Updates are limited by their turns, so they never wait for other queries.
            let slot = match purpose {
                Purpose::Start => {
                    Some(app.views.query_slot(page.reads()).await.ok_or_else(too_many_queries)?)
                }
                Purpose::Update => None,
            };
            let results = page.first(app, slot.as_ref()).await;
            drop(slot);
            // The rows of a replaced generation may have been removed before they were read.
            if !page::is_replaced(app, &generation) {
                return Ok((page, results?));
            }
            generation = find_view(app, &self.first.access, view.name.as_str()).await?;
        }
    }

    async fn page(&self, view: &Arc<LiveView>, query: &QueryText) -> Result<Page, Problem> {
        let parameters = page::parse(&self.first.shared.app, view, query).await?;
        followed(view.clone(), &self.first.access, parameters)
    }

    /// Switches to the current generation, and makes `notifications` report the changes from now
    /// on.
    async fn renew(&mut self, notifications: &mut Option<Notifications>) -> Result<(), Problem> {
        let app = &self.first.shared.app;
        if let Subject::Query(view, _) | Subject::Row(view, _) = &mut self.subject {
            if let Some(entity_type) = type_of(view.name.as_str()) {
                queryable(app, &self.first.access, entity_type)?;
            }
            let current = find_view(app, &self.first.access, view.name.as_str()).await?;
            if !current.is_same_generation(view) {
                *notifications = None;
            }
            *view = current;
        }
        let rows = |view: &LiveView, tests: &[_]| Notifications::Rows(app.views.watch(view, tests));
        let notifications = match (notifications, &self.subject) {
            (Some(notifications), _) => notifications,
            (none, Subject::Query(view, query)) => {
                none.insert(rows(view, self.page(view, query).await?.select.tests()))
            }
            (none, Subject::Row(view, key)) => {
                none.insert(rows(view, &[(Field::Key, Test::Equal(Value::Text(key.clone())))]))
            }
            (none, Subject::Document(entity)) => none
                .insert(Notifications::Entity(EntityChanges::new(app.feed.tail().clone(), entity))),
        };
        match notifications {
            Notifications::Rows(rows) => rows.mark_unchanged(),
            Notifications::Entity(entity) => entity.mark_unchanged(),
        }
        // A dead letter that is found after this check is notified.
        if self.must_be_complete
            && let Subject::Query(view, _) | Subject::Row(view, _) = &self.subject
        {
            check_watched(app, &self.first.access, view).await?;
        }
        Ok(())
    }

    /// Reruns the query when its result may have changed or a subscriber joins. Ends when no
    /// subscribers are left, or with its error after failing for [`FAILING_MAX`].
    pub(super) async fn rerun(
        mut self,
        results: watch::Sender<Option<QueryResult>>,
        joined: Arc<Notify>,
    ) {
        let (turns, mut notifications, mut failing_since) = (self.turn.clone(), None, None);
        let mut current = None;
        let (queried_at, problem) = loop {
            let waits_since = Instant::now();
            let mut turn = tokio::select! {
                biased;
                () = results.closed() => return,
                turn = turns.lock() => turn,
            };
            // Otherwise each query would wait in turn for a hung sink, the last one for hours.
            if turn.is_some_and(|given_up| given_up > waits_since) {
                let cause = SinkError::new("another live query timed out on the same sink");
                break (Instant::now(), Problem::sink(cause));
            }
            let queried_at = Instant::now();
            let query = async {
                self.renew(&mut notifications).await?;
                self.run(Purpose::Update).await
            };
            let outcome = query.await;
            let is_unavailable = |problem: &Problem| problem.code() == Code::StorageUnavailable;
            if outcome.as_ref().is_err_and(is_unavailable) && queried_at.elapsed() >= FAILING_MAX {
                *turn = Some(Instant::now());
            }
            drop(turn);
            let (event, charge) = match outcome {
                Ok(result) => result,
                Err(problem)
                    if failing_since.get_or_insert(queried_at).elapsed() >= FAILING_MAX =>
                {
                    break (queried_at, problem);
                }
                Err(_) => {
                    sleep(RETRY_EVERY).await;
                    continue;
                }
            };
            failing_since = None;
            current.replace(charge);
            results.send_replace(Some(QueryResult { queried_at, event: Ok(event) }));
            sleep(PAUSE_MIN.max(queried_at.elapsed() * REST_FACTOR)).await;
            let changed = async {
                match &mut notifications {
                    Some(Notifications::Rows(rows)) => drop(rows.changed().await),
                    Some(Notifications::Entity(entity)) => entity.changed().await,
                    None => {}
                }
            };
            tokio::select! {
                () = changed => {}
                () = joined.notified() => {}
                () = sleep(PAUSE_MAX) => {}
                () = results.closed() => return,
            }
        };
        let event = Err(Arc::new(for_all_subscribers(problem)));
        results.send_replace(Some(QueryResult { queried_at, event }));
    }
}
