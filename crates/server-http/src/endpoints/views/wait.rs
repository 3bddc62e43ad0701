//! Looks up a view, and waits until it has caught up with `min`.

use crate::endpoints::min_token::Min;
use crate::protocol::{Code, Problem, request};
use crate::state::App;
use quokka_core::feed_token::Cut;
use quokka_platform::access::{Access, Reach, Right};
use quokka_views::collection::documents::type_of;
use quokka_views::sink::SinkError;
use quokka_views::{Behind, LiveView};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The default time that a read waits for a view to catch up with `min`.
const WAIT: Duration = Duration::from_secs(2);
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The maximum value of `wait`.
const WAIT_MAX: Duration = Duration::from_secs(60);

pub(crate) async fn find_view(
    app: &App,
    access: &Access,
    name: &str,
) -> Result<Arc<LiveView>, Problem> {
    if !app.views.live().contains_key(name) && app.views.has_code(name) {
        app.views.wait_for_view(name, WAIT).await;
    }
    let shown = app.views.live();
    if !shown.contains_key(name) && app.views.has_code(name) {
        return Err(Problem::sink(SinkError::new("the view is not prepared yet")));
    }
    shown.get(name).cloned().ok_or_else(|| unknown_view(app, access, name))
}

pub(super) fn unknown_view(app: &App, access: &Access, name: &str) -> Problem {
    let shown = app.views.live();
    let names = shown.keys().map(|view| view.as_str());
    let names = names.filter(|view| type_of(view).is_none() && access.allows(Right::View(view)));
    Problem::new(Code::UnknownView, "this server has no view of that name")
        .with_text("view", name)
        .with_available(name, names)
}

/// Adds the name of the view to a problem, or that of its type if it is generated.
pub(super) fn naming(problem: Problem, view: &str) -> Problem {
    match type_of(view) {
        Some(entity_type) => problem.with_text("entity_type", entity_type),
        None => problem.with_text("view", view),
    }
}

/// The `min` that a read waits for, and its timeout.
#[derive(Debug, PartialEq)]
pub(super) struct Wait {
    pub(super) min: Option<String>,
    pub(super) time: Duration,
}

impl Wait {
    pub(super) fn new(min: Option<String>, time: Option<&str>) -> Result<Wait, Problem> {
        let time = time.map_or(Some(WAIT), |it| request::duration(it, WAIT_MAX));
        let form = "wait must be a duration from 0s to 1m, such as 2s";
        Ok(Wait { min, time: time.ok_or_else(|| Problem::invalid_query("wait", form))? })
    }

    /// Waits until the view has caught up with `min`, and returns its live generation.
    pub(super) async fn finish(
        self,
        app: &App,
        access: &Access,
        view: Arc<LiveView>,
    ) -> Result<Arc<LiveView>, Problem> {
        let (name, until) = (view.name.as_str(), Instant::now() + self.time);
        let behind = |detail: String| {
            naming(Problem::new(Code::ViewBehind, detail), name).with_retry_after(RETRY_AFTER)
        };
        if let Some(reason) = view.missing_history() {
            let detail = format!("the view is incomplete: {reason}");
            return Err(naming(Problem::new(Code::HistoryDropped, detail), name));
        }
        if type_of(name).is_some()
            && !app.views.wait_until_filled(&view, until).await.map_err(Problem::sink)?
        {
            return Err(behind("the documents are still being indexed; retry later".into()));
        }
        let Some(min) = self.min else { return Ok(view) };
        let min = Min::read(app.partitions.log(), &min)?;
        let roots = min.cuts.iter().filter_map(|cut| match cut {
            Cut::Answer(root) => Some(root),
            Cut::Entity(_) | Cut::Types(_) => None,
        });
        let heads = match (min.is_now, &Vec::from_iter(roots)[..]) {
            (false, []) => Ok(Vec::new()),
            (false, [root]) => app.views.committed_with(&view, root, until).await,
            // One read of the heads costs less than looking up the event of each token.
            _ => app.views.heads_of(&view, until).await,
        };
        let mut positions = min.positions(app.partitions.log());
        let heads = heads.map_err(Problem::store)?.into_iter();
        positions.extend(heads.map(|head| (head.partition, head.event_id)));
        let waited = app.views.wait(&view.name, &positions, until).await;
        match waited {
            Ok(Some(view)) => Ok(view),
            Ok(None) => find_view(app, access, view.name.as_str()).await,
            // The lag counts the events of other entities.
            Err(_)
                if type_of(name)
                    .is_some_and(|it| access.reach(Right::Read(it)) != Reach::Everything) =>
            {
                Err(behind("the view is behind min; retry, or wait longer".into()))
            }
            Err(Behind { events }) => {
                let detail =
                    format!("the view is {events} events behind min; retry, or wait longer");
                Err(behind(detail).with_number("lag_events", events))
            }
        }
    }
}
