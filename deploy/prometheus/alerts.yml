# Alerts for services that use acemq, and for `acemq relay`.
#
# The rules group by namespace and job, so the replicas of a service raise one alert. Every replica
# reports the whole outbox or saga table, so those gauges take max instead of sum.
groups:
  - name: acemq-health
    rules:
      # The scrape jobs add this label. It also covers a process that fails at its start.
      - alert: AcemqServiceDown
        expr: max by (namespace, job) (up{library="acemq"}) == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "No replica of {{ $labels.job }} can be scraped. Check that it runs, and read its log."

      # A pod that cannot be scheduled has no address, so it is no target and has no `up`. This also
      # fires for an hour after a service is removed. It cannot see a service that never had a target.
      - alert: AcemqServiceVanished
        expr: |
          max by (namespace, job) (max_over_time(up{library="acemq", lifetime="service"}[1h]))
          unless max by (namespace, job) (up{library="acemq"})
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has no running pod any more. Check that its pods can be scheduled."

      # max_over_time keeps a moment of recovery from restarting the wait. A broker outage takes
      # every consumer down, and has an alert of its own.
      - alert: AcemqComponentDown
        expr: |
          sum by (namespace, job, kind, name) (
            max_over_time(acemq_components{status="down"}[1m])
            unless on (namespace, job, instance) (acemq_connections{state="recovering"} > 0)
          ) > 0
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "The {{ $labels.kind }} {{ $labels.name }} of {{ $labels.job }} is down. /acemq-health has the reason."

      # An idle consumer stays degraded for about three minutes after its last failure. With a shorter
      # wait, an outage of 30 seconds could fire this.
      - alert: AcemqComponentDegraded
        expr: sum by (namespace, job, kind, name) (max_over_time(acemq_components{status="degraded"}[1m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.kind }} {{ $labels.name }} of {{ $labels.job }} is degraded. /acemq-health has the reason."

  - name: acemq-broker
    rules:
      - alert: AcemqBrokerUnreachable
        expr: sum by (namespace, job) (acemq_connections{state="recovering"}) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} cannot connect to RabbitMQ. Its log has the reason."

      - alert: AcemqBrokerBlocked
        expr: sum by (namespace, job) (acemq_connections{state="blocked"}) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "A memory or disk alarm of RabbitMQ blocks the publishes of {{ $labels.job }}."

  - name: acemq-outbox
    rules:
      - alert: AcemqOutboxBehind
        expr: max by (namespace, job, outbox) (acemq_outbox_oldest_age) > 60
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Records have waited in {{ $labels.outbox }} for minutes. Run acemq outbox status."

      - alert: AcemqOutboxStuck
        expr: max by (namespace, job, outbox) (acemq_outbox_stuck) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Records in {{ $labels.outbox }} have no attempts left. Run acemq outbox stuck."

      - alert: AcemqOutboxUnreadable
        expr: max by (namespace, job, outbox) (acemq_outbox_store_up) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No relay can read {{ $labels.outbox }}. Check the database."

      # After you remove or rename a relay, silence this alert for a day.
      - alert: AcemqRelayMissing
        expr: |
          count by (namespace, job, outbox) (count_over_time(acemq_outbox_store_up[1d]))
          unless count by (namespace, job, outbox) (acemq_outbox_store_up)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "No relay reports {{ $labels.outbox }} any more. Check that one is running."

  - name: acemq-sagas
    # A step's default retries last about four minutes, and the gauge needs up to 90 seconds to rise.
    # Prometheus's default interval of a minute could use up the rest.
    interval: 15s
    rules:
      - alert: AcemqSagaRetrying
        expr: max by (namespace, job, saga) (acemq_saga_retrying) > 0
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: "Instances of {{ $labels.saga }} keep failing at a step, or were asked to wait long. Run acemq saga list --retrying."

      # The short window is for a busy saga, and the long one for a quiet saga. Cancelled and abandoned
      # instances count neither as failures nor as successes.
      #
      # A declined card ends at once, but a success can end hours later and in another job. So this rule
      # compares the outcomes of each step, and adds up all jobs.
      - alert: AcemqSagaFailing
        expr: |
          (sum by (namespace, saga, step) (increase(acemq_saga_step_total{outcome=~"failed|refused"}[5m])) >= 10)
            / sum by (namespace, saga, step) (increase(acemq_saga_step_total[5m])) > 0.9
          or
          (sum by (namespace, saga, step) (increase(acemq_saga_step_total{outcome=~"failed|refused"}[1h])) >= 10)
            / sum by (namespace, saga, step) (increase(acemq_saga_step_total[1h])) > 0.9
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Nearly every instance of {{ $labels.saga }} fails at {{ $labels.step }}. The panel Saga endings has the cause."

      # While no replies are due, as at night, a wait ends only by its few timeouts. So timeouts count only
      # if those of all steps add up to a quarter of the traffic of the saga's busiest step. Even then,
      # counters cannot tell a bank that is closed from a broken webhook, so this is a warning.
      - alert: AcemqSagaTimingOut
        expr: |
          (
            (sum by (namespace, saga, step) (increase(acemq_saga_step_total{outcome=~"deadline|failed|refused|timed_out"}[5m])) >= 10)
              / sum by (namespace, saga, step) (increase(acemq_saga_step_total[5m])) > 0.9
            and sum by (namespace, saga, step) (increase(acemq_saga_step_total{outcome=~"deadline|timed_out"}[5m])) > 0
            and (
              sum by (namespace, saga, step) (increase(acemq_saga_step_total{outcome=~"failed|refused"}[5m])) >= 10
              or sum by (namespace, saga, step) (increase(acemq_saga_step_total[5m])) and ignoring (step)
                sum by (namespace, saga) (increase(acemq_saga_step_total{outcome=~"deadline|timed_out"}[5m]))
                  / max without (step) (sum by (namespace, saga, step) (increase(acemq_saga_step_total[5m]))) > 0.25
            )
          )
          or
          (
            (sum by (namespace, saga, step) (increase(acemq_saga_step_total{outcome=~"deadline|failed|refused|timed_out"}[1h])) >= 10)
              / sum by (namespace, saga, step) (increase(acemq_saga_step_total[1h])) > 0.9
            and sum by (namespace, saga, step) (increase(acemq_saga_step_total{outcome=~"deadline|timed_out"}[1h])) > 0
            and (
              sum by (namespace, saga, step) (increase(acemq_saga_step_total{outcome=~"failed|refused"}[1h])) >= 10
              or sum by (namespace, saga, step) (increase(acemq_saga_step_total[1h])) and ignoring (step)
                sum by (namespace, saga) (increase(acemq_saga_step_total{outcome=~"deadline|timed_out"}[1h]))
                  / max without (step) (sum by (namespace, saga, step) (increase(acemq_saga_step_total[1h]))) > 0.25
            )
          )
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Nearly every instance of {{ $labels.saga }} times out at {{ $labels.step }}. Check what the step waits for."

      - alert: AcemqSagaHalted
        expr: max by (namespace, job, saga) (acemq_saga_halted) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Instances of {{ $labels.saga }} can neither finish nor be undone. Run acemq saga list --halted."

      - alert: AcemqSagaUnresolved
        expr: max by (namespace, job, saga) (acemq_saga_instances{status="unresolved"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Instances of {{ $labels.saga }} need an operator. Run acemq saga list."

      - alert: AcemqSagaStoreUnreadable
        expr: max by (namespace, job, saga) (acemq_saga_store_up) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No worker can read the instances of {{ $labels.saga }}. Check the database."

  # A counter first appears with the value 1, which increase() misses. So the rules for rare events
  # also match a series that is new.
  - name: acemq-consumers
    rules:
      - alert: AcemqDeadLetters
        expr: |
          sum by (namespace, job, queue) (
            increase(acemq_messages_dead_lettered_total[15m]) > 0
            or (acemq_messages_dead_lettered_total
              unless last_over_time(acemq_messages_dead_lettered_total[1h] offset 15m))
          )
        labels: { severity: warning }
        annotations:
          summary: "Messages of {{ $labels.queue }} were dead-lettered or parked. Run acemq dlq list."

      - alert: AcemqDeadLetteringFails
        expr: |
          sum by (namespace, job, queue, target) (
            increase(acemq_messages_set_aside_failed[15m]) > 0
            or (acemq_messages_set_aside_failed
              unless last_over_time(acemq_messages_set_aside_failed[1h] offset 15m))
          )
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.target }}, or the subscription's .failures queue, is missing or full, so failed messages stay in {{ $labels.queue }}."

      - alert: AcemqConsumerWaitingForStore
        expr: sum by (namespace, job, queue) (acemq_consume_waiting_for_store) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The idempotency or checkpoint store of {{ $labels.queue }} is unavailable."

      - alert: AcemqHandlerStalled
        expr: sum by (namespace, job, queue) (acemq_consume_stalled) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A handler of {{ $labels.queue }} may be hanging. Set handler_timeout."

      - alert: AcemqConsumerHalted
        expr: |
          sum by (namespace, job, queue) (acemq_consume_halted) > 0
          unless sum by (namespace, job, queue) (acemq_consume_stopped) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A key of {{ $labels.queue }} waits behind a failing message. Other keys continue, but the broker may keep their messages on disk. /acemq-health names the key."

      # A queue delivers its oldest messages first. If it was never empty, and had more messages ten minutes
      # ago than all jobs have handled since, then one has waited that long.
      #
      # The windows of two minutes bridge samples that are missing or NaN.
      - alert: AcemqQueueBehind
        expr: |
          max by (namespace, queue) (max_over_time(acemq_consume_backlog[2m])) > 0
          and min_over_time(max by (namespace, queue) (acemq_consume_backlog)[10m:15s]) > 0
          and max by (namespace, queue) (min_over_time(acemq_consume_backlog[2m] offset 10m)) > 0
          unless max by (namespace, queue) (min_over_time(acemq_consume_backlog[2m] offset 10m))
            <= sum by (namespace, queue) (increase(acemq_consume_total[10m]))
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Messages have waited in {{ $labels.queue }} for over ten minutes. See \"A queue is behind\" in acemq's manual."

      # Every replica reports the whole queue and delay queues, but only its own prefetch.
      - record: queue:acemq_consume_pending:sum
        expr: |
          sum by (namespace, queue) (
            max by (namespace, queue, location) (acemq_consume_pending{location!="prefetch"} >= 0)
            or acemq_consume_pending{location="prefetch"} >= 0
          )

      # A snooze is no failure, and a paused rate limit starts no attempt, so health stays up. A few long
      # snoozes are normal, and so are long retries and long jobs.
      - alert: AcemqQueueStalled
        expr: |
          (
            queue:acemq_consume_pending:sum >= 10
            and sum by (namespace, queue) (last_over_time(acemq_consume_total{outcome="snoozed"}[1d]))
            or (
              sum by (namespace, queue) (acemq_consume_pending{location="prefetch"} >= 0) > 1
              unless sum by (namespace, queue) (acemq_consume_pending{location="prefetch"} >= 0)
                <= sum by (namespace, queue) (acemq_consume_in_flight)
            )
          )
          unless sum by (namespace, queue) (increase(acemq_consume_total{outcome="acked"}[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Messages wait for {{ $labels.queue }}, and none has succeeded for ten minutes. See \"A queue is behind\" in acemq's manual."

      # No client can count the due messages that a delay queue keeps. So this finds a delay queue that has
      # shrunk, or is empty after it got messages, although none has returned or waits behind a backlog.
      - alert: AcemqRetriesNotReturning
        expr: |
          count by (namespace, queue) (
            resets(acemq_consume_pending{location!~"queue|prefetch"}[15m] offset 2m) > 0
            or acemq_consume_pending == 0 and (
              increase(acemq_messages_delayed_total[15m] offset 2m) > 0
              or (acemq_messages_delayed_total offset 2m
                unless last_over_time(acemq_messages_delayed_total[1h] offset 17m))
            )
          )
          unless count by (namespace, queue) (
            increase(acemq_messages_returned_total[20m]) > 0
            or (last_over_time(acemq_messages_returned_total[20m])
              unless last_over_time(acemq_messages_returned_total[1h] offset 20m))
          )
          unless min_over_time(max by (namespace, queue) (acemq_consume_backlog)[3m:15s]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Due retries have not returned to {{ $labels.queue }}. Run acemq doctor."

      - alert: AcemqQueueStopped
        expr: sum by (namespace, job, queue) (acemq_consume_stopped) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "All of {{ $labels.queue }} waits behind a failing message. /acemq-health names it."

  - name: acemq-scheduler
    rules:
      - alert: AcemqScheduledUnroutable
        expr: |
          sum by (namespace, job) (
            increase(acemq_schedule_total{outcome="undelivered"}[15m]) > 0
            or (acemq_schedule_total{outcome="undelivered"}
              unless last_over_time(acemq_schedule_total{outcome="undelivered"}[1h] offset 15m))
          )
        labels: { severity: warning }
        annotations:
          summary: "Delayed messages are due but reach no queue. Check their exchange and bindings."

      - alert: AcemqSchedulerBehind
        expr: |
          histogram_quantile(0.9, sum by (namespace, job, le) (rate(acemq_schedule_lag_bucket[5m]))) > 10
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} delivers delayed messages over 10 seconds late."
