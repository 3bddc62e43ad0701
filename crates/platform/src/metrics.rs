//! Prometheus metrics: their names, help texts and handles.
//!
//! Create a handle once and keep it, because looking a metric up by its labels costs more than
//! updating it. Labels come from fixed sets, such as the entity types and commands of the active
//! handlers, and never from a caller's input. Counters are registered at 0, or `increase()` would
//! miss the first failure.

mod calls;
mod commands;
mod followers;
mod load;
mod names;
pub mod node;
mod process;
mod replica;
mod requests;
mod spans;
mod tasks;
pub mod timeline;

pub use calls::{HookOutcome, count_call, expect_calls};
pub use commands::{CommandCounters, CommandOutcome, handler_usage};
pub use followers::{DeliveryMetrics, count_live_query_run};
pub use load::{ShedCounters, ShedReason};
pub(crate) use load::{record_pace, record_pauses};
pub use replica::ReplicaMetrics;
pub use requests::RequestMetrics;
pub(crate) use spans::SpanMetrics;
pub use tasks::{TaskGauges, TaskOutcome, count_failed_task_command};

use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};
use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle};
use names::*;
use quokka_core::EntityType;
use std::collections::BTreeMap;
use std::time::Duration;

const SECONDS_BUCKETS: &[f64] =
    &[0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0];
const ROWS_BUCKETS: &[f64] = &[1.0, 2.0, 5.0, 10.0, 20.0, 50.0, 100.0, 200.0, 500.0, 1000.0];

/// How often histogram samples are aggregated, so that they do not accumulate if the metrics are
/// never scraped.
const UPKEEP: Duration = Duration::from_secs(5);

/// Installs the global recorder of this process. Fails if called twice.
pub fn install() -> Result<PrometheusHandle, BuildError> {
    let handle = builder()?.install_recorder()?;
    describe();
    Ok(handle)
}

fn builder() -> Result<PrometheusBuilder, BuildError> {
    PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Suffix("_seconds".into()), SECONDS_BUCKETS)?
        .set_buckets_for_metric(Matcher::Full(BATCH_ROWS.into()), ROWS_BUCKETS)
}

fn describe() {
    describe_all();
    node::describe();
    process::describe();
    tasks::start_at_zero();
    followers::start_at_zero();
}

/// Renders the metrics, sorted by name and labels so that two scrapes can be compared line by line.
pub fn render(handle: &PrometheusHandle) -> String {
    sorted(&handle.render())
}

/// Sorts an exposition: its blocks, which begin with `# HELP` and `# TYPE`, by the metric's name,
/// and the lines of each by their labels. The buckets of one histogram stay in their order, before
/// its sum and count.
fn sorted(text: &str) -> String {
    let mut blocks: BTreeMap<&str, (Vec<&str>, Vec<&str>)> = BTreeMap::new();
    let mut name = "";
    for line in text.lines().filter(|line| !line.is_empty()) {
        if let Some(rest) = line.strip_prefix("# ") {
            name = rest.split(' ').nth(1).unwrap_or_default();
            blocks.entry(name).or_default().0.push(line);
        } else {
            blocks.entry(name).or_default().1.push(line);
        }
    }
    let mut out = String::with_capacity(text.len());
    for (head, mut lines) in blocks.into_values() {
        lines.sort_by_cached_key(|line| labels(line));
        for line in head.into_iter().chain(lines) {
            out.push_str(line);
            out.push('\n');
        }
    }
    out
}

/// The labels of a line, without the bound of a bucket.
fn labels(line: &str) -> String {
    let labels = line
        .split_once('{')
        .and_then(|(_, rest)| rest.rsplit_once('}'))
        .map_or("", |(labels, _)| labels);
    match labels.rsplit_once("le=\"") {
        Some((before, _)) if before.is_empty() || before.ends_with(',') => {
            before.trim_end_matches(',').to_owned()
        }
        _ => labels.to_owned(),
    }
}

/// Runs for ever; see [`UPKEEP`].
pub async fn upkeep(handle: PrometheusHandle) {
    let mut interval = tokio::time::interval(UPKEEP);
    loop {
        interval.tick().await;
        handle.run_upkeep();
    }
}

/// Why a node handled a command that another node owns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fallback {
    /// The owner could not be reached.
    Unreachable,
    /// It was forwarded, but the owner disconnected, shut down, or had no database.
    HandedBack,
}

/// The counter of rollbacks of the log.
pub fn log_rollbacks() -> Counter {
    counter!(LOG_ROLLBACKS)
}

/// The counter of panics of a background component.
pub(crate) fn component_panics(component: &'static str) -> Counter {
    counter!(JOB_PANICS_TOTAL, "component" => component)
}

pub(crate) fn invariant_violations(invariant: &'static str) -> Counter {
    counter!(INVARIANT_VIOLATIONS_TOTAL, "invariant" => invariant)
}

/// Counts forwarded commands and bundles.
#[derive(Debug)]
pub struct ForwardMetrics {
    forwarded: Counter,
    unreachable: Counter,
    handed_back: Counter,
}

impl ForwardMetrics {
    /// Registers the counters at 0.
    pub fn new() -> ForwardMetrics {
        let [unreachable, handed_back] = ["unreachable", "handed_back"]
            .map(|reason| counter!(FALLBACKS_TOTAL, "reason" => reason));
        ForwardMetrics { forwarded: counter!(FORWARDED_TOTAL), unreachable, handed_back }
    }

    /// Counts a response from the owner.
    pub fn forwarded(&self) {
        self.forwarded.increment(1);
    }

    /// Counts a command or bundle that is handled locally instead.
    pub fn fell_back(&self, reason: Fallback) {
        match reason {
            Fallback::Unreachable => self.unreachable.increment(1),
            Fallback::HandedBack => self.handed_back.increment(1),
        }
    }
}

impl Default for ForwardMetrics {
    fn default() -> ForwardMetrics {
        ForwardMetrics::new()
    }
}

/// The metrics of a node's role in its cluster.
#[derive(Debug)]
pub struct ClusterMetrics {
    shards_owned: Gauge,
    is_leader: Gauge,
    map_epoch: Gauge,
    map_age: Gauge,
}

impl ClusterMetrics {
    /// Registers the gauges at 0.
    pub fn new() -> ClusterMetrics {
        ClusterMetrics {
            shards_owned: gauge!(SHARDS_OWNED),
            is_leader: gauge!(IS_LEADER),
            map_epoch: gauge!(MAP_EPOCH),
            map_age: gauge!(MAP_AGE),
        }
    }

    /// Records the node's current shard map, and how many shards it owns in it.
    pub fn follow(&self, epoch: u64, shards_owned: usize) {
        self.map_epoch.set(epoch as f64);
        self.shards_owned.set(shards_owned as f64);
    }

    /// Records whether the node is the leader.
    pub fn lead(&self, leads: bool) {
        self.is_leader.set(if leads { 1.0 } else { 0.0 });
    }

    /// Records the age of the shard map.
    pub fn age(&self, age: Duration) {
        self.map_age.set(age.as_secs_f64());
    }
}

impl Default for ClusterMetrics {
    fn default() -> ClusterMetrics {
        ClusterMetrics::new()
    }
}

/// The progress metrics of a view.
#[derive(Debug)]
pub struct ViewMetrics {
    lag_events: Gauge,
    lag_seconds: Gauge,
    dead_letters: Gauge,
}

impl ViewMetrics {
    /// The metrics of the view with this name.
    pub fn new(view: &EntityType) -> ViewMetrics {
        let view = view.to_string();
        let (lag_events, lag_seconds) = (
            gauge!(VIEW_LAG_EVENTS, "view" => view.clone()),
            gauge!(VIEW_LAG_SECONDS, "view" => view.clone()),
        );
        ViewMetrics {
            lag_events,
            lag_seconds,
            dead_letters: gauge!(VIEW_DEAD_LETTERS, "view" => view),
        }
    }

    /// Records the lag, in events and in time, and the number of dead letters.
    pub fn set(&self, lag_events: u64, lag: Duration, dead_letters: u64) {
        self.lag_events.set(lag_events as f64);
        self.lag_seconds.set(lag.as_secs_f64());
        self.dead_letters.set(dead_letters as f64);
    }
}

/// Counts a value that a generated view stored as null, because it does not fit its column.
pub fn count_unfit_values(view: &EntityType) {
    counter!(VIEW_UNFIT_VALUES_TOTAL, "view" => view.to_string()).increment(1);
}

/// The metrics of the archive.
#[derive(Debug)]
pub struct ArchiveMetrics {
    /// Events that were archived.
    pub events: Counter,
    /// The bytes of their files.
    pub bytes: Counter,
    /// Reads and writes that failed.
    pub failures: Counter,
    /// Cache hits.
    pub hits: Counter,
    /// Cache misses.
    pub misses: Counter,
    /// The age of the oldest event that is not archived.
    pub oldest: Gauge,
}

impl ArchiveMetrics {
    /// Registers the metrics at 0.
    pub fn new() -> ArchiveMetrics {
        ArchiveMetrics {
            events: counter!(ARCHIVE_EVENTS),
            bytes: counter!(ARCHIVE_BYTES),
            failures: counter!(ARCHIVE_FAILURES),
            hits: counter!(ARCHIVE_HITS),
            misses: counter!(ARCHIVE_MISSES),
            oldest: gauge!(ARCHIVE_OLDEST),
        }
    }
}

impl Default for ArchiveMetrics {
    fn default() -> ArchiveMetrics {
        ArchiveMetrics::new()
    }
}

/// Why an append did not succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Conflict {
    /// Another writer took an event id.
    Position,
    /// Another writer took a version or a command id.
    Key,
    /// The database aborted the statement after a deadlock or a lock wait timeout.
    Interrupted,
    /// The connection was lost or timed out. The statement is retried to learn the outcome.
    Unknown,
}

/// Why the result of a transaction's run was discarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Discarded {
    /// It needed an entity or a unique value that was not loaded, or was stale.
    Cold,
    /// It saw the changes of a discarded run.
    Dependent,
    /// Its group could not commit.
    Conflict,
    /// It was too slow for its group.
    Slow,
}

/// The metrics of batches. Create them once; all partitions share them.
#[derive(Debug, Clone)]
pub struct BatchMetrics {
    /// Events in one statement.
    pub rows: Histogram,
    /// Seconds until they were durable.
    pub commit_seconds: Histogram,
    /// Runs of transactions, including discarded ones.
    pub transaction_runs: Counter,
    transaction_reruns: Counter,
    discarded: [Counter; 4],
    conflicts: [Counter; 4],
}

impl BatchMetrics {
    /// Handles to the metrics of batches.
    pub fn new() -> BatchMetrics {
        BatchMetrics {
            rows: histogram!(BATCH_ROWS),
            commit_seconds: histogram!(COMMIT_SECONDS),
            transaction_runs: counter!(TRANSACTION_RUNS_TOTAL),
            transaction_reruns: counter!(TRANSACTION_RERUNS_TOTAL),
            discarded: ["cold", "dependent", "conflict", "slow"]
                .map(|reason| counter!(TRANSACTION_DISCARDED_TOTAL, "reason" => reason)),
            conflicts: ["position", "key", "interrupted", "unknown"]
                .map(|reason| counter!(CONFLICTS_TOTAL, "reason" => reason)),
        }
    }

    /// Counts a discarded run of a transaction.
    pub fn discard(&self, reason: Discarded) {
        self.discarded[reason as usize].increment(1);
        if matches!(reason, Discarded::Cold | Discarded::Dependent) {
            self.transaction_reruns.increment(1);
        }
    }

    /// Counts a conflict.
    pub fn conflict(&self, reason: Conflict) {
        self.conflicts[reason as usize].increment(1);
    }
}

impl Default for BatchMetrics {
    fn default() -> BatchMetrics {
        BatchMetrics::new()
    }
}

/// Commands waiting in all queues; set whenever the metrics are read.
pub fn queue_depth() -> Gauge {
    gauge!(QUEUE_DEPTH)
}

/// Age of the oldest append in flight, in seconds; set whenever the metrics are read.
pub fn oldest_append() -> Gauge {
    gauge!(OLDEST_APPEND)
}

/// The metrics of the feed. Create them once.
#[derive(Debug, Clone)]
pub struct FeedMetrics {
    /// Requests that are being served or are waiting for events.
    pub followers: Gauge,
    /// Events delivered.
    pub events: Counter,
}

impl FeedMetrics {
    /// Handles to the metrics of the feed.
    pub fn new() -> FeedMetrics {
        FeedMetrics { followers: gauge!(FEED_FOLLOWERS), events: counter!(FEED_EVENTS) }
    }
}

impl Default for FeedMetrics {
    fn default() -> FeedMetrics {
        FeedMetrics::new()
    }
}

/// The metrics of tailing the log.
pub struct TailMetrics {
    /// Failed polls of the log.
    pub faults: Counter,
    /// Bytes of events kept in memory.
    pub memory: Gauge,
}

impl TailMetrics {
    /// Handles to these metrics.
    pub fn new() -> TailMetrics {
        TailMetrics { faults: counter!(FEED_FAULTS), memory: gauge!(FEED_MEMORY) }
    }
}

impl Default for TailMetrics {
    fn default() -> TailMetrics {
        TailMetrics::new()
    }
}

/// Open HTTP connections.
pub fn connections() -> Gauge {
    gauge!(CONNECTIONS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quokka_core::CommandName;

    #[test]
    fn metrics_are_shown_with_their_names_and_unknown_commands_share_one_label() {
        let recorder = builder().unwrap().build_recorder();
        let handle = recorder.handle();
        metrics::with_local_recorder(&recorder, || {
            describe();
            let (charge, odd) = (CommandName::trusted("charge"), CommandName::trusted("odd"));
            let unused = CommandName::trusted("unused");
            let counters =
                CommandCounters::new(&EntityType::trusted("account"), [&charge, &unused]);
            counters.count(&charge, CommandOutcome::Accepted, Duration::from_millis(3));
            counters.count(&odd, CommandOutcome::Refused, Duration::from_millis(3));
            counters.count(
                &CommandName::trusted("odder"),
                CommandOutcome::Refused,
                Duration::from_millis(3),
            );
            let batches = BatchMetrics::new();
            batches.rows.record(7.0);
            batches.commit_seconds.record(0.004);
            batches.conflict(Conflict::Key);
            queue_depth().set(4.0);
        });
        let text = render(&handle);
        for line in [
            r#"quokka_commands_total{type="account",command="charge",outcome="accepted"} 1"#,
            r#"quokka_commands_total{type="account",command="(unknown)",outcome="refused"} 2"#,
            r#"quokka_command_seconds_bucket{le="0.005"} 3"#,
            r#"quokka_command_seconds_count 3"#,
            r#"quokka_batch_rows_bucket{le="10"} 1"#,
            r#"quokka_commit_seconds_bucket{le="0.002"} 0"#,
            r#"quokka_conflicts_total{reason="key"} 1"#,
            r#"quokka_conflicts_total{reason="position"} 0"#,
            r#"quokka_commands_total{type="account",command="charge",outcome="rejected"} 0"#,
            r#"quokka_command_duration_seconds_count{type="account",command="charge"} 1"#,
            "quokka_queue_depth 4",
            "# TYPE quokka_command_seconds histogram",
            "# HELP quokka_queue_depth Commands waiting in all queues.",
        ] {
            assert!(text.lines().any(|shown| shown == line), "{line} is not in\n{text}");
        }
        assert!(!text.contains("odd"), "{text}");
        let unused = Vec::from_iter(text.lines().filter(|line| line.contains("unused")));
        assert_eq!(unused.len(), 7, "only the counters of its outcomes: {unused:?}");
    }

    #[test]
    fn metrics_are_sorted_and_stay_with_their_help() {
        let text = "# HELP b Second.\n# TYPE b counter\nb{x=\"2\"} 1\nb{x=\"10\"} 3\nb{x=\"1\"} 2\n\n# HELP a First.\n# TYPE a histogram\n\
            a_bucket{c=\"y\",le=\"5\"} 1\na_bucket{c=\"y\",le=\"+Inf\"} 1\na_sum{c=\"y\"} 3\na_count{c=\"y\"} 1\n\
            a_bucket{c=\"x\",le=\"5\"} 0\na_bucket{c=\"x\",le=\"10\"} 0\na_sum{c=\"x\"} 0\na_count{c=\"x\"} 0\n\n";
        let expected = "# HELP a First.\n# TYPE a histogram\n\
            a_bucket{c=\"x\",le=\"5\"} 0\na_bucket{c=\"x\",le=\"10\"} 0\na_sum{c=\"x\"} 0\na_count{c=\"x\"} 0\n\
            a_bucket{c=\"y\",le=\"5\"} 1\na_bucket{c=\"y\",le=\"+Inf\"} 1\na_sum{c=\"y\"} 3\na_count{c=\"y\"} 1\n\
            # HELP b Second.\n# TYPE b counter\nb{x=\"1\"} 2\nb{x=\"10\"} 3\nb{x=\"2\"} 1\n";
        assert_eq!(sorted(text), expected);
    }
}
