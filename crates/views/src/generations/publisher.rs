//! Publishes a generation to external readers (`Sink::show`), and again whenever the state schema
//! of its type changes. Nothing is published otherwise, so nodes with different code never undo
//! each other's work in turns.
//!
//! quokka's own reads do not depend on this. Attempts run in tasks of their own, because replacing
//! an SQL view waits for the transactions that have read it. On a database server, a node replaces
//! one SQL view at a time, so that such waits take only one of its connections. SQLite waits for no
//! reader, but each reader parses the whole schema after a change, so there they share commits.

use crate::collection::documents;
use crate::collection::state_schema::StateSchema;
use crate::offload::offload;
use crate::sink::{Sink, SinkError};
use crate::views::Views;
use quokka_core::{EntityType, Json};
use quokka_platform::task::{self, Task};
use quokka_storage::store::{Dialect, ServerPin};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// How long updates wait for the first attempt, so that it usually ends before readers come.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// The pause after a failed attempt.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// A state schema, with the order of its fields.
type Schema = (Json, Vec<String>);

/// The publication of one generation.
pub(super) struct Publisher {
    views: Views,
    view: EntityType,
    /// The schema of the last attempt.
    schema: Option<Schema>,
    running: Option<Task<Outcome>>,
    /// Ends the running attempt if it still waits for its turn.
    withdraw: CancellationToken,
    /// `None` until the first attempt has ended.
    last: Option<Outcome>,
}

struct Outcome {
    /// Whether this attempt or an earlier one has published the generation, perhaps without fields.
    is_shown: bool,
    failure: Option<(SinkError, Instant)>,
}

impl Publisher {
    pub(super) fn new(views: Views, view: EntityType) -> Publisher {
        let withdraw = CancellationToken::new();
        Publisher { views, view, schema: None, running: None, withdraw, last: None }
    }

    /// Starts an attempt if one is due.
    pub(super) async fn publish(&mut self, sink: &Arc<dyn Sink>) {
        if self.running.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        self.finish().await;
        let is_changed = self.load_schema() | self.views.0.republish.lock().remove(&self.view);
        let is_due = match &self.last {
            Some(Outcome { failure: Some((_, at)), .. }) => at.elapsed() >= RETRY_AFTER,
            Some(_) => is_changed,
            None => true,
        };
        if is_due {
            let attempt = self.attempt(sink).run(self.withdraw.clone());
            self.running = Some(task::run(ServerPin::current().scope(attempt)));
            if self.last.is_none() {
                let _ = timeout(WAIT_MAX, self.finish()).await;
            }
        }
    }

    /// Publishes a generation that has a publisher of its own, which takes over after a failure.
    /// Returns whether readers have the generation.
    pub(super) async fn publish_once(
        mut self,
        sink: &Arc<dyn Sink>,
        stop: &CancellationToken,
    ) -> bool {
        self.load_schema();
        let outcome = self.attempt(sink).run(stop.clone()).await;
        if outcome.failure.is_some() {
            self.views.0.republish.lock().insert(self.view);
        }
        outcome.is_shown
    }

    /// Withdraws the running attempt, or waits for it if it has begun. Afterwards, the next one
    /// starts as if it were the first.
    pub(super) async fn reset(&mut self) {
        std::mem::take(&mut self.withdraw).cancel();
        self.finish().await;
        self.last = None;
    }

    fn attempt(&self, sink: &Arc<dyn Sink>) -> Attempt {
        Attempt {
            views: self.views.clone(),
            sink: sink.clone(),
            schema: self.schema.clone(),
            was_shown: self.last.as_ref().is_some_and(|last| last.is_shown),
        }
    }

    async fn finish(&mut self) {
        let Some(task) = &mut self.running else { return };
        let outcome = task.await.unwrap_or_else(|error| Outcome {
            is_shown: false,
            failure: Some((SinkError::new(error.to_string()), Instant::now())),
        });
        let was_failing = self.last.as_ref().is_some_and(|last| last.failure.is_some());
        if let Some((error, _)) = outcome.failure.as_ref().filter(|_| !was_failing) {
            let what = match outcome.is_shown {
                true => "cannot update the columns of the SQL view",
                false => "cannot publish the view to external readers",
            };
            tracing::warn!(view = %self.view, %error, "{what}; retrying");
        }
        (self.running, self.last) = (None, Some(outcome));
    }

    /// Takes the schema from the type's active code. Returns whether it has changed.
    fn load_schema(&mut self) -> bool {
        let handlers = self.views.handlers();
        let code = documents::type_of(self.view.as_str()).and_then(|name| handlers.get(name));
        let Some(code) = code else { return false };
        let description = code.description();
        let schema =
            description.schemas.state.as_ref().map(|it| (it, &description.field_order[..]));
        let is_changed = schema != self.schema.as_ref().map(|(text, order)| (text, &order[..]));
        if is_changed {
            self.schema = schema.map(|(text, order)| (text.clone(), order.to_vec()));
        }
        is_changed
    }
}

/// One attempt to publish a generation.
struct Attempt {
    views: Views,
    sink: Arc<dyn Sink>,
    schema: Option<Schema>,
    was_shown: bool,
}

impl Attempt {
    /// Does nothing if `withdraw` is cancelled while it waits for its turn.
    async fn run(self, withdraw: CancellationToken) -> Outcome {
        let is_in_database = self.sink.transactional().is_some();
        if !is_in_database || self.views.0.parts.store.dialect() == Dialect::Sqlite {
            return self.show().await;
        }
        match withdraw.run_until_cancelled(self.views.0.publishing.lock()).await {
            Some(_turn) => self.show().await,
            None => Outcome { is_shown: self.was_shown, failure: None },
        }
    }

    async fn show(&self) -> Outcome {
        let mut fields = Vec::new();
        if let Some((text, order)) = &self.schema {
            let list = || StateSchema::new(Some(text)).scalar_fields(order);
            fields = offload(text.as_str().len(), list).await;
        }
        let Err(error) = self.sink.show(&fields).await else {
            return Outcome { is_shown: true, failure: None };
        };
        // Readers must not stay with a replaced generation because of the fields.
        let is_shown = self.was_shown || (!fields.is_empty() && self.sink.show(&[]).await.is_ok());
        Outcome { is_shown, failure: Some((error, Instant::now())) }
    }
}
