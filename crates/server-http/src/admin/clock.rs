//! `/v1/admin/clock`: reads and moves the clock of a test server.

use crate::context::Context;
use crate::endpoints::reads;
use crate::protocol::{HttpResult, Media, Problem, RequestBody, body, uncached};
use crate::state::App;
use humantime_serde::re::humantime::parse_duration;
use quokka_core::Json;
use quokka_core::event_json::time_text;
use quokka_engine::feed::{Rejected, Scope, Selection, Since};
use quokka_platform::clock;
use serde::Deserialize;
use std::ops::Range;

/// The years 1971 to 2261, in microseconds. Views order changes by a 64-bit count of nanoseconds
/// since 1970, in which 0 means "never".
const TIMES: Range<i64> = 31_536_000_000_000..9_214_646_400_000_000;

/// The request body.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Move {
    Now(String),
    Advance(String),
}

/// `GET /v1/admin/clock`.
pub(crate) fn show(context: Context<'_>) -> HttpResult {
    context.parameters([])?;
    Ok(uncached(body::response(format!(r#"{{"now":"{}"}}"#, time_text(clock::now_micros())))))
}

/// `POST /v1/admin/clock`.
pub(crate) async fn change(context: Context<'_>, body: impl RequestBody) -> HttpResult {
    let app = context.app;
    context.parameters([])?;
    let text = context.read_body(body, Media::Json).await?;
    let text = Json::canonical(&text).map_err(|error| Problem::malformed_json(&error))?;
    let form = r#"the body must be {"now":"2027-01-01T00:00:00Z"} or {"advance":"10m"}"#;
    match text.parse().map_err(|_| Problem::invalid_request(form))? {
        Move::Now(time) => {
            let form =
                "now must be an RFC 3339 timestamp with an offset, such as 2027-01-01T00:00:00Z";
            let time = reads::microseconds(&time).ok_or_else(|| Problem::invalid_request(form))?;
            check_range(time)?;
            if let Some(newest) = newest_event(app).await?.filter(|newest| time <= *newest) {
                return Err(Problem::invalid_request(format!(
                    "the clock must be later than the newest event ({}), because ?at= and views \
                     rely on increasing event times; use a later time, or advance the clock",
                    time_text(newest)
                )));
            }
            clock::set(time);
            app.tasks.advance_clock(0).await.map_err(Problem::store)?;
        }
        Move::Advance(by) => {
            let form = "advance must be a positive duration, such as 10m or 30days";
            let by = parse_duration(&by).map_err(|_| Problem::invalid_request(form))?;
            let by = i64::try_from(by.as_micros()).unwrap_or(i64::MAX);
            check_range(clock::now_micros().saturating_add(by))?;
            app.tasks.advance_clock(by).await.map_err(Problem::store)?;
        }
    }
    show(context)
}

/// Moves a movable clock past the newest event, which an earlier run may have recorded in the
/// future.
pub async fn catch_up(app: &App) {
    if clock::is_movable()
        && let Ok(Some(newest)) = newest_event(app).await
        && newest >= clock::now_micros()
    {
        clock::set(newest + 1000);
        tracing::warn!(
            now = time_text(newest),
            "the clock was set to the time of the newest event"
        );
    }
}

fn check_range(time: i64) -> Result<(), Problem> {
    match TIMES.contains(&time) {
        true => Ok(()),
        false => Err(Problem::invalid_request("the clock must be within the years 1971 to 2261")),
    }
}

/// The commit time of the newest event of any type, if there is one.
async fn newest_event(app: &App) -> Result<Option<i64>, Problem> {
    let all = Scope::Types(app.partitions.handlers().keys().cloned().collect());
    let selection = Selection { rejected: Rejected::Shown, entities: None };
    let page = app.feed.back(all, &Since::Now, selection, 1).await.map_err(Problem::feed)?;
    Ok(page.events.first().map(|newest| newest.entry.stored.committed_at))
}
