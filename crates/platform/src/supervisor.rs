//! The supervisor of background components. Every task that runs for as long as its node or its
//! ownership lasts is a [`Component`].
//!
//! A component handles its own errors. If it panics, the supervisor logs and counts that, and
//! starts the component again after a pause, so a component must be able to start over from stored
//! state. Until it has run for a while without a panic, it is listed by [`failing`], which the
//! readiness check reports.
//!
//! A component that only one node should run, such as a view or a delivery, checks `Cluster::owns`.
//! The task of a live query is not a component, because it ends with its subscribers. Nor are the
//! threads that write to SQLite and summarize repeated log lines.

use crate::backoff::Backoff;
use crate::metrics;
use crate::task::{self, BoxFuture};
use parking_lot::Mutex;
use std::any::Any;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

/// The first and the longest pause before a restart.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// How long a component must run to count as recovered.
const RECOVERED_AFTER: Duration = Duration::from_secs(30);
/// The number of panics without a recovery at which an essential component makes the node unready.
const PANICS_MAX: u32 = 3;

/// The failures of this process. Each lasts as long as its supervisor keeps it.
static FAILURES: Mutex<Vec<Weak<Failure>>> = Mutex::new(Vec::new());

macro_rules! components {
    ($($(#[$doc:meta])* $component:ident = $name:literal;)*) => {
        /// A kind of background component.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Component {
            $($(#[$doc])* $component,)*
        }

        impl Component {
            const ALL: &[Component] = &[$(Component::$component),*];

            /// Its name in the log, the metrics and the readiness check.
            pub fn name(self) -> &'static str {
                match self {
                    $(Component::$component => $name,)*
                }
            }
        }
    };
}

components! {
    /// Moves old events to the archive.
    Archive = "archive";
    /// Serves the queue of bundles and transactions.
    Bundles = "bundles";
    /// Reloads certificates.
    Certificates = "certificates";
    /// Takes part in the cluster: heartbeats, elections and shard maps.
    Cluster = "cluster";
    /// Follows the active release, migrations and unique constraints.
    Code = "code";
    /// Serves the queue of a partition.
    Commands = "commands";
    /// Follows the resharding of Vitess.
    DatabaseShards = "database_shards";
    /// Sends deliveries, and measures their lag.
    Deliveries = "deliveries";
    /// Resumes erasures, and drops erased data from caches.
    Erasure = "erasure";
    /// Polls the end of the log.
    Feed = "feed";
    /// Keeps the connection to another node open.
    Forwarding = "forwarding";
    /// Refreshes the keys of an identity provider.
    JwtKeys = "jwt_keys";
    /// Migrates documents.
    Migrations = "migrations";
    /// Monitors the read replica.
    Replica = "replica";
    /// Checks whether the database has lost commits.
    RollbackCheck = "rollback_check";
    /// Runs timers and outgoing calls.
    Tasks = "tasks";
    /// Updates metrics and the pace, evicts idle rate limits, and checks pending tasks at startup.
    Upkeep = "upkeep";
    /// Updates views, and notifies their live queries.
    Views = "views";
}

impl Component {
    /// Whether the node cannot handle commands properly without it. Other components never make a
    /// node unready: a panic that depends on stored data would take every node out of service.
    fn is_essential(self) -> bool {
        matches!(
            self,
            Component::Cluster
                | Component::Code
                | Component::DatabaseShards
                | Component::RollbackCheck
        )
    }

    /// Runs the future that `start` returns, and another one after each panic, until one finishes.
    pub async fn run<F: Future<Output = ()> + Send>(self, mut start: impl FnMut() -> F) {
        let mut supervisor = Supervisor::new(self);
        while supervisor.attempt(start()).await.is_err() {}
    }

    /// Like [`Component::run`], in a task that ends when the handle is dropped. Each attempt gets a
    /// clone of `state`.
    pub fn spawn<S, F>(self, state: S, start: fn(S) -> F) -> AbortOnDropHandle<()>
    where
        S: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        AbortOnDropHandle::new(task::spawn(self.run(move || start(state.clone()))))
    }
}

/// Registers the panic counter of every component at 0.
pub fn register_metrics() {
    Component::ALL
        .iter()
        .for_each(|component| metrics::component_panics(component.name()).increment(0));
}

/// A component that has panicked, and has not recovered yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Failure {
    /// The component.
    pub component: Component,
    /// How often it has panicked since it last recovered.
    pub panics: u32,
}

impl Failure {
    /// Whether the node should get no requests.
    pub fn prevents_readiness(&self) -> bool {
        self.component.is_essential() && self.panics >= PANICS_MAX
    }
}

/// The components of this process that are failing, each with its worst failure.
pub fn failing() -> Vec<Failure> {
    let all: Vec<Failure> =
        FAILURES.lock().iter().filter_map(Weak::upgrade).map(|it| *it).collect();
    let worst = |component: &Component| {
        all.iter().filter(|it| it.component == *component).max_by_key(|it| it.panics)
    };
    Component::ALL.iter().filter_map(worst).copied().collect()
}

/// An attempt panicked. That has been reported, and the pause before the next one is over.
#[derive(Debug, PartialEq, Eq)]
pub struct Panicked;

/// Supervises one component. [`Component::run`] is simpler, but its attempts cannot borrow mutable
/// state.
pub struct Supervisor {
    component: Component,
    backoff: Backoff,
    failure: Option<Arc<Failure>>,
}

impl Supervisor {
    /// It takes no lock and sets no timer until the component panics.
    pub fn new(component: Component) -> Supervisor {
        Supervisor { component, backoff: Backoff::between(PAUSE_MIN, PAUSE_MAX), failure: None }
    }

    /// Runs the component once.
    pub fn attempt<'component>(
        &'component mut self,
        component: impl Future<Output = ()> + Send + 'component,
    ) -> BoxFuture<'component, Result<(), Panicked>> {
        // Boxed, so that the supervision is compiled once, and holds no copy of the component's
        // state.
        Box::pin(self.supervise(Box::pin(component)))
    }

    async fn supervise(&mut self, component: BoxFuture<'_, ()>) -> Result<(), Panicked> {
        let Err(message) = self.catch(component).await else { return Ok(()) };
        let panics = self.failure.as_ref().map_or(1, |failure| failure.panics.saturating_add(1));
        tracing::error!(
            job = self.component.name(),
            message,
            "a background job panicked; restarting it"
        );
        metrics::component_panics(self.component.name()).increment(1);
        let failure = Arc::new(Failure { component: self.component, panics });
        {
            let mut failures = FAILURES.lock();
            failures.retain(|other| other.strong_count() > 0);
            failures.push(Arc::downgrade(&failure));
        }
        self.failure = Some(failure);
        self.backoff.wait().await;
        Err(Panicked)
    }

    /// Runs the component, and notices when it has recovered. Returns the message of a panic.
    async fn catch(&mut self, mut component: BoxFuture<'_, ()>) -> Result<(), String> {
        let mut caught = poll_fn(|context| {
            match catch_unwind(AssertUnwindSafe(|| component.as_mut().poll(context))) {
                Ok(poll) => poll.map(Ok),
                Err(panic) => Poll::Ready(Err(message_of(&*panic))),
            }
        });
        if self.failure.is_some() {
            if let Ok(ended) = timeout(RECOVERED_AFTER, &mut caught).await {
                return ended;
            }
            tracing::info!(job = self.component.name(), "a background job has recovered");
            *self = Supervisor::new(self.component);
        }
        caught.await
    }
}

fn message_of(panic: &(dyn Any + Send)) -> String {
    let literal = panic.downcast_ref::<&str>().map(ToString::to_string);
    literal.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use metrics_exporter_prometheus::PrometheusBuilder;
    use std::future::pending;
    use std::sync::atomic::{AtomicU32, Ordering};
    use tokio::time::sleep;

    /// Starts a component whose first attempts panic. Tests share the failures, so each has its own
    /// component.
    fn start(component: Component, panics: u32) -> (AbortOnDropHandle<()>, Arc<AtomicU32>) {
        let attempts = Arc::new(AtomicU32::new(0));
        let task = component.spawn((attempts.clone(), panics), |(attempts, panics)| async move {
            assert!(attempts.fetch_add(1, Ordering::Relaxed) >= panics, "planted");
            pending().await
        });
        (task, attempts)
    }

    fn failure_of(component: Component) -> Option<Failure> {
        failing().into_iter().find(|failure| failure.component == component)
    }

    #[tokio::test(start_paused = true)]
    async fn a_job_is_restarted_counted_and_reported_until_it_has_recovered() {
        let recorder = PrometheusBuilder::new().build_recorder();
        let _recording = ::metrics::set_default_local_recorder(&recorder);
        let (_task, attempts) = start(Component::Code, 3);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(attempts.load(Ordering::Relaxed), 4);
        assert_eq!(
            failure_of(Component::Code),
            Some(Failure { component: Component::Code, panics: 3 })
        );
        let text = recorder.handle().render();
        assert!(text.contains(r#"quokka_job_panics_total{component="code"} 3"#), "{text}");
        sleep(RECOVERED_AFTER).await;
        assert_eq!((failure_of(Component::Code), attempts.load(Ordering::Relaxed)), (None, 4));
    }

    #[tokio::test(start_paused = true)]
    async fn a_job_that_keeps_panicking_backs_off_and_ends_with_its_handle() {
        let (task, attempts) = start(Component::Archive, u32::MAX);
        sleep(PAUSE_MAX * 10).await;
        assert!((10..40).contains(&attempts.load(Ordering::Relaxed)), "{attempts:?}");
        assert!(failure_of(Component::Archive).is_some());
        drop(task);
        sleep(PAUSE_MIN).await;
        assert_eq!(failure_of(Component::Archive), None);
    }

    #[tokio::test]
    async fn a_job_that_returns_is_not_restarted() {
        let mut attempts = 0;
        let start = || {
            attempts += 1;
            async {}
        };
        Component::Upkeep.run(start).await;
        assert_eq!((attempts, failure_of(Component::Upkeep)), (1, None));
    }
}
