//! The meters of one client.
//!
//! A client labels its first 1,000 destinations, and reports the rest as `other`. It counts them
//! separately for publishes, requests, outbox records, consumed queues and components. An outbox
//! row that cannot be read is `other` too. A scheduled message counts as one publish, under its
//! final destination.
//!
//! Message types beyond a queue's first 100, or longer than 255 bytes, are `other` as well. Names
//! that the broker has generated become `amq.gen-*` or `amq.rabbitmq.reply-to.*`.

use std::sync::Arc;

use metrics::Label;

use super::{
    ConsumeMeter, OutboxOutcome, PublishOutcome, RequestOutcome, RunOutcome,
    bounded::{Bounded, OTHER},
    names,
    recorder::{OutcomeMeter, label},
};

/// The most destinations of each kind that get separate series.
pub(super) const MAX_DESTINATIONS: usize = 1_000;

/// Reports the publishes of one message type to one exchange and routing key.
pub(crate) type PublishMeter = OutcomeMeter<PublishOutcome>;
/// Reports the requests of one message type under one routing key.
pub(crate) type RequestMeter = OutcomeMeter<RequestOutcome>;
/// Reports the outbox records for one exchange and routing key.
pub(crate) type OutboxMeter = OutcomeMeter<OutboxOutcome>;
/// Reports the runs that end at one step of a pipeline.
pub(crate) type PipelineMeter = OutcomeMeter<RunOutcome>;

#[derive(Debug)]
pub(crate) struct Meters {
    /// Whether a recorder was installed before the client was created.
    #[cfg(feature = "actuator")]
    pub(crate) had_recorder: bool,
    transport: &'static str,
    publishes: Bounded<3, PublishMeter>,
    requests: Bounded<2, RequestMeter>,
    records: Bounded<2, OutboxMeter>,
    queues: Bounded<1, Arc<ConsumeMeter>>,
}

impl Meters {
    pub(crate) fn new(transport: &'static str) -> Self {
        Self {
            #[cfg(feature = "actuator")]
            had_recorder: super::is_recording(),
            transport,
            publishes: Bounded::new(MAX_DESTINATIONS),
            requests: Bounded::new(MAX_DESTINATIONS),
            records: Bounded::new(MAX_DESTINATIONS),
            queues: Bounded::new(MAX_DESTINATIONS),
        }
    }

    pub(crate) fn of_publishes(
        &self,
        exchange: &str,
        key: &str,
        message_type: &str,
    ) -> PublishMeter {
        self.publishes.get([exchange, key, message_type], |[exchange, key, message_type]| {
            let labels = [
                label("exchange", exchange),
                label("routing.key", key),
                label("message.type", message_type),
                Label::from_static_parts("transport", self.transport),
            ];
            OutcomeMeter::named(names::PUBLISH_TOTAL, names::PUBLISH_DURATION, &labels)
        })
    }

    pub(crate) fn of_requests(&self, key: &str, message_type: &str) -> RequestMeter {
        self.requests.get([key, message_type], |[key, message_type]| {
            let labels = [label("routing.key", key), label("message.type", message_type)];
            OutcomeMeter::named(names::REQUEST_TOTAL, names::REQUEST_DURATION, &labels)
        })
    }

    pub(crate) fn of_records(&self, exchange: &str, key: &str) -> OutboxMeter {
        self.records.get([exchange, key], |[exchange, key]| {
            let labels = [label("exchange", exchange), label("routing.key", key)];
            OutcomeMeter::named(names::OUTBOX_TOTAL, names::OUTBOX_LAG, &labels)
        })
    }

    pub(crate) fn of_unreadable_records(&self) -> OutboxMeter {
        self.of_records(OTHER, OTHER)
    }

    pub(crate) fn of_queue(&self, queue: &str) -> Arc<ConsumeMeter> {
        self.queues.get([queue], |[queue]| Arc::new(ConsumeMeter::new(queue, self.transport)))
    }
}

impl PipelineMeter {
    pub(crate) fn new(pipeline: &str, step: &str) -> Self {
        let labels = [label("pipeline", pipeline), label("step", step)];
        Self::named(names::PIPELINE_RUN_TOTAL, names::PIPELINE_RUN_DURATION, &labels)
    }
}
