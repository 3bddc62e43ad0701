//! `POST /v1/watch`: many live queries in one stream of server-sent events.
//!
//! The server keeps nothing between requests. To change the queries, a client sends a new request.

use super::live_query::{LiveQuery, Subscriber};
use super::page::{QueryText, queryable, view_in};
use super::subscribe::{Admission, EndOfEvents, Results, respond, results};
use super::wait::unknown_view;
use crate::context::Context;
use crate::policy::Types;
use crate::protocol::{Code, HttpResult, Media, Problem, RequestBody, RequestId, request};
use crate::routes::{Endpoint, Match};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use hyper::Method;
use quokka_core::Json;
use quokka_platform::access::Right;
use quokka_platform::task;
use quokka_views::collection::documents::type_of;
use quokka_views::collection::paths::{elements, members};
use quokka_views::offload::offload;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The most queries in one request.
const PATHS_MAX: usize = 100;

/// An entry of `paths`.
enum Wanted {
    Path(String),
    /// A body of `POST /v1/find`.
    Find(Json),
}

/// What the queries of a request share.
struct Request {
    subscriber: Subscriber,
    id: RequestId,
    /// Held while a query gets its first result, whose size is unknown until it has been read.
    starting: Mutex<()>,
    /// When it arrived.
    since: Instant,
}

/// Each event has the index of its query as its id. A query that fails ends with a problem, and
/// does not affect the others.
pub(crate) async fn watch(context: Context<'_>, body: impl RequestBody) -> HttpResult {
    context.parameters([])?;
    // `Accept` is ignored, because `curl --json` and many libraries send `application/json`.
    let body = context.read_body(body, Media::Json).await?;
    let paths = offload(body.len(), || parse(&body)).await?;
    context.count_items(paths.len())?;
    let request = Arc::new(Request {
        subscriber: Subscriber::of(context),
        id: context.request_id.clone(),
        starting: Mutex::default(),
        since: Instant::now(),
    });
    // The paths are admitted at once, because a slow client may delay their start.
    let each = paths.into_iter().enumerate().map(|(index, path)| {
        let admitted = request.admit(&path).map(|admission| (path, admission));
        request.clone().events(index, admitted).flatten_stream().boxed()
    });
    let connected = [Bytes::new(), Bytes::from_static(b": connected\n\n")];
    let events = stream::iter([connected]).chain(stream::select_all(each));
    Ok(respond(context, events, EndOfEvents::Completes))
}

fn parse(body: &[u8]) -> Result<Vec<Wanted>, Problem> {
    let text = Json::canonical(body).map_err(|error| Problem::malformed_json(&error))?;
    let wanted = |json: &str| match json.starts_with('{') {
        true => Some(Wanted::Find(Json::trusted(json.to_owned()))),
        false => serde_json::from_str(json).ok().map(Wanted::Path),
    };
    let paths: Option<Vec<Wanted>> = match &Vec::from_iter(members(text.as_str()).take(2))[..] {
        [(name, list)] if name == "paths" => {
            elements(list).take(PATHS_MAX + 1).map(wanted).collect()
        }
        _ => None,
    };
    let paths = paths.filter(|it| (1..=PATHS_MAX).contains(&it.len()));
    paths.ok_or_else(|| {
        let form = r#"{"paths":["/v1/entities/account/alice", …]}"#;
        Problem::invalid_request(format!("the body must be {form}, with 1 to {PATHS_MAX} paths"))
    })
}

fn split_query(path: &str) -> (&str, Option<&str>) {
    path.split_once('?').map_or((path, None), |(path, query)| (path, Some(query)))
}

impl Request {
    fn admit(&self, wanted: &Wanted) -> Result<Admission, Problem> {
        let bytes_max = self.subscriber.shared.app.options.header_bytes_max;
        let (path, query) = match wanted {
            Wanted::Path(path) if path.len() > bytes_max => return Err(Problem::uri_too_long()),
            Wanted::Path(path) => split_query(path),
            Wanted::Find(body) => ("", Some(body.as_str())),
        };
        Admission::new(&self.subscriber, path, query)
    }

    async fn events(
        self: Arc<Request>,
        index: usize,
        admitted: Result<(Wanted, Admission), Problem>,
    ) -> BoxStream<'static, [Bytes; 2]> {
        let head = move |name| Bytes::from(format!("id: {index}\nevent: {name}\n"));
        // In a task of its own, because it holds slots that a slow client must not block.
        let (request, result) = (self.clone(), head("result"));
        let starting = task::run(async move {
            let (path, admission) = admitted?;
            request.start(&path, admission).await
        });
        let started = starting.abort_on_drop().await;
        let results = started
            .unwrap_or_else(|error| Err(Problem::internal(error.to_string())))
            .unwrap_or_else(|problem| stream::iter([Err(Arc::new(problem))]).boxed());
        let event = move |outcome: Result<Bytes, Arc<Problem>>| match outcome {
            Ok(event) => [result.clone(), event],
            Err(problem) => {
                let mut data = String::from("data: ");
                problem.write_line(&mut data, &self.id);
                [head("problem"), Bytes::from(data + "}\n\n")]
            }
        };
        results.map(event).boxed()
    }

    async fn start(&self, path: &Wanted, admission: Admission) -> Result<Results, Problem> {
        let shared = &self.subscriber.shared;
        let query = shared.with_active_code(self.since, || self.query(path)).await?;
        let _turn = self.starting.lock().await;
        results(shared, query, admission).await
    }

    /// Authorizes and validates a query as a request for it would.
    async fn query(&self, wanted: &Wanted) -> Result<LiveQuery, Problem> {
        use Endpoint::{ListEntities, QueryView, ReadEntity, ViewRow};
        let subscriber @ Subscriber { shared, access, .. } = &self.subscriber;
        let app = &shared.app;
        let (path, query) = match wanted {
            Wanted::Path(path) => split_query(path),
            Wanted::Find(body) => {
                let (view, text) = (view_in(app, access, body)?, QueryText::Body(body.clone()));
                return LiveQuery::of_view(subscriber, (&view, None), &text).await;
            }
        };
        let text = &QueryText::of_url(query);
        let found = Match::find(&Method::GET, path)
            .filter(|it| [ListEntities, ReadEntity, QueryView, ViewRow].contains(&it.endpoint));
        let found = found.ok_or_else(|| {
            Problem::new(
                Code::NotFound,
                "only documents, types, views and their rows can be watched",
            )
        })?;
        if !found.needs().is_met_by(access) {
            return Err(Problem::forbidden());
        }
        let [name, id, _] = found.parameters();
        match found.endpoint {
            ReadEntity => {
                // It is read from the primary, which has every event.
                request::parameters(query, ["min"])?;
                let find = |types: &Types<'_>| types.entity(name, id, Right::Read(name));
                let entity = shared.resolve(access, self.since, find).await?;
                Ok(LiveQuery::of_document(subscriber, entity))
            }
            ListEntities => {
                let view = queryable(app, access, name)?;
                LiveQuery::of_view(subscriber, (view.as_str(), None), text).await
            }
            _ if type_of(name).is_some() => Err(unknown_view(app, access, name)),
            endpoint => {
                let key = (endpoint == ViewRow).then_some(id);
                LiveQuery::of_view(subscriber, (name, key), text).await
            }
        }
    }
}
