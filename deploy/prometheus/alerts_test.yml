# promtool test rules alerts_test.yml
#
# Each test lists all alerts that fire, so an unexpected one fails it.
rule_files: [alerts.yml]
evaluation_interval: 15s

tests:
  # Add the series of each new rule here.
  - name: a healthy day with declined cards, waits overnight, web and worker jobs, and a deploy at noon
    interval: 1m
    input_series:
      - { series: 'up{job="web",instance="web",library="acemq",lifetime="service"}', values: 1x1440 }
      - { series: 'up{job="worker",instance="old",library="acemq",lifetime="service"}', values: 1x718 0 stale }
      - { series: 'up{job="worker",instance="new",library="acemq",lifetime="service"}', values: _x717 0 1x722 }
      # One card in ten is declined at once, in the web job. The warehouse works from 8:00 to 20:00.
      - { series: 'acemq_saga_step_total{job="web",instance="web",saga="order",step="charge",outcome="refused"}', values: 0+3x1440 }
      - { series: 'acemq_saga_step_total{job="web",instance="web",saga="order",step="charge",outcome="completed"}', values: 0+27x1440 }
      - { series: 'acemq_saga_step_total{job="worker",instance="old",saga="order",step="pack",outcome="completed"}', values: 0x479 0+54x239 stale }
      - { series: 'acemq_saga_step_total{job="worker",instance="new",saga="order",step="pack",outcome="completed"}', values: _x718 0 0 0+54x479 25920x240 }
      # One order in a hundred is never packed.
      - { series: 'acemq_saga_step_total{job="worker",instance="old",saga="order",step="pack",outcome="timed_out"}', values: 0+0.27x719 stale }
      # A quiet saga in one job, whose successes wait all day and through the deploy.
      - { series: 'acemq_saga_step_total{job="worker",instance="old",saga="preorder",step="charge",outcome="refused"}', values: 0+0.3x719 stale }
      - { series: 'acemq_saga_step_total{job="worker",instance="old",saga="preorder",step="charge",outcome="completed"}', values: 0+3x719 stale }
      - { series: 'acemq_saga_step_total{job="worker",instance="new",saga="preorder",step="charge",outcome="refused"}', values: _x718 0 0 0+0.3x720 }
      - { series: 'acemq_saga_step_total{job="worker",instance="new",saga="preorder",step="charge",outcome="completed"}', values: _x718 0 0 0+3x720 }
      # A saga that never waits, and whose successes end in the other job.
      - { series: 'acemq_saga_step_total{job="web",instance="web",saga="top-up",step="charge",outcome="refused"}', values: 0+3x1440 }
      - { series: 'acemq_saga_step_total{job="worker",instance="old",saga="top-up",step="charge",outcome="completed"}', values: 0+27x719 stale }
      - { series: 'acemq_saga_step_total{job="worker",instance="new",saga="top-up",step="charge",outcome="completed"}', values: _x718 0 0 0+27x720 }
      # The other rules. Those for rare events have no series on such a day.
      - { series: 'acemq_saga_store_up{job="worker",instance="old",saga="order"}', values: 1x719 stale }
      - { series: 'acemq_saga_store_up{job="worker",instance="new",saga="order"}', values: _x718 1x722 }
      - { series: 'acemq_outbox_store_up{job="worker",instance="old",outbox="o"}', values: 1x719 stale }
      - { series: 'acemq_outbox_store_up{job="worker",instance="new",outbox="o"}', values: _x718 1x722 }
      - { series: 'acemq_saga_instances{job="worker",instance="new",saga="order",status="unresolved"}', values: _x718 0x722 }
      - { series: 'acemq_saga_halted{job="worker",instance="new",saga="order"}', values: _x718 0x722 }
      - { series: 'acemq_saga_retrying{job="worker",instance="new",saga="order"}', values: _x718 0x722 }
      - { series: 'acemq_outbox_oldest_age{job="worker",instance="new",outbox="o"}', values: _x718 0 0 70 1x719 }
      - { series: 'acemq_outbox_stuck{job="worker",instance="new",outbox="o"}', values: _x718 0x722 }
      - { series: 'acemq_connections{job="worker",instance="new",state="recovering"}', values: _x718 1 0x721 }
      - { series: 'acemq_connections{job="worker",instance="new",state="blocked"}', values: _x718 0x722 }
      - { series: 'acemq_components{job="worker",instance="new",kind="consumer",name="q",status="down"}', values: _x718 1 1 0x720 }
      - { series: 'acemq_components{job="worker",instance="new",kind="consumer",name="q",status="degraded"}', values: _x718 0x99 1x2 0x619 }
      - { series: 'acemq_consume_waiting_for_store{job="worker",instance="new",queue="q"}', values: _x718 1 0x721 }
      - { series: 'acemq_consume_backlog{job="worker",instance="new",queue="q"}', values: _x718 NaN 300 200 100 0x718 }
      - { series: 'acemq_consume_pending{job="worker",instance="new",queue="q",location="prefetch"}', values: _x718 20x722 }
      - { series: 'acemq_consume_pending{job="worker",instance="new",queue="q",location="retry.quorum.2m"}', values: _x718 3 1 0x720 }
      - { series: 'acemq_consume_total{job="worker",instance="new",queue="q",outcome="acked"}', values: _x718 1+100x722 }
      - { series: 'acemq_messages_delayed_total{job="worker",instance="new",queue="q",location="retry.quorum.2m"}', values: _x718 3x722 }
      - { series: 'acemq_messages_returned_total{job="worker",instance="new",queue="q"}', values: _x719 2 3x720 }
      - { series: 'acemq_consume_stalled{job="worker",instance="new",queue="q"}', values: _x718 0x99 1x2 0x619 }
      - { series: 'acemq_consume_halted{job="worker",instance="new",queue="q"}', values: _x718 0x722 }
      - { series: 'acemq_consume_stopped{job="worker",instance="new",queue="q"}', values: _x718 0x722 }
      - { series: 'acemq_schedule_total{job="worker",instance="new",outcome="delivered"}', values: _x718 1+60x722 }
      - { series: 'acemq_schedule_lag_bucket{job="worker",instance="new",le="1"}', values: _x718 1+59x722 }
      - { series: 'acemq_schedule_lag_bucket{job="worker",instance="new",le="30"}', values: _x718 1+60x722 }
      - { series: 'acemq_schedule_lag_bucket{job="worker",instance="new",le="+Inf"}', values: _x718 1+60x722 }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS{alertstate="firing"}[1d])', eval_time: 1d, exp_samples: [] }

  - name: healthy replicas with scheduled records, a short reconnect and a rolling deploy
    interval: 1m
    input_series:
      - { series: 'up{job="j",instance="a",library="acemq"}', values: 1x30 }
      - { series: 'up{job="j",instance="b",library="acemq"}', values: 1x8 0x21 }
      - { series: 'up{job="unrelated",instance="z"}', values: 0x30 }
      - { series: 'acemq_components{job="j",instance="a",kind="consumer",name="q",status="down"}', values: 0x5 1 1 0x22 }
      - { series: 'acemq_components{job="j",instance="a",kind="consumer",name="q",status="degraded"}', values: 0x9 1x2 0x17 }
      - { series: 'acemq_connections{job="j",instance="a",state="connected"}', values: 2x5 0 2x23 }
      - { series: 'acemq_connections{job="j",instance="a",state="recovering"}', values: 0x5 2 0x23 }
      - { series: 'acemq_connections{job="j",instance="b",state="idle"}', values: 1x9 stale }
      - { series: 'acemq_outbox_store_up{job="j",instance="a",outbox="o"}', values: 1x30 }
      - { series: 'acemq_outbox_store_up{job="j",instance="b",outbox="o"}', values: 1x8 0 stale }
      - { series: 'acemq_outbox_store_up{job="j",instance="c",outbox="o"}', values: _x9 1x21 }
      # These ages would exceed the threshold if replicas were added up.
      - { series: 'acemq_outbox_oldest_age{job="j",instance="a",outbox="o"}', values: 40x30 }
      - { series: 'acemq_outbox_oldest_age{job="j",instance="b",outbox="o"}', values: 40x8 NaN stale }
      - { series: 'acemq_outbox_oldest_age{job="j",instance="c",outbox="o"}', values: _x9 40x21 }
      - { series: 'acemq_outbox_backlog{job="j",instance="a",outbox="o"}', values: 900x30 }
      - { series: 'acemq_outbox_scheduled{job="j",instance="a",outbox="o"}', values: 100000x30 }
      - { series: 'acemq_outbox_stuck{job="j",instance="a",outbox="o"}', values: 0x30 }
      - { series: 'acemq_saga_store_up{job="j",instance="a",saga="s"}', values: 1x30 }
      - { series: 'acemq_saga_instances{job="j",instance="a",saga="s",status="waiting"}', values: 70x30 }
      - { series: 'acemq_saga_instances{job="j",instance="a",saga="s",status="unresolved"}', values: 0x30 }
      - { series: 'acemq_saga_halted{job="j",instance="a",saga="s"}', values: 0x30 }
      - { series: 'acemq_saga_retrying{job="j",instance="a",saga="s"}', values: 0x30 }
      - { series: 'acemq_schedule_total{job="j",instance="a",outcome="delivered"}', values: 1+60x30 }
      - { series: 'acemq_schedule_lag_bucket{job="j",instance="a",le="1"}', values: 1+60x30 }
      - { series: 'acemq_schedule_lag_bucket{job="j",instance="a",le="+Inf"}', values: 1+60x30 }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS{alertstate="firing"}[30m])', eval_time: 30m, exp_samples: [] }

  - name: a relay that never started, a consumer that is down, and one that keeps relapsing
    interval: 30s
    input_series:
      - { series: 'up{job="relay",instance="r",library="acemq"}', values: 0x12 }
      - { series: 'acemq_components{job="j",instance="a",kind="consumer",name="q",status="down"}', values: 1x12 }
      - { series: 'acemq_components{job="j",instance="b",kind="consumer",name="q",status="down"}', values: 1x12 }
      - { series: 'acemq_components{job="j",instance="a",kind="consumer",name="r",status="degraded"}', values: 1x3 0 1x2 0 1x3 }
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="AcemqComponentDegraded"}', value: 1 }
          - { labels: '{alertname="AcemqComponentDown"}', value: 1 }
          - { labels: '{alertname="AcemqServiceDown"}', value: 1 }

  - name: a service whose new pods cannot be scheduled, one whose pod is replaced, and a finished Job
    interval: 1m
    input_series:
      - { series: 'up{job="pending",instance="a",library="acemq",lifetime="service"}', values: 1x2 stale }
      - { series: 'up{job="replaced",instance="a",library="acemq",lifetime="service"}', values: 1x2 stale }
      - { series: 'up{job="replaced",instance="b",library="acemq",lifetime="service"}', values: _x4 1x10 }
      - { series: 'up{job="import",instance="a",library="acemq"}', values: 1x2 stale }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="AcemqServiceVanished"}', value: 1 }

  - name: broker outage
    interval: 1m
    input_series:
      - { series: 'acemq_components{job="j",instance="a",kind="consumer",name="q",status="down"}', values: 1x9 0x5 }
      - { series: 'acemq_connections{job="j",instance="a",state="recovering"}', values: 2x9 0x5 }
      - { series: 'acemq_connections{job="j",instance="b",state="recovering"}', values: 2x9 0x5 }
      - { series: 'acemq_outbox_oldest_age{job="j",instance="a",outbox="o"}', values: 3600+60x9 0x5 }
      - { series: 'acemq_outbox_oldest_age{job="j",instance="b",outbox="o"}', values: 3600+60x9 0x5 }
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="AcemqBrokerUnreachable"}', value: 1 }
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="AcemqBrokerUnreachable"}', value: 1 }
          - { labels: '{alertname="AcemqOutboxBehind"}', value: 1 }
      - { expr: *firing, eval_time: 11m, exp_samples: [] }

  - name: a stuck record, while one replica cannot read the table
    interval: 1m
    input_series:
      - { series: 'acemq_outbox_store_up{job="j",instance="a",outbox="o"}', values: 0x2 }
      - { series: 'acemq_outbox_store_up{job="j",instance="b",outbox="o"}', values: 1x2 }
      - { series: 'acemq_outbox_stuck{job="j",instance="a",outbox="o"}', values: NaN NaN NaN }
      - { series: 'acemq_outbox_stuck{job="j",instance="b",outbox="o"}', values: 0 1 1 }
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="AcemqOutboxStuck"}', value: 1 }
    alert_rule_test:
      - alertname: AcemqOutboxStuck
        eval_time: 2m
        exp_alerts:
          - exp_labels: { job: j, outbox: o, severity: warning }
            exp_annotations:
              summary: Records in o have no attempts left. Run acemq outbox stuck.

  - name: database outage
    interval: 1m
    input_series:
      - { series: 'acemq_outbox_store_up{job="j",instance="a",outbox="o"}', values: 1 0 0 0 }
      - { series: 'acemq_outbox_oldest_age{job="j",instance="a",outbox="o"}', values: 0 NaN NaN NaN }
      - { series: 'acemq_saga_store_up{job="j",instance="a",saga="s"}', values: 1 0 0 0 }
      - { series: 'acemq_consume_waiting_for_store{job="j",instance="a",queue="q"}', values: 0 4x5 }
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="AcemqConsumerWaitingForStore"}', value: 1 }
          - { labels: '{alertname="AcemqOutboxUnreadable"}', value: 1 }
          - { labels: '{alertname="AcemqSagaStoreUnreadable"}', value: 1 }

  # A step first fails at 0. At the latest, it counts as retrying after 76 s, is sampled 15 s later,
  # and is scraped after another 15 s.
  - name: a failing step alerts before its default retries run out, and then halts
    interval: 15s
    input_series:
      - { series: 'acemq_saga_retrying{job="j",instance="a",saga="s"}', values: 0x7 1x8 0x10 }
      - { series: 'acemq_saga_retrying{job="j",instance="b",saga="s"}', values: 0x7 1x8 0x10 }
      - { series: 'acemq_saga_halted{job="j",instance="a",saga="s"}', values: 0x16 1x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 2m30s
        exp_samples:
          - { labels: '{alertname="AcemqSagaRetrying"}', value: 1 }
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="AcemqSagaHalted"}', value: 1 }

  - name: a step that recovers at its next attempt
    interval: 15s
    input_series:
      - { series: 'acemq_saga_retrying{job="j",instance="a",saga="s"}', values: 0x3 1 1 0x10 }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS{alertstate="firing"}[4m])', eval_time: 4m, exp_samples: [] }

  - name: a busy saga fails for ten minutes, another one in a burst on three replicas, and a quiet one always
    interval: 1m
    input_series:
      - { series: 'acemq_saga_step_total{job="j",instance="a",saga="busy",step="charge",outcome="completed"}', values: 0+100x30 3000x9 3100+100x9 }
      - { series: 'acemq_saga_step_total{job="j",instance="a",saga="busy",step="charge",outcome="refused"}', values: 0x30 100+100x9 1000x9 }
      - { series: 'acemq_saga_ended_total{job="j",instance="a",saga="busy",outcome="compensated",cause="cancelled"}', values: 0+50x50 }
      - { series: 'acemq_saga_step_total{job="j",instance="a",saga="burst",step="charge",outcome="refused"}', values: 0x30 8x19 }
      - { series: 'acemq_saga_step_total{job="j",instance="b",saga="burst",step="charge",outcome="refused"}', values: 0x30 8x19 }
      - { series: 'acemq_saga_step_total{job="j",instance="c",saga="burst",step="charge",outcome="refused"}', values: 0x30 9x19 }
      - { series: 'acemq_saga_step_total{job="j",instance="a",saga="quiet",step="pack",outcome="timed_out"}', values: 0+0.3x50 }
    promql_expr_test:
      - { expr: *firing, eval_time: 30m, exp_samples: [] }
      - expr: &failing count by (alertname, saga) (ALERTS{alertstate="firing"})
        eval_time: 38m
        exp_samples:
          - { labels: '{alertname="AcemqSagaFailing",saga="burst"}', value: 1 }
          - { labels: '{alertname="AcemqSagaFailing",saga="busy"}', value: 1 }
          - { labels: '{alertname="AcemqSagaTimingOut",saga="quiet"}', value: 1 }
      - expr: *failing
        eval_time: 42m
        exp_samples:
          - { labels: '{alertname="AcemqSagaFailing",saga="burst"}', value: 1 }
          - { labels: '{alertname="AcemqSagaTimingOut",saga="quiet"}', value: 1 }

  - name: a revoked API key while earlier orders wait, and a broken webhook
    interval: 1m
    input_series:
      - { series: 'acemq_saga_step_total{job="web",instance="a",saga="key",step="charge",outcome="refused"}', values: 0+3x29 90+30x10 }
      - { series: 'acemq_saga_step_total{job="web",instance="a",saga="key",step="charge",outcome="completed"}', values: 0+27x29 810x10 }
      - { series: 'acemq_saga_step_total{job="worker",instance="b",saga="webhook",step="pack",outcome="timed_out"}', values: 0x29 0+30x10 }
    promql_expr_test:
      - { expr: *firing, eval_time: 30m, exp_samples: [] }
      - expr: *failing
        eval_time: 38m
        exp_samples:
          - { labels: '{alertname="AcemqSagaFailing",saga="key"}', value: 1 }
          - { labels: '{alertname="AcemqSagaTimingOut",saga="webhook"}', value: 1 }

  - name: unpaid orders time out at a first step while the bank is closed, and a quiet saga is refused
    interval: 1m
    input_series:
      - { series: 'acemq_saga_step_total{job="j",instance="a",saga="checkout",step="pay",outcome="completed"}', values: 0+4.75x60 285x120 }
      - { series: 'acemq_saga_step_total{job="j",instance="a",saga="checkout",step="pay",outcome="timed_out"}', values: 0+0.25x180 }
      - { series: 'acemq_saga_step_total{job="j",instance="a",saga="quiet",step="charge",outcome="refused"}', values: 0+0.3x180 }
    promql_expr_test:
      - expr: count by (alertname, severity, saga) (count_over_time(ALERTS{alertstate="firing"}[3h]))
        eval_time: 3h
        exp_samples:
          - { labels: '{alertname="AcemqSagaTimingOut",severity="warning",saga="checkout"}', value: 1 }
          - { labels: '{alertname="AcemqSagaFailing",severity="critical",saga="quiet"}', value: 1 }

  - name: replicas that each know some of the pending messages, one of them after it has closed
    interval: 1m
    input_series:
      - { series: 'acemq_consume_pending{instance="a",queue="q",location="queue"}', values: 100x5 }
      - { series: 'acemq_consume_pending{instance="b",queue="q",location="queue"}', values: 100x5 }
      - { series: 'acemq_consume_pending{instance="a",queue="q",location="prefetch"}', values: 20x5 }
      - { series: 'acemq_consume_pending{instance="b",queue="q",location="prefetch"}', values: 20x5 }
      - { series: 'acemq_consume_pending{instance="c",queue="q",location="prefetch"}', values: NaN NaN NaN NaN NaN NaN }
      - { series: 'acemq_consume_pending{instance="a",queue="q",location="retry.quorum.2m"}', values: 3x5 }
      - { series: 'acemq_consume_pending{instance="b",queue="q",location="retry.quorum.2m"}', values: 0x5 }
      - { series: 'acemq_consume_pending{instance="b",queue="q",location="retry.quorum.1h"}', values: 4x5 }
    promql_expr_test:
      - expr: queue:acemq_consume_pending:sum
        eval_time: 5m
        exp_samples: [{ labels: 'queue:acemq_consume_pending:sum{queue="q"}', value: 147 }]

  - name: backlogs with missing samples
    interval: 15s
    input_series:
      # Behind, with failed samples and scrapes.
      - { series: 'acemq_consume_backlog{job="j",instance="a",queue="gaps"}', values: 500x20 NaN NaN NaN 500x40 stale _x3 500x10 NaN 500x40 }
      # Behind through a deploy, beside a replica that cannot sample.
      - { series: 'acemq_consume_backlog{job="j",instance="a",queue="deploy"}', values: 500x59 NaN stale }
      - { series: 'acemq_consume_backlog{job="j",instance="b",queue="deploy"}', values: _x63 500x60 }
      - { series: 'acemq_consume_backlog{job="j",instance="c",queue="deploy"}', values: _x70 NaN }
      - { series: 'acemq_consume_total{job="j",instance="a",queue="deploy"}', values: 0+5x60 stale }
      - { series: 'acemq_consume_total{job="j",instance="b",queue="deploy"}', values: _x62 0+5x60 }
      # A backlog that two jobs keep moving, through a restart.
      - { series: 'acemq_consume_backlog{job="j",instance="a",queue="moving"}', values: 500x59 NaN stale _ 500x60 }
      - { series: 'acemq_consume_total{job="j",instance="a",queue="moving"}', values: 0+10x60 stale 0+10x60 }
      - { series: 'acemq_consume_total{job="k",instance="d",queue="moving"}', values: 0+10x120 }
      # A job that exits before it has sampled the empty queue, and a backlog that was unknown until lately.
      - { series: 'acemq_consume_backlog{job="j",instance="a",queue="exited"}', values: 900-40x20 stale }
      - { series: 'acemq_consume_total{job="j",instance="a",queue="exited"}', values: 0+40x20 stale }
      - { series: 'acemq_consume_backlog{job="j",instance="a",queue="new"}', values: _x70 NaN _x19 500x30 }
    promql_expr_test:
      # They fire at every evaluation from the eleventh minute.
      - expr: sum by (alertname, queue) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="AcemqQueueBehind",queue="gaps"}', value: 77 }
          - { labels: '{alertname="AcemqQueueBehind",queue="deploy"}', value: 77 }

  - name: every instance misses its deadline, and few reach the last step
    interval: 1m
    input_series:
      - { series: 'acemq_saga_step_total{job="j",instance="a",saga="slow",step="reserve",outcome="deadline"}', values: 0+50x10 }
      - { series: 'acemq_saga_step_total{job="j",instance="a",saga="slow",step="reserve",outcome="completed"}', values: 0+50x10 }
      - { series: 'acemq_saga_step_total{job="j",instance="a",saga="slow",step="charge",outcome="deadline"}', values: 0+35x10 }
      - { series: 'acemq_saga_step_total{job="j",instance="a",saga="slow",step="charge",outcome="completed"}', values: 0+15x10 }
      - { series: 'acemq_saga_step_total{job="j",instance="a",saga="slow",step="ship",outcome="deadline"}', values: 0+15x10 }
    promql_expr_test:
      - expr: *failing
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="AcemqSagaTimingOut",saga="slow"}', value: 1 }

  - name: declined cards across a restart, cancellations, a few failures at night and an idle saga
    interval: 1m
    input_series:
      - { series: 'acemq_saga_step_total{job="j",instance="a",saga="cards",step="charge",outcome="completed"}', values: 0+70x10 0+70x9 }
      - { series: 'acemq_saga_step_total{job="j",instance="a",saga="cards",step="charge",outcome="refused"}', values: 0+30x10 0+30x9 }
      - { series: 'acemq_saga_ended_total{job="j",instance="a",saga="recall",outcome="compensated",cause="cancelled"}', values: 0+100x20 }
      - { series: 'acemq_saga_step_total{job="j",instance="a",saga="night",step="charge",outcome="refused"}', values: 0x5 4x14 }
      - { series: 'acemq_saga_step_total{job="j",instance="a",saga="idle",step="charge",outcome="completed"}', values: 0x20 }
      - { series: 'acemq_saga_step_total{job="j",instance="a",saga="idle",step="charge",outcome="refused"}', values: 0x20 }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS[20m])', eval_time: 20m, exp_samples: [] }

  # The worst case: other replicas handle the retries, so it stays degraded for another 185 s.
  - name: a handler's outage of 30 seconds
    interval: 15s
    input_series:
      - { series: 'acemq_components{job="j",instance="a",kind="consumer",name="q",status="degraded"}', values: 0 1x14 0x24 }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS{alertstate="firing"}[10m])', eval_time: 10m, exp_samples: [] }

  - name: the last relay stops
    interval: 1m
    input_series:
      - { series: 'acemq_outbox_store_up{job="j",instance="a",outbox="o"}', values: 1 1 stale }
    promql_expr_test:
      - { expr: *firing, eval_time: 6m, exp_samples: [] }
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="AcemqRelayMissing"}', value: 1 }

  - name: the first and a later rare event fire, but a missed scrape does not
    interval: 1m
    input_series:
      - series: 'acemq_messages_dead_lettered_total{job="j",instance="a",queue="q"}'
        values: &rare _ 1x18 stale 1x19 2x5
      - series: 'acemq_messages_set_aside_failed{job="j",instance="a",queue="q",target="q.dlq"}'
        values: *rare
      - series: 'acemq_schedule_total{job="j",instance="a",outcome="undelivered"}'
        values: *rare
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: &all_three
          - { labels: '{alertname="AcemqDeadLetters"}', value: 1 }
          - { labels: '{alertname="AcemqDeadLetteringFails"}', value: 1 }
          - { labels: '{alertname="AcemqScheduledUnroutable"}', value: 1 }
      - { expr: 'count_over_time(ALERTS[20m])', eval_time: 40m, exp_samples: [] }
      - { expr: *firing, eval_time: 42m, exp_samples: *all_three }

  - name: a stopped queue is not reported as a halted key
    interval: 1m
    input_series:
      - { series: 'acemq_consume_halted{job="j",instance="a",queue="q"}', values: 1x10 }
      - { series: 'acemq_consume_stopped{job="j",instance="a",queue="q"}', values: 1x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="AcemqQueueStopped"}', value: 1 }

  - name: an alarm, an unresolved saga, a stalled handler, a halted key and a late scheduler
    interval: 1m
    input_series:
      - { series: 'acemq_connections{job="j",instance="a",state="blocked"}', values: 1x10 }
      - { series: 'acemq_saga_instances{job="j",instance="a",saga="s",status="unresolved"}', values: 1x10 }
      - { series: 'acemq_consume_stalled{job="j",instance="a",queue="q"}', values: 1x10 }
      - { series: 'acemq_consume_halted{job="j",instance="a",queue="q"}', values: 1x10 }
      - { series: 'acemq_schedule_lag_bucket{job="j",instance="a",le="10"}', values: 0x10 }
      - { series: 'acemq_schedule_lag_bucket{job="j",instance="a",le="30"}', values: 1+60x10 }
      - { series: 'acemq_schedule_lag_bucket{job="j",instance="a",le="+Inf"}', values: 1+60x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="AcemqBrokerBlocked"}', value: 1 }
          - { labels: '{alertname="AcemqConsumerHalted"}', value: 1 }
          - { labels: '{alertname="AcemqHandlerStalled"}', value: 1 }
          - { labels: '{alertname="AcemqSagaUnresolved"}', value: 1 }
          - { labels: '{alertname="AcemqSchedulerBehind"}', value: 1 }
