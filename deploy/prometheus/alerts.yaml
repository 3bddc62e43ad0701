# Alerts for nodes that Prometheus scrapes as the job "quokka", at least every 30 seconds.
groups:
  - name: quokka
    rules:
      - alert: QuokkaDown
        expr: up{job="quokka"} == 0 or absent(up{job="quokka"})
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: A node gives no metrics, or Prometheus knows of no node.

      - alert: QuokkaStorageUnavailable
        expr: quokka_storage_up == 0 or quokka_oldest_append_seconds > 5
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The database is away, takes no writes, or holds locks on quokka's rows.

      # By outcome and not by status: a stream of commands is answered 200 whatever becomes of them.
      # It waits longer than it looks back, so the seconds of a restart wake nobody.
      - alert: QuokkaCommandsFail
        expr: |
          sum without (command) (
            rate(quokka_commands_total{outcome=~"unavailable|unknown|handler_failed"}[2m])
          ) > 0
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: Commands keep failing. The node's log says why.

      # The route "ready" says 503 on purpose while a node stops.
      - alert: QuokkaRequestsFail
        expr: |
          sum without (status) (
            rate(quokka_http_requests_total{status=~"5..", route!="ready"}[2m])
          ) > 0
          or rate(quokka_feed_faults_total[2m]) > 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: Requests keep being answered 5xx, or the feed cannot read the log.

      - alert: QuokkaCommandsSlow
        expr: histogram_quantile(0.99, rate(quokka_command_seconds_bucket[5m])) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: More than one command in a hundred takes over a second.

      # Without the pool of the database: when all of it is in use, batches grow and nothing fails.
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
          summary: Over 80% of a limit is in use. At the limit, clients are turned away.

      # It happens in a moment, and stays for an hour so that somebody sees it.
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
          summary: A node hears no leader or owns no shards. Answers are right, but slower.

      # Looks back over more than archive.every (10 minutes), so that it lasts from run to run.
      - alert: QuokkaArchiveFails
        expr: increase(quokka_archive_failures_total[30m]) > 0
        labels: { severity: warning }
        annotations:
          summary: Archived files cannot be written or read. Run `quokka archive verify`.

      - alert: QuokkaViewBehind
        expr: quokka_view_lag_seconds > 60 or quokka_view_dead_letters > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: A view is over a minute behind, or has events that it cannot take.

      # Each node tells of the tasks of all. Other nodes take over a node's tasks after a minute.
      - alert: QuokkaTasksOverdue
        expr: max without (instance) (quokka_tasks_overdue_seconds) > 120
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: Timers or calls are over two minutes late, or calls are held. See docs/operations/tasks.md.

      # Pauses between tries double, so one task that always fails is enough for it.
      - alert: QuokkaTasksFail
        expr: sum without (instance) (increase(quokka_task_commands_failed_total[10m])) > 0
        for: 20m
        labels: { severity: warning }
        annotations:
          summary: Commands of tasks keep failing. `quokka tasks list` says why.

      - alert: QuokkaTasksStuck
        expr: max without (instance) (quokka_tasks_stuck) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Timers or calls are tried no more. Run `quokka tasks list --state stuck`.
