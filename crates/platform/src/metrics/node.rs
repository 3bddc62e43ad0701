//! The node as a whole: its build, its process, its database and its limits.

use super::names::BUILD_INFO;
use metrics::{counter, describe_counter, describe_gauge, gauge};

pub use super::process::measure_process;

const CLOCK_DISAGREEMENTS: &str = "quokka_clock_disagreements_total";
/// The difference between two clocks that counts as a disagreement, in seconds.
const CLOCK_OFFSET_MAX: f64 = 5.0;

/// A rarely updated gauge: its name and help text.
pub struct NodeGauge(&'static str, &'static str);

/// Whether the database is available.
pub const STORAGE_UP: NodeGauge =
    NodeGauge("quokka_storage_up", "1 if the database is reachable and writable, otherwise 0.");
/// How busy the pool is.
pub const STORAGE_CONNECTIONS: NodeGauge =
    NodeGauge("quokka_storage_connections", "Connections to the database that are in use.");
/// The size limit of the pool.
pub const STORAGE_CONNECTIONS_MAX: NodeGauge = NodeGauge(
    "quokka_storage_connections_max",
    "Connections that storage.pool and the database allow.",
);
/// Whether handlers see the right time.
const CLOCK_OFFSET: NodeGauge = NodeGauge(
    "quokka_storage_clock_offset_seconds",
    "How far this node's clock is ahead of the database's.",
);
/// The deletions that wait for an operator, in the types that this node scans.
pub const EXPIRY_HELD: NodeGauge = NodeGauge(
    "quokka_expiry_held_documents",
    "Documents that a new expires would delete at once, until that is allowed.",
);
/// How close a partition is to its queue limit.
pub const QUEUE_LONGEST: NodeGauge =
    NodeGauge("quokka_queue_depth_longest", "Commands waiting in the fullest queue.");
/// `commands.queue_max`
pub const QUEUE_MAX: NodeGauge = NodeGauge("quokka_queue_max", "Limit on commands in one queue.");
/// How close the node is to the size limit of its queues.
pub const QUEUE_BYTES: NodeGauge =
    NodeGauge("quokka_queue_bytes", "Size of the commands that are waiting or running.");
/// `commands.queue_bytes_max`
pub const QUEUE_BYTES_MAX: NodeGauge = NodeGauge("quokka_queue_max_bytes", "Limit on that size.");
/// `limits.connections_max`, or less if the limit on open files requires it.
pub const CONNECTIONS_MAX: NodeGauge =
    NodeGauge("quokka_http_connections_max", "Limit on open HTTP connections.");
/// `feed.followers_max`
pub const FOLLOWERS_MAX: NodeGauge =
    NodeGauge("quokka_feed_followers_max", "Limit on concurrent feed requests.");
/// How close the archive's filters are to their limit.
pub const ARCHIVE_FILTERS: NodeGauge =
    NodeGauge("quokka_archive_filters_bytes", "Memory used by the filters of archive files.");
/// `archive.filters_max`
pub const ARCHIVE_FILTERS_MAX: NodeGauge =
    NodeGauge("quokka_archive_filters_max_bytes", "Limit on the memory for those filters.");

impl NodeGauge {
    /// Sets the gauge.
    pub fn set(&self, value: f64) {
        gauge!(self.0).set(value);
    }
}

pub(super) fn describe() {
    for gauge in [
        STORAGE_UP,
        STORAGE_CONNECTIONS,
        STORAGE_CONNECTIONS_MAX,
        CLOCK_OFFSET,
        EXPIRY_HELD,
        QUEUE_LONGEST,
        QUEUE_MAX,
        QUEUE_BYTES,
        QUEUE_BYTES_MAX,
        CONNECTIONS_MAX,
        FOLLOWERS_MAX,
        ARCHIVE_FILTERS,
        ARCHIVE_FILTERS_MAX,
    ] {
        describe_gauge!(gauge.0, gauge.1);
        gauge.set(0.0);
    }
    describe_counter!(CLOCK_DISAGREEMENTS, "Times this node's clock differed from the database's.");
    counter!(CLOCK_DISAGREEMENTS).increment(0);
}

/// Records by how many seconds this node's clock is ahead of the database's, and reports a
/// disagreement.
pub fn record_clock_offset(seconds: f64) {
    CLOCK_OFFSET.set(seconds);
    if seconds.abs() > CLOCK_OFFSET_MAX {
        counter!(CLOCK_DISAGREEMENTS).increment(1);
        tracing::warn!(
            node_ahead_seconds = seconds.round(),
            "the clocks of this node and the database disagree; expiry and retention wait for both"
        );
    }
}

/// Sets `quokka_build_info`.
pub fn build(version: String, commit: String, schema: u32) {
    let labels = [("version", version), ("commit", commit), ("schema", schema.to_string())];
    gauge!(BUILD_INFO, &labels).set(1.0);
}

/// Renders `quokka_code_info`. A gauge of the recorder would keep a series for all earlier code.
pub fn code_info(release: Option<u64>, digest: &str) -> String {
    let (name, release) = ("quokka_code_info", release.map(|number| number.to_string()));
    format!(
        "# HELP {name} Always 1. The labels identify the code that this node serves.\n\
         # TYPE {name} gauge\n{name}{{release=\"{}\",digest=\"{digest}\"}} 1\n",
        release.unwrap_or_default()
    )
}
