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
        "Appends that met a conflict or had an unknown outcome, by reason.";
    counter TRANSACTION_RERUNS_TOTAL = "quokka_transaction_reruns_total",
        "Runs of transactions that were discarded as cold or dependent.";
    counter TRANSACTION_RUNS_TOTAL = "quokka_transaction_runs_total",
        "Runs of transactions, including discarded ones.";
    counter TRANSACTION_DISCARDED_TOTAL = "quokka_transaction_discarded_total",
        "Runs of transactions whose result was discarded, by reason.";
    gauge QUEUE_DEPTH = "quokka_queue_depth", "Commands waiting in all queues.";
    counter COMMANDS_SHED = "quokka_commands_shed_total",
        "Commands and bundles of clients that were refused under overload, by type and reason.";
    gauge BACKGROUND_SHARE = "quokka_background_share",
        "The share of the time in which background work may run.";
    gauge BACKGROUND_STEP = "quokka_background_step_seconds",
        "How long one step of background work may take.";
    gauge BACKGROUND_LIMITED = "quokka_background_limited",
        "1 while the latency or the throughput of clients lowers that share, by reason.";
    counter BACKGROUND_PAUSED = "quokka_background_paused_seconds_total",
        "Time that background work has paused for clients, by kind of work.";
    gauge OLDEST_APPEND = "quokka_oldest_append_seconds",
        "Age of the oldest append in flight. It grows while another session locks its rows.";
    gauge FEED_FOLLOWERS = "quokka_feed_followers",
        "Feed requests that are being served or are waiting for events.";
    counter FEED_EVENTS = "quokka_feed_events_total", "Events delivered by the feed.";
    counter FEED_FAULTS = "quokka_feed_faults_total",
        "Polls of the log that failed or found inconsistent data. They are retried.";
    gauge FEED_MEMORY = "quokka_feed_memory_bytes",
        "Memory used by recent events that are cached for the feed.";
    gauge VIEW_LAG_EVENTS = "quokka_view_lag_events",
        "Events not yet applied to a view, by view. 0 on nodes that do not update the view.";
    gauge VIEW_LAG_SECONDS = "quokka_view_lag_seconds",
        "Approximate time by which a view lags behind the log, by view.";
    counter VIEW_UNFIT_VALUES_TOTAL = "quokka_view_unfit_values_total",
        "Values of a queryable type that were indexed as null because they do not fit, by view.";
    gauge VIEW_DEAD_LETTERS = "quokka_view_dead_letters",
        "Events that a view failed to apply, or that are waiting behind one, by view.";
    counter ARCHIVE_EVENTS = "quokka_archive_events_total",
        "Events that this node moved to the archive.";
    counter ARCHIVE_BYTES = "quokka_archive_bytes_total",
        "Bytes of archive files that this node wrote.";
    counter ARCHIVE_FAILURES = "quokka_archive_failures_total",
        "Reads and writes of archive files that failed or found a damaged file.";
    counter ARCHIVE_HITS = "quokka_archive_cache_hits_total",
        "Reads of parts of archive files that were served from the cache.";
    counter ARCHIVE_MISSES = "quokka_archive_cache_misses_total",
        "Reads of parts of archive files that missed the cache.";
    gauge ARCHIVE_OLDEST = "quokka_archive_oldest_seconds",
        "Age of the oldest event that is not archived, as of this node's last check.";
    counter LOG_ROLLBACKS = "quokka_log_went_back_total",
        "Rollbacks of the log that this node detected: the database lost events in a failover, \
         a power failure or a restore.";
    gauge CONNECTIONS = "quokka_http_connections", "Open HTTP connections.";
    counter FORWARDED_TOTAL = "quokka_forwarded_total",
        "Commands and bundles that this node forwarded and the owner of their shard handled.";
    counter FALLBACKS_TOTAL = "quokka_forward_fallbacks_total",
        "Commands and bundles owned by another node that were handled locally, by reason.";
    gauge SHARDS_OWNED = "quokka_shards_owned", "Shards that this node owns.";
    gauge IS_LEADER = "quokka_is_leader", "1 if this node is the cluster leader, otherwise 0.";
    gauge MAP_EPOCH = "quokka_map_epoch", "Epoch of the shard map that this node uses.";
    gauge MAP_AGE = "quokka_map_age_seconds",
        "Time since a leader last confirmed the shard map, or since startup.";
    counter COMMANDS_TOTAL = "quokka_commands_total",
        "Completed commands, by entity type, command and outcome.";
    histogram COMMAND_SECONDS = "quokka_command_seconds",
        "Time from receiving a command to its response.";
    histogram COMMAND_DURATION = "quokka_command_duration_seconds",
        "Time from receiving a command to its response, by entity type and command.";
    counter REQUESTS_TOTAL = "quokka_http_requests_total",
        "HTTP requests that got a response, by route and status.";
    histogram REQUEST_SECONDS = "quokka_http_request_seconds",
        "Time from the request headers to the response headers, by route.";
    counter TASKS_TOTAL = "quokka_tasks_total",
        "Attempts of timers and calls by this node, by outcome.";
    counter TASK_COMMANDS_FAILED = "quokka_task_commands_failed_total",
        "Commands of tasks that failed because of an error in the handler modules.";
    gauge TASKS_OVERDUE = "quokka_tasks_overdue_seconds",
        "How long the most overdue timer or call in the cluster has been due.";
    gauge TASKS_STUCK = "quokka_tasks_stuck",
        "Timers and calls in the cluster that are not retried until an operator intervenes.";
    gauge CALLS_HELD = "quokka_calls_held",
        "1 while calls are held after a restore from a backup, otherwise 0.";
    counter CALLS_TOTAL = "quokka_calls_total",
        "Attempts of outgoing calls by this node, by destination and status.";
    counter LIVE_QUERY_RUNS_TOTAL = "quokka_live_query_runs_total",
        "How often this node has run a live query.";
    counter DELIVERY_EVENTS_TOTAL = "quokka_delivery_events_total",
        "Events that the receiver of a delivery has acknowledged to this node.";
    counter DELIVERY_FAILURES_TOTAL = "quokka_delivery_failures_total",
        "Failed attempts of a delivery on this node.";
    gauge DELIVERY_LAG_EVENTS = "quokka_delivery_lag_events",
        "Events that a delivery has not passed yet, or NaN if that is unknown.";
    gauge DELIVERY_LAG_SECONDS = "quokka_delivery_lag_seconds",
        "The age of the next event that a delivery has to send, or NaN if that is unknown.";
    gauge DELIVERY_STOPPED = "quokka_delivery_stopped",
        "1 while a delivery waits for an operator.";
    counter HOOKS_TOTAL = "quokka_hooks_total",
        "Incoming webhooks that this node received, by hook and outcome.";
    gauge REPLICA_IN_USE = "quokka_replica_in_use", "1 while reads may go to the replica.";
    gauge REPLICA_LAG = "quokka_replica_lag_seconds",
        "Age of the newest heartbeat seen on the replica.";
    counter REPLICA_READS = "quokka_replica_reads_total",
        "Reads eligible for the replica, by the server that served them.";
    counter SPANS_SENT = "quokka_spans_sent_total", "Spans that the collector accepted.";
    counter SPANS_DROPPED = "quokka_spans_dropped_total", "Spans that were dropped, by reason.";
    counter JOB_PANICS_TOTAL = "quokka_job_panics_total",
        "Panics of background jobs. The job is restarted after each.";
    counter INVARIANT_VIOLATIONS_TOTAL = "quokka_invariant_violations_total",
        "Writes that an internal check has stopped, by invariant.";
    gauge BUILD_INFO = "quokka_build_info", "Always 1. The labels identify the build.";
}
