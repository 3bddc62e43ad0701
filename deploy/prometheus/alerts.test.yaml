# For `promtool test rules`. Each case lists every alert that fires, so all others must stay silent.
rule_files: [alerts.yaml]
tests:
  - name: a healthy single node
    interval: 1m
    input_series:
      - { series: 'up{job="quokka"}', values: 1x30 }
      - { series: 'quokka_storage_up', values: 1x30 }
      - { series: 'quokka_oldest_append_seconds', values: 0.01x30 }
      - { series: 'quokka_commands_total{outcome="accepted"}', values: 0+900x30 }
      - { series: 'quokka_commands_total{outcome="rejected"}', values: 0+50x30 }
      - { series: 'quokka_commands_total{outcome="refused"}', values: 0+50x30 }
      - { series: 'quokka_commands_total{outcome="unknown"}', values: 0x30 }
      - { series: 'quokka_http_requests_total{route="entity", status="404"}', values: 0+50x30 }
      - { series: 'quokka_http_requests_total{route="entity", status="500"}', values: 0x30 }
      - { series: 'quokka_feed_faults_total', values: 0x30 }
      - { series: 'quokka_command_seconds_bucket{le="1"}', values: 0+995x30 }
      - { series: 'quokka_command_seconds_bucket{le="2"}', values: 0+1000x30 }
      - { series: 'quokka_command_seconds_bucket{le="+Inf"}', values: 0+1000x30 }
      - { series: 'quokka_queue_depth_longest', values: 500x30 }
      - { series: 'quokka_queue_max', values: 10000x30 }
      - { series: 'quokka_http_connections', values: 100x30 }
      - { series: 'quokka_http_connections_max', values: 20000x30 }
      - { series: 'quokka_feed_followers', values: 10x30 }
      - { series: 'quokka_feed_followers_max', values: 10000x30 }
      - { series: 'process_open_fds{job="quokka"}', values: 130x30 }
      - { series: 'process_max_fds{job="quokka"}', values: 65536x30 }
      - { series: 'quokka_log_went_back_total', values: 0x30 }
      - { series: 'quokka_map_age_seconds', values: 0x30 }
      - { series: 'quokka_shards_owned', values: 64x30 }
      - { series: 'quokka_archive_failures_total', values: 0x30 }
      - { series: 'quokka_view_lag_seconds', values: 0.1x30 }
      - { series: 'quokka_view_dead_letters', values: 0x30 }
      - { series: 'quokka_tasks_overdue_seconds', values: 0x9 75 0x19 }
      - { series: 'quokka_tasks_stuck', values: 0x30 }
      - { series: 'quokka_task_commands_failed_total', values: 0 3x29 }
      - { series: 'quokka_hooks_total{hook="a", outcome="accepted"}', values: 0+5x30 }
      - { series: 'quokka_hooks_total{hook="", outcome="unverified"}', values: 0+1x30 }
      - { series: 'up{job="other"}', values: 0x30 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[1h])
        eval_time: 30m
        exp_samples: []

  - name: a healthy cluster, in which b is restarted
    interval: 1m
    input_series:
      - { series: 'up{job="quokka", instance="a"}', values: 1x30 }
      - { series: 'up{job="quokka", instance="b"}', values: 1x9 0 1x19 }
      - { series: 'quokka_storage_up{instance="a"}', values: 1x30 }
      - { series: 'quokka_storage_up{instance="b"}', values: 1x9 stale 1x19 }
      - { series: 'quokka_shards_owned{instance="a"}', values: 32x9 64 64 32x18 }
      - { series: 'quokka_shards_owned{instance="b"}', values: 32x9 stale 0 32x18 }
      - { series: 'quokka_map_age_seconds{instance="a"}', values: 0.4x9 3 0.4x19 }
      - { series: 'quokka_map_age_seconds{instance="b"}', values: 0.4x9 stale 0.4x19 }
      - { series: 'quokka_commands_total{instance="a", outcome="unknown"}', values: 0x9 3x20 }
      - series: 'quokka_http_requests_total{instance="b", route="ready", status="503"}'
        values: 0x3 0+30x5 stale 0x19
      - { series: 'quokka_log_went_back_total{instance="b"}', values: 1x9 stale 0x19 }
      - { series: 'quokka_view_lag_seconds{instance="a"}', values: 0x9 70 0x19 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[1h])
        eval_time: 30m
        exp_samples: []

  - name: a node is down
    interval: 1m
    input_series:
      - { series: 'up{job="quokka", instance="a"}', values: 1x30 }
      - { series: 'up{job="quokka", instance="b"}', values: 0x30 }
    promql_expr_test:
      - expr: &firing count without (alertstate, severity, job) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="QuokkaDown", instance="b"}', value: 1 }

  - name: no node is scraped
    interval: 1m
    input_series:
      - { series: 'up{job="other"}', values: 1x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="QuokkaDown"}', value: 1 }

  - name: the database is unreachable or locked
    interval: 1m
    input_series:
      - { series: 'up{job="quokka"}', values: 1x30 }
      - { series: 'quokka_storage_up{instance="a"}', values: 0x30 }
      - { series: 'quokka_oldest_append_seconds{instance="b"}', values: 7x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - { labels: '{alertname="QuokkaStorageUnavailable", instance="a"}', value: 1 }
          - { labels: '{alertname="QuokkaStorageUnavailable", instance="b"}', value: 1 }

  - name: commands fail
    interval: 1m
    input_series:
      - { series: 'up{job="quokka"}', values: 1x30 }
      - { series: 'quokka_commands_total{outcome="unavailable"}', values: 0+1x30 }
      - { series: 'quokka_commands_total{outcome="unknown"}', values: 0+1x30 }
      - { series: 'quokka_commands_total{outcome="handler_failed"}', values: 0+1x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="QuokkaCommandsFail", outcome="unavailable"}', value: 1 }
          - { labels: '{alertname="QuokkaCommandsFail", outcome="unknown"}', value: 1 }
          - { labels: '{alertname="QuokkaCommandsFail", outcome="handler_failed"}', value: 1 }

  - name: reads fail
    interval: 1m
    input_series:
      - { series: 'up{job="quokka"}', values: 1x30 }
      - { series: 'quokka_http_requests_total{route="history", status="500"}', values: 0+1x30 }
      - { series: 'quokka_feed_faults_total', values: 0+1x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="QuokkaRequestsFail", route="history"}', value: 1 }
          - { labels: '{alertname="QuokkaRequestsFail"}', value: 1 }

  - name: commands are slow
    interval: 1m
    input_series:
      - { series: 'up{job="quokka"}', values: 1x30 }
      - { series: 'quokka_command_seconds_bucket{le="1"}', values: 0+98x30 }
      - { series: 'quokka_command_seconds_bucket{le="2"}', values: 0+100x30 }
      - { series: 'quokka_command_seconds_bucket{le="+Inf"}', values: 0+100x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="QuokkaCommandsSlow"}', value: 1 }

  - name: limits are near
    interval: 1m
    input_series:
      - { series: 'up{job="quokka"}', values: 1x30 }
      - { series: 'quokka_queue_depth_longest', values: 81x30 }
      - { series: 'quokka_queue_max', values: 100x30 }
      - { series: 'quokka_http_connections', values: 81x30 }
      - { series: 'quokka_http_connections_max', values: 100x30 }
      - { series: 'quokka_feed_followers', values: 81x30 }
      - { series: 'quokka_feed_followers_max', values: 100x30 }
      - { series: 'process_open_fds{job="quokka"}', values: 81x30 }
      - { series: 'process_max_fds{job="quokka"}', values: 100x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="QuokkaNearLimit", limit="commands.queue_max"}', value: 1 }
          - { labels: '{alertname="QuokkaNearLimit", limit="limits.connections_max"}', value: 1 }
          - { labels: '{alertname="QuokkaNearLimit", limit="feed.followers_max"}', value: 1 }
          - { labels: '{alertname="QuokkaNearLimit", limit="open files"}', value: 1 }

  - name: the log was rolled back once
    interval: 1m
    input_series:
      - { series: 'up{job="quokka"}', values: 1x30 }
      - { series: 'quokka_log_went_back_total', values: 0 1x29 }
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="QuokkaLogWentBack"}', value: 1 }

  - name: nodes are without a leader or shards
    interval: 1m
    input_series:
      - { series: 'up{job="quokka"}', values: 1x30 }
      - { series: 'quokka_map_age_seconds{instance="a"}', values: 0+60x30 }
      - { series: 'quokka_shards_owned{instance="b"}', values: 0x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="QuokkaNodeOutOfCluster", instance="a"}', value: 1 }
          - { labels: '{alertname="QuokkaNodeOutOfCluster", instance="b"}', value: 1 }

  - name: the nodes of one cluster serve different code
    interval: 1m
    input_series:
      - { series: 'up{job="quokka"}', values: 1x30 }
      - { series: 'quokka_code_info{job="quokka", instance="a", digest="1"}', values: 1x30 }
      - { series: 'quokka_code_info{job="quokka", instance="b", digest="2"}', values: 1x30 }
      - { series: 'quokka_code_info{job="other", instance="c", digest="3"}', values: 1x30 }
      - { series: 'quokka_code_info{job="other", instance="d", digest="3"}', values: 1x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="QuokkaCodeDiffers"}', value: 1 }

  - name: archive runs fail
    interval: 1m
    input_series:
      - { series: 'up{job="quokka"}', values: 1x30 }
      - { series: 'quokka_archive_failures_total', values: 0 1x9 2x9 }
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="QuokkaArchiveFails"}', value: 1 }

  - name: views lag or have dead letters
    interval: 1m
    input_series:
      - { series: 'up{job="quokka"}', values: 1x30 }
      - { series: 'quokka_view_lag_seconds{view="a"}', values: 90x30 }
      - { series: 'quokka_view_dead_letters{view="b"}', values: 1x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="QuokkaViewBehind", view="a"}', value: 1 }
          - { labels: '{alertname="QuokkaViewBehind", view="b"}', value: 1 }

  - name: tasks are late, fail repeatedly, and are stuck
    interval: 1m
    input_series:
      - { series: 'up{job="quokka"}', values: 1x30 }
      - { series: 'quokka_tasks_overdue_seconds{instance="a"}', values: 0+60x30 }
      - { series: 'quokka_tasks_overdue_seconds{instance="b"}', values: 0+60x30 }
      - { series: 'quokka_tasks_stuck{instance="a"}', values: 1x30 }
      - { series: 'quokka_tasks_stuck{instance="b"}', values: 1x30 }
      # One task, retried after 1 s, 2 s, 4 s and so on.
      - { series: 'quokka_task_commands_failed_total', values: 0 6 7 8x1 9x3 10x8 11x12 }
      - { series: 'quokka_hooks_total{hook="a", outcome="unverified"}', values: 0+1x30 }
      - { series: 'quokka_hooks_total{hook="a", outcome="accepted"}', values: 7x30 }
      - { series: 'quokka_hooks_total{hook="b", outcome="failed"}', values: 0+1x30 }
      - { series: 'quokka_hooks_total{hook="b", outcome="accepted"}', values: 0+5x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 22m
        exp_samples:
          - { labels: '{alertname="QuokkaTasksOverdue"}', value: 1 }
          - { labels: '{alertname="QuokkaTasksFail"}', value: 1 }
          - { labels: '{alertname="QuokkaTasksStuck"}', value: 1 }
          - { labels: '{alertname="QuokkaWebhooksFail", hook="a"}', value: 1 }
          - { labels: '{alertname="QuokkaWebhooksFail", hook="b"}', value: 1 }
          - { labels: '{alertname="QuokkaWebhookLost", hook="a"}', value: 1 }
          - { labels: '{alertname="QuokkaWebhookLost", hook="b"}', value: 1 }

  - name: single webhooks are lost while others succeed
    interval: 1m
    input_series:
      - { series: 'up{job="quokka"}', values: 1x30 }
      - { series: 'quokka_hooks_total{hook="a", outcome="accepted"}', values: 0+5x30 }
      - { series: 'quokka_hooks_total{hook="a", outcome="unverified"}', values: 0+1x30 }
      - { series: 'quokka_hooks_total{hook="b", outcome="failed"}', values: 0 1x29 }
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="QuokkaWebhookLost", hook="a"}', value: 1 }
          - { labels: '{alertname="QuokkaWebhookLost", hook="b"}', value: 1 }
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="QuokkaWebhookLost", hook="a"}', value: 1 }

  - name: deliveries lag or are stopped
    interval: 1m
    input_series:
      - { series: 'up{job="quokka"}', values: 1x30 }
      - { series: 'quokka_delivery_lag_seconds{delivery="a", instance="x"}', values: 0+60x30 }
      - { series: 'quokka_delivery_lag_seconds{delivery="a", instance="y"}', values: 0x30 }
      - { series: 'quokka_delivery_stopped{delivery="b"}', values: 1x30 }
      - { series: 'quokka_delivery_lag_seconds{delivery="c"}', values: 20x30 }
      - { series: 'quokka_delivery_lag_seconds{delivery="b"}', values: NaN+0x30 }
      - { series: 'quokka_delivery_lag_seconds{delivery="c", instance="y"}', values: NaN+0x30 }
      - { series: 'quokka_delivery_lag_seconds{delivery="d"}', values: NaN+0x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="QuokkaDeliveryBehind", delivery="a"}', value: 1 }
          - { labels: '{alertname="QuokkaDeliveryStopped", delivery="b"}', value: 1 }
          - { labels: '{alertname="QuokkaDeliveryLagUnknown", delivery="d"}', value: 1 }

  - name: a background job panics
    interval: 1m
    input_series:
      - { series: 'up{job="quokka"}', values: 1x30 }
      - { series: 'quokka_job_panics_total{component="feed"}', values: 0x9 1x20 }
      - { series: 'quokka_job_panics_total{component="views"}', values: 0x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="QuokkaJobPanics", component="feed"}', value: 1 }

  - name: an internal check fails
    interval: 1m
    input_series:
      - { series: 'up{job="quokka"}', values: 1x30 }
      - { series: 'quokka_invariant_violations_total{invariant="deletion_stage"}', values: 0x9 1x20 }
      - { series: 'quokka_invariant_violations_total{invariant="dense_event_ids"}', values: 0x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="QuokkaInvariantViolated", invariant="deletion_stage"}', value: 1 }

  - name: deletions are held, and a clock is wrong for a moment
    interval: 1m
    input_series:
      - { series: 'up{job="quokka"}', values: 1x30 }
      - { series: 'quokka_expiry_held_documents{instance="a"}', values: 0x30 }
      - { series: 'quokka_expiry_held_documents{instance="b"}', values: 0x9 200x20 }
      - { series: 'quokka_clock_disagreements_total{instance="a"}', values: 0x9 3x20 }
      - { series: 'quokka_clock_disagreements_total{instance="b"}', values: 0x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="QuokkaExpiryHeld"}', value: 1 }
          - { labels: '{alertname="QuokkaClocksDisagree", instance="a"}', value: 1 }
