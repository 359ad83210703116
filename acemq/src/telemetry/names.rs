//! The names of the metrics, their units and descriptions.

use metrics::{Unit, with_recorder};

pub(super) const COMPONENTS: &str = "acemq.components";
pub(super) const CONNECTIONS: &str = "acemq.connections";
pub(super) const PUBLISH_DURATION: &str = "acemq.publish.duration";
pub(super) const PUBLISH_TOTAL: &str = "acemq.publish.total";
pub(super) const CONSUME_DURATION: &str = "acemq.consume.duration";
pub(super) const CONSUME_TOTAL: &str = "acemq.consume.total";
pub(super) const CONSUME_ATTEMPTS: &str = "acemq.consume.attempts";
pub(super) const CONSUME_BATCHES_TOTAL: &str = "acemq.consume.batches.total";
pub(super) const CONSUME_WITHOUT_ID_TOTAL: &str = "acemq.consume.without.id.total";
pub(super) const CONSUME_BACKLOG: &str = "acemq.consume.backlog";
pub(super) const CONSUME_PENDING: &str = "acemq.consume.pending";
pub(super) const CONSUME_AGE: &str = "acemq.consume.age";
pub(super) const CONSUME_IN_FLIGHT: &str = "acemq.consume.in.flight";
pub(super) const CONSUME_WAITING_FOR_STORE: &str = "acemq.consume.waiting.for.store";
pub(super) const CONSUME_STOPPED: &str = "acemq.consume.stopped";
pub(super) const CONSUME_HALTED: &str = "acemq.consume.halted";
pub(super) const CONSUME_STALLED: &str = "acemq.consume.stalled";
pub(super) const RETRIED_TOTAL: &str = "acemq.messages.retried.total";
pub(super) const DELAYED_TOTAL: &str = "acemq.messages.delayed.total";
pub(super) const RETURNED_TOTAL: &str = "acemq.messages.returned.total";
pub(super) const DEAD_LETTERED_TOTAL: &str = "acemq.messages.dead.lettered.total";
pub(super) const SET_ASIDE_FAILED: &str = "acemq.messages.set.aside.failed";
pub(super) const RATE_LIMIT_WAIT: &str = "acemq.rate.limit.wait";
pub(super) const REQUEST_DURATION: &str = "acemq.request.duration";
pub(super) const REQUEST_TOTAL: &str = "acemq.request.total";
pub(super) const DELAY_QUEUE_MISSING: &str = "acemq.retry.rung.missing";
pub(super) const PIPELINE_RUN_DURATION: &str = "acemq.pipeline.run.duration";
pub(super) const PIPELINE_RUN_TOTAL: &str = "acemq.pipeline.run.total";
pub(super) const OUTBOX_TOTAL: &str = "acemq.outbox.total";
pub(super) const OUTBOX_LAG: &str = "acemq.outbox.lag";
pub(super) const OUTBOX_BACKLOG: &str = "acemq.outbox.backlog";
pub(super) const OUTBOX_OLDEST_AGE: &str = "acemq.outbox.oldest.age";
pub(super) const OUTBOX_STUCK: &str = "acemq.outbox.stuck";
pub(super) const OUTBOX_SCHEDULED: &str = "acemq.outbox.scheduled";
pub(super) const OUTBOX_STORE_UP: &str = "acemq.outbox.store.up";
pub(super) const SAGA_ENDED_TOTAL: &str = "acemq.saga.ended.total";
pub(super) const SAGA_STEP_TOTAL: &str = "acemq.saga.step.total";
pub(super) const SAGA_INSTANCES: &str = "acemq.saga.instances";
pub(super) const SAGA_HALTED: &str = "acemq.saga.halted";
pub(super) const SAGA_RETRYING: &str = "acemq.saga.retrying";
pub(super) const SAGA_STORE_UP: &str = "acemq.saga.store.up";
pub(super) const SCHEDULE_TOTAL: &str = "acemq.schedule.total";
pub(super) const SCHEDULE_LAG: &str = "acemq.schedule.lag";

/// Registers the description and unit of every metric. Call it once, after installing the recorder.
/// `docs/reference/telemetry.md` lists the metrics and their labels.
///
/// Logs a warning if it finds no recorder, as when that uses another version of `metrics`.
///
/// Any recorder for `metrics` 0.25 works. Install it before you connect, or `acemq.connections`
/// appears only when a connection changes its state. The actuator can serve its text through
/// `metrics_with`.
///
/// - With `metrics-exporter-prometheus`, also call `run_upkeep()` every few seconds.
/// - To export over OTLP, use protobuf. A gauge is NaN while its value is unknown, and with JSON
///   one such gauge fails the whole export.
/// - The outbox and saga gauges of a custom store are NaN, unless it implements
///   `OutboxStore::counts` or `sample`, or `SagaStore::count`.
///
/// ```
/// # let recorder = metrics::NoopRecorder;
/// metrics::set_global_recorder(recorder)?;
/// acemq::describe_metrics();
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn describe_metrics() {
    if !super::is_recording() {
        tracing::warn!(
            "`describe_metrics` found no recorder, so acemq's metrics are dropped; install one \
             first, from a crate that uses `metrics` 0.25 (`cargo tree -d` lists other versions)"
        );
    }
    let counters = [
        (PUBLISH_TOTAL, "messages sent, by outcome"),
        (CONSUME_TOTAL, "deliveries settled, by outcome"),
        (CONSUME_BATCHES_TOTAL, "batches of two or more deliveries, by outcome"),
        (CONSUME_WITHOUT_ID_TOTAL, "deliveries to an inbox that have neither an id nor a key"),
        (RETRIED_TOTAL, "messages scheduled for retry"),
        (DELAYED_TOTAL, "messages sent to a delay queue"),
        (RETURNED_TOTAL, "messages received back from a delay queue"),
        (DEAD_LETTERED_TOTAL, "messages dead-lettered or parked"),
        (SET_ASIDE_FAILED, "failed publishes to a dead-letter or parking queue"),
        (DELAY_QUEUE_MISSING, "retries whose delay queue was missing"),
        (PIPELINE_RUN_TOTAL, "pipeline runs that ended, by outcome"),
        (OUTBOX_TOTAL, "outbox records published or failed"),
        (REQUEST_TOTAL, "finished requests, by outcome"),
        (SAGA_ENDED_TOTAL, "saga instances that ended, by outcome and cause"),
        (SAGA_STEP_TOTAL, "saga steps that completed or finally failed, by outcome"),
        (SCHEDULE_TOTAL, "scheduler operations, by outcome"),
    ];
    let seconds = [
        (PUBLISH_DURATION, "time from send to the publisher confirm or failure"),
        (CONSUME_DURATION, "time from delivery to settlement"),
        (CONSUME_AGE, "time from when a message was sent or recorded to its successful handling"),
        (RATE_LIMIT_WAIT, "time that a handler or call has waited for a rate limit"),
        (REQUEST_DURATION, "time from a request to its reply or failure"),
        (PIPELINE_RUN_DURATION, "time from the start to the end of a pipeline run"),
        (OUTBOX_LAG, "time from when an outbox record was due to its confirm"),
        (SCHEDULE_LAG, "time from when a scheduled message was due to its delivery"),
    ];
    let gauges = [
        (CONSUME_BACKLOG, "messages that are ready in a consumed queue"),
        (CONSUME_PENDING, "messages in a consumed queue, its prefetch and its delay queues"),
        (CONSUME_IN_FLIGHT, "running attempts"),
        (
            CONSUME_WAITING_FOR_STORE,
            "deliveries waiting for an unavailable store or schema registry",
        ),
        (CONSUME_HALTED, "halted keys and partitions"),
        (CONSUME_STOPPED, "consumers whose whole queue waits behind failing messages"),
        (
            CONSUME_STALLED,
            "handlers that have run for over a minute without a timeout, or cannot be cancelled",
        ),
        (COMPONENTS, "connections, consumers, relays, workers and checks, by health status"),
        (CONNECTIONS, "broker connections, by state"),
        (OUTBOX_BACKLOG, "outbox records that are due and have attempts left"),
        (OUTBOX_STUCK, "outbox records with no attempts left"),
        (OUTBOX_SCHEDULED, "delayed outbox records that are not due yet"),
        (OUTBOX_STORE_UP, "1 if the last sample of the outbox succeeded, otherwise 0"),
        (SAGA_INSTANCES, "unfinished and unresolved saga instances, by status"),
        (SAGA_HALTED, "saga instances that have halted at or after their pivot"),
        (SAGA_RETRYING, "saga instances whose step or compensation keeps failing"),
        (SAGA_STORE_UP, "1 if the last sample of the saga store succeeded, otherwise 0"),
    ];
    with_recorder(|recorder| {
        for (name, text) in counters {
            recorder.describe_counter(name.into(), Some(Unit::Count), text.into());
        }
        for (name, text) in gauges {
            recorder.describe_gauge(name.into(), Some(Unit::Count), text.into());
        }
        for (name, text) in seconds {
            recorder.describe_histogram(name.into(), Some(Unit::Seconds), text.into());
        }
        recorder.describe_gauge(
            OUTBOX_OLDEST_AGE.into(),
            Some(Unit::Seconds),
            "age of the oldest record of the outbox backlog".into(),
        );
        recorder.describe_histogram(
            CONSUME_ATTEMPTS.into(),
            Some(Unit::Count),
            "attempt number of each delivery".into(),
        );
    });
}
