# Alerts for nodes that Prometheus scrapes as the job "quokka", at least every 30 seconds.
groups:
  - name: quokka
    rules:
      - alert: QuokkaDown
        expr: up{job="quokka"} == 0 or absent(up{job="quokka"})
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: A node is not reporting metrics, or Prometheus has no quokka targets.

      - alert: QuokkaStorageUnavailable
        expr: quokka_storage_up == 0 or quokka_oldest_append_seconds > 5
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The database is unreachable or read-only, or quokka's rows are locked.

      # Uses outcomes, not statuses, because a bulk request returns 200 even if its commands fail.
      # `for` is longer than the rate window, so a restart of a few seconds does not page anyone.
      - alert: QuokkaCommandsFail
        expr: |
          sum without (command) (
            rate(quokka_commands_total{outcome=~"unavailable|unknown|handler_failed"}[2m])
          ) > 0
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: Commands keep failing. See the node's log for the cause.

      # The route "ready" returns 503 by design while a node shuts down.
      - alert: QuokkaRequestsFail
        expr: |
          sum without (status) (
            rate(quokka_http_requests_total{status=~"5..", route!="ready"}[2m])
          ) > 0
          or rate(quokka_feed_faults_total[2m]) > 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: Requests keep failing with 5xx, or the feed cannot read the log.

      - alert: QuokkaCommandsSlow
        expr: histogram_quantile(0.99, rate(quokka_command_seconds_bucket[5m])) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: More than 1% of commands take longer than a second.

      # Excludes the database pool: when it is exhausted, batches grow and nothing fails.
      - alert: QuokkaNearLimit
        expr: |
          (
            label_replace(quokka_queue_depth_longest / quokka_queue_max,
              "limit", "commands.queue_max", "", "")
            or label_replace(quokka_http_connections / quokka_http_connections_max,
              "limit", "limits.connections_max", "", "")
            or label_replace(quokka_feed_followers / quokka_feed_followers_max,
              "limit", "feed.followers_max", "", "")
            or label_replace(process_open_fds{job="quokka"} / process_max_fds,
              "limit", "open files", "", "")
          ) > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Over 80% of a limit is in use. At the limit, new requests or connections fail.

      # A rollback is a single event, so the alert stays active for an hour to be noticed.
      - alert: QuokkaLogWentBack
        expr: increase(quokka_log_went_back_total[1h]) > 0
        labels: { severity: critical }
        annotations:
          summary: The database lost commits. See docs/operations/failover.md.

      - alert: QuokkaNodeOutOfCluster
        expr: quokka_map_age_seconds > 30 or quokka_shards_owned == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: A node has no leader or owns no shards. Responses are correct, but slower.

      - alert: QuokkaCodeDiffers
        expr: count by (job) (count by (job, digest) (quokka_code_info)) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Nodes serve different code. Run `quokka cluster` to see which.

      # The window is longer than archive.every (10 minutes), so the alert stays on between runs.
      - alert: QuokkaArchiveFails
        expr: increase(quokka_archive_failures_total[30m]) > 0
        labels: { severity: warning }
        annotations:
          summary: Archive files cannot be written or read. Run `quokka archive verify`.

      - alert: QuokkaViewBehind
        expr: quokka_view_lag_seconds > 60 or quokka_view_dead_letters > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: A view is over a minute behind, or has dead letters.

      # Each node reports on all tasks. Other nodes take over a node's tasks after a minute.
      - alert: QuokkaTasksOverdue
        expr: max without (instance) (quokka_tasks_overdue_seconds) > 120
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: Timers or calls are over two minutes late, or calls are held. See docs/operations/tasks.md.

      # The delay between attempts doubles, so a single task that always fails triggers this.
      - alert: QuokkaTasksFail
        expr: sum without (instance) (increase(quokka_task_commands_failed_total[10m])) > 0
        for: 20m
        labels: { severity: warning }
        annotations:
          summary: Commands of tasks keep failing. Run `quokka tasks list` for the cause.

      - alert: QuokkaTasksStuck
        expr: max without (instance) (quokka_tasks_stuck) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Timers or calls are no longer retried. Run `quokka tasks list --state stuck`.

      - alert: QuokkaExpiryHeld
        expr: max without (instance) (quokka_expiry_held_documents) > 0
        labels: { severity: critical }
        annotations:
          summary: A new expires would delete stored documents at once. See docs/guides/expiry.md.

      # The alert stays active for a while, because a clock may be wrong for only a moment.
      - alert: QuokkaClocksDisagree
        expr: increase(quokka_clock_disagreements_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: The clocks of a node and the database differ by more than 5 seconds.

      # Anybody can send an unsigned request, so those count only if no delivery is recorded.
      - alert: QuokkaWebhooksFail
        expr: >-
          sum without (instance, outcome) (increase(quokka_hooks_total{outcome="failed"}[15m])) > 0
          or
          sum without (instance, outcome)
            (increase(quokka_hooks_total{hook!="", outcome=~"unverified|stale"}[15m])) > 0
          unless
          sum without (instance, outcome)
            (increase(quokka_hooks_total{outcome=~"accepted|rejected|duplicate"}[15m])) > 0
        for: 20m
        labels: { severity: warning }
        annotations:
          summary: Incoming webhooks keep failing or cannot be verified. The log has the reason.

      # For senders that never retry, such as GitHub. Exclude the hooks of the others by name.
      - alert: QuokkaWebhookLost
        expr: >-
          sum without (instance, outcome)
            (increase(quokka_hooks_total{hook!="", outcome=~"failed|unverified|stale"}[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: An incoming webhook got an error. Redeliver it, unless its sender retries.

      - alert: QuokkaDeliveryBehind
        expr: max without (instance) (quokka_delivery_lag_seconds) > 300
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A delivery of the feed is minutes behind. Run `quokka delivery list`.

      # Only NaN differs from itself, and `max` returns it only if no node has a number.
      - alert: QuokkaDeliveryLagUnknown
        expr: >-
          max without (instance) (quokka_delivery_lag_seconds)
            != max without (instance) (quokka_delivery_lag_seconds)
          unless max without (instance) (quokka_delivery_stopped) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The lag of a delivery cannot be measured. Run `quokka delivery list`.

      - alert: QuokkaJobPanics
        expr: increase(quokka_job_panics_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: A background job has panicked and was restarted. The log has the reason.

      - alert: QuokkaInvariantViolated
        expr: increase(quokka_invariant_violations_total[15m]) > 0
        labels: { severity: critical }
        annotations:
          summary: An internal check has stopped a write. The log has the details.

      - alert: QuokkaDeliveryStopped
        expr: max without (instance) (quokka_delivery_stopped) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: A delivery of the feed waits for an operator. Run `quokka delivery list`.
