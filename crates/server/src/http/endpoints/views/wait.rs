//! Looks up a view, and waits until it has caught up with a token.

use crate::http::endpoints::min_token;
use crate::http::protocol::{Code, Problem};
use crate::http::state::App;
use humantime_serde::re::humantime::parse_duration;
use quokka_core::feed_token::Cut;
use quokka_handler::uses;
use quokka_platform::access::{Access, Right};
use quokka_views::LiveView;
use quokka_views::sink::SinkError;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The default time that a read waits for a view to catch up with a token.
const WAIT: Duration = Duration::from_secs(2);
/// The maximum value of `wait`.
const WAIT_MAX: Duration = Duration::from_secs(60);

pub async fn find_view(app: &App, access: &Access, name: &str) -> Result<Arc<LiveView>, Problem> {
    if !app.views.live().contains_key(name) && app.views.has_code(name) {
        app.views.wait_for_view(name, WAIT).await;
    }
    let shown = app.views.live();
    if !shown.contains_key(name) && app.views.has_code(name) {
        return Err(Problem::sink(SinkError::new("the view is not prepared yet")));
    }
    let unknown = || {
        Problem::new(Code::UnknownView, "this server has no view of that name")
            .with_text("view", name)
    };
    shown.get(name).cloned().ok_or_else(|| {
        let names = shown.keys().map(|view| view.as_str());
        unknown().with_available(name, names.filter(|view| access.allows(Right::View(view))))
    })
}

/// The token that a read waits for, and its timeout.
#[derive(Debug, PartialEq)]
pub(super) struct Wait {
    pub(super) token: Option<String>,
    pub(super) time: Duration,
}

impl Wait {
    pub(super) fn new(token: Option<String>, time: Option<&str>) -> Result<Wait, Problem> {
        let time = match time.map(parse_duration) {
            None => WAIT,
            Some(Ok(time)) if time <= WAIT_MAX => time,
            Some(_) => {
                return Err(Problem::invalid_query(
                    "wait",
                    "wait must be a duration from 0s to 1m, such as 2s",
                ));
            }
        };
        Ok(Wait { token, time })
    }

    /// Waits until the view has caught up with the token, and returns its live generation.
    pub(super) async fn finish(
        self,
        app: &App,
        access: &Access,
        view: Arc<LiveView>,
    ) -> Result<Arc<LiveView>, Problem> {
        let Some(token) = self.token else { return Ok(view) };
        let (cut, until) =
            (min_token::read(app.partitions.log(), &token)?, Instant::now() + self.time);
        // A token does not say whether its command was a transaction.
        let mut callees = match &cut {
            Cut::Answer(root) => {
                uses::written_by(&app.partitions.handlers(), &root.partition.entity_type)
            }
            Cut::Entity(_) | Cut::Types(_) => Vec::new(),
        };
        callees.retain(|name| view.definition.is_from(name));
        let heads = app.views.current_heads(&callees, until).await.map_err(Problem::store)?;
        let mut places = min_token::places(app.partitions.log(), cut);
        places.extend(heads.into_iter().map(|head| (head.partition, head.event_id)));
        let waited = app.views.wait(&view.name, &places, until).await;
        match waited {
            Ok(Some(view)) => Ok(view),
            Ok(None) => find_view(app, access, view.name.as_str()).await,
            Err(behind) => {
                let problem = Problem::new(
                    Code::ViewBehind,
                    format!(
                        "the view is {} events behind the token; retry, or wait longer",
                        behind.events
                    ),
                );
                Err(problem
                    .with_text("view", view.name.as_str())
                    .with_number("lag_events", behind.events)
                    .with_retry_after(Duration::from_secs(1)))
            }
        }
    }
}
