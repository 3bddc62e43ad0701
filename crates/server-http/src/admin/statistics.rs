//! A summary of the metrics of all nodes, for the console.

use super::cluster::{ask_others, read_node_request};
use super::monitoring::render_metrics;
use crate::context::Context;
use crate::protocol::{HttpResult, RequestBody, json, uncached};
use crate::routes::STATISTICS_PATH;
use crate::state::Shared;
use quokka_platform::metrics::CommandOutcome;
use quokka_platform::metrics::timeline::{self, INTERVAL_SECONDS, Timeline};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The metrics that are shown for each node.
const GAUGES: [&str; 12] = [
    "quokka_queue_depth",
    "quokka_background_share",
    "quokka_background_step_seconds",
    "quokka_background_limited{reason=\"latency\"}",
    "quokka_background_limited{reason=\"throughput\"}",
    "quokka_storage_connections",
    "quokka_storage_connections_max",
    "quokka_http_connections",
    "quokka_http_connections_max",
    "quokka_feed_followers",
    "quokka_feed_followers_max",
    "process_resident_memory_bytes",
];
/// This one is shown for each node too, as the sum over all types and reasons.
const SHED: &str = "quokka_commands_shed_total";

/// Counters that can be added up across nodes. The key is an outcome, the bound of a latency
/// bucket, or else the name of the metric.
type Sums = BTreeMap<String, f64>;

/// The statistics of one node.
#[derive(Default, Serialize, Deserialize)]
struct Report {
    gauges: BTreeMap<String, f64>,
    /// By `type.command`.
    commands: BTreeMap<String, Sums>,
    timeline: Timeline,
}

impl Report {
    async fn of_this_node(shared: &Shared) -> Report {
        let mut report = Report { timeline: timeline::last_hour(), ..Report::default() };
        render_metrics(shared).await.lines().for_each(|line| _ = report.add_sample(line));
        report
    }

    /// Takes a line in the format of Prometheus.
    fn add_sample(&mut self, line: &str) -> Option<()> {
        let (series, value) = line.rsplit_once(' ')?;
        let value: f64 = value.parse().ok()?;
        if GAUGES.contains(&series) {
            self.gauges.insert(series.into(), value);
        }
        let (name, labels) = series.strip_suffix('}').filter(|_| value > 0.0)?.split_once('{')?;
        if name == SHED {
            *self.gauges.entry(SHED.into()).or_default() += value;
        }
        let label = |wanted| {
            let mut pairs = labels.split(',').filter_map(|pair| pair.split_once('='));
            pairs.find(|(name, _)| *name == wanted).map(|(_, value)| value.trim_matches('"'))
        };
        let key = label("outcome").or(label("le")).unwrap_or(name);
        let sums = self.commands.entry(format!("{}.{}", label("type")?, label("command")?));
        sums.or_default().insert(key.into(), value).map(drop)
    }
}

fn command((name, sums): (&String, &Sums)) -> Value {
    let sum = |key: &str| sums.get(key).copied().unwrap_or(0.0);
    let count = |key: &str| sum(key) as u64;
    let timed = sum("quokka_command_duration_seconds_count");
    let enough = sums.iter().filter(|(_, count)| **count >= timed * 0.99);
    // What is not finite becomes null.
    json!({
        "command": name,
        "accepted": count("accepted"),
        "rejected": count("rejected"),
        "replayed": count("replayed"),
        "refused": count("refused"),
        "failed": CommandOutcome::FAILURES.iter().map(|it| count(it.label())).sum::<u64>(),
        "mean_seconds": sum("quokka_command_duration_seconds_sum") / timed,
        "p99_seconds": enough.filter_map(|(bound, _)| bound.parse().ok()).reduce(f64::min),
        "runs": count("quokka_handler_runs_total"),
        "cpu_seconds": sum("quokka_handler_cpu_seconds"),
    })
}

/// `GET /v1/admin/statistics`.
pub(crate) async fn show(context: Context<'_>) -> HttpResult {
    context.parameters([])?;
    let others = ask_others(context.app, STATISTICS_PATH, &());
    let (own, mut reports) = tokio::join!(Report::of_this_node(context.shared), others);
    reports.push((context.app.options.node.clone(), Some(own)));
    let (mut all, mut nodes, mut missing) = (Report::default(), BTreeMap::new(), Vec::new());
    for (node, report) in reports {
        let Some(Report { gauges, commands, timeline }) = report else {
            missing.push(node);
            continue;
        };
        nodes.insert(node, gauges);
        timeline.iter().for_each(|(end, it)| all.timeline.entry(*end).or_default().add(it));
        for (name, sums) in commands {
            let total = all.commands.entry(name).or_default();
            sums.into_iter().for_each(|(key, value)| *total.entry(key).or_default() += value);
        }
    }
    let intervals = all.timeline.iter().map(|(end, it)| {
        json!({
            "end": end * 1000,
            "commands": it.commands(),
            "failed": it.failed,
            "p50_seconds": it.latency(50),
            "p99_seconds": it.latency(99),
        })
    });
    let statistics = json!({
        "nodes": nodes,
        "missing_nodes": missing,
        "commands": Vec::from_iter(all.commands.iter().map(command)),
        "interval_seconds": INTERVAL_SECONDS,
        "intervals": Vec::from_iter(intervals),
    });
    json::respond(&statistics).map(uncached)
}

/// `POST /v1/cluster/statistics`.
pub(crate) async fn report(context: Context<'_>, body: impl RequestBody) -> HttpResult {
    read_node_request::<()>(context, body).await?;
    json::respond(&Report::of_this_node(context.shared).await)
}
