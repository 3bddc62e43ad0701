//! The name, kind and help text of each metric. Gauges of a node's limits are in `node`.

macro_rules! names {
    ($($describe:ident $constant:ident = $name:literal, $help:literal;)*) => {
        $(pub(super) const $constant: &str = $name;)*

        pub(super) fn describe_all() {
            use metrics::{describe_counter as counter, describe_gauge as gauge};
            use metrics::describe_histogram as histogram;
            $($describe!($constant, $help);)*
        }
    };
}

names! {
    histogram BATCH_ROWS = "quokka_batch_rows", "Events written by one statement.";
    histogram COMMIT_SECONDS = "quokka_commit_seconds",
        "Time that one statement took to become durable.";
    counter CONFLICTS_TOTAL = "quokka_conflicts_total",
        "Statements that were refused because another writer was first, by reason.";
    gauge QUEUE_DEPTH = "quokka_queue_depth", "Commands waiting in all queues.";
    gauge OLDEST_APPEND = "quokka_oldest_append_seconds",
        "Age of the oldest append that has not come back; grows while something else holds locks \
         on its rows.";
    gauge FEED_FOLLOWERS = "quokka_feed_followers",
        "Requests for the feed that are being answered or wait for events.";
    counter FEED_EVENTS = "quokka_feed_events_total", "Events that the feed gave out.";
    counter FEED_FAULTS = "quokka_feed_faults_total",
        "Looks at the log that failed, or found what it cannot hold; they are made again.";
    gauge FEED_MEMORY = "quokka_feed_memory_bytes",
        "What newest events take that are kept for the feed.";
    gauge VIEW_LAG_EVENTS = "quokka_view_lag_events",
        "Events that a view does not hold yet, by view; on the node that updates it, 0 on others.";
    gauge VIEW_LAG_SECONDS = "quokka_view_lag_seconds",
        "About how far a view is behind the log, by view.";
    gauge VIEW_DEAD_LETTERS = "quokka_view_dead_letters",
        "Events that a view could not take, or that wait for one that it could not, by view.";
    counter ARCHIVE_EVENTS = "quokka_archive_events_total",
        "Events that this node moved to the archive.";
    counter ARCHIVE_BYTES = "quokka_archive_bytes_total", "What their files take.";
    counter ARCHIVE_FAILURES = "quokka_archive_failures_total",
        "Reads and writes of archived files that failed, or found a damaged one.";
    counter ARCHIVE_HITS = "quokka_archive_cache_hits_total",
        "Reads of parts of archived files that were in memory.";
    counter ARCHIVE_MISSES = "quokka_archive_cache_misses_total",
        "Reads of parts of archived files that were not.";
    gauge ARCHIVE_OLDEST = "quokka_archive_oldest_seconds",
        "Age of the oldest event that is not in the archive, as the last look of this node found \
         it.";
    counter WENT_BACK = "quokka_log_went_back_total",
        "How often this node found that the database lacks events which it had seen: after a \
         failover that lost commits, a power cut, a restore.";
    gauge CONNECTIONS = "quokka_http_connections", "Open HTTP connections.";
    counter FORWARDED_TOTAL = "quokka_forwarded_total",
        "Commands and bundles that the owner of their shard answered for this node.";
    counter FALLBACKS_TOTAL = "quokka_forward_fallbacks_total",
        "Commands and bundles for another node that were handled here, by reason.";
    gauge SHARDS_OWNED = "quokka_shards_owned", "Shards that this node owns.";
    gauge IS_LEADER = "quokka_is_leader", "1 where this node leads the cluster, else 0.";
    gauge MAP_EPOCH = "quokka_map_epoch", "The number of the shard map that this node follows.";
    gauge MAP_AGE = "quokka_map_age_seconds",
        "Time since a leader last confirmed the shard map, or since the start.";
    counter COMMANDS_TOTAL = "quokka_commands_total",
        "Commands that were answered, by entity type, command and outcome.";
    histogram COMMAND_SECONDS = "quokka_command_seconds",
        "Time from taking a command to its answer.";
    histogram COMMAND_DURATION = "quokka_command_duration_seconds",
        "Time from taking a command to its answer, by entity type and command.";
    counter REQUESTS_TOTAL = "quokka_http_requests_total",
        "Requests that were answered, by route and status.";
    histogram REQUEST_SECONDS = "quokka_http_request_seconds",
        "Time from the head of a request to the head of its answer, by route.";
    counter TASKS_TOTAL = "quokka_tasks_total",
        "Tries of timers and calls by this node, by what came of them.";
    counter TASK_COMMANDS_FAILED = "quokka_task_commands_failed_total",
        "Commands of tasks that failed by a fault of the modules.";
    gauge TASKS_OVERDUE = "quokka_tasks_overdue_seconds",
        "For how long the first timer or call of all nodes has been due.";
    gauge TASKS_STUCK = "quokka_tasks_stuck",
        "Timers and calls of all nodes that are not tried until somebody asks.";
    gauge CALLS_HELD = "quokka_calls_held",
        "1 while calls wait since a backup was restored, else 0.";
    counter CALLS_TOTAL = "quokka_calls_total",
        "Tries of calls by this node, by address and status.";
    gauge REPLICA_IN_USE = "quokka_replica_in_use", "1 while reads may go to the replica.";
    gauge REPLICA_LAG = "quokka_replica_lag_seconds",
        "Age of the newest heartbeat that the replica has shown.";
    counter REPLICA_READS = "quokka_replica_reads_total",
        "Reads that may go to the replica, by where they were answered.";
    counter SPANS_SENT = "quokka_spans_sent_total", "Spans that the collector took.";
    counter SPANS_DROPPED = "quokka_spans_dropped_total", "Spans that are lost, by reason.";
    gauge BUILD_INFO = "quokka_build_info", "Always 1; the labels say which program this is.";
}
