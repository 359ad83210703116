//! Reports one publish to the interceptors, its span and the metrics.

use super::{
    interceptor::{Addressed, after_confirm, before_publish, on_error},
    metrics::PublishMetrics,
    target::Target,
};
use crate::{
    connection::Client,
    envelope::Envelope,
    error::{Error, Result},
    interceptor::{PublishContext, Receipt},
    telemetry::{MessageSpan, Operation},
    util::SmallString,
};

pub(super) struct PublishObserver {
    pub(super) client: Client,
    pub(super) message_id: SmallString,
    /// `None` without interceptors.
    context: Option<Box<PublishContext>>,
    pub(super) confirmed: bool,
    pub(super) metrics: PublishMetrics,
}

impl PublishObserver {
    /// Runs `before_publish`, starts the span and injects its trace context.
    pub(super) fn intercept(
        client: &Client,
        target: &Target,
        envelope: Result<Envelope>,
        confirmed: bool,
    ) -> Result<(Self, Addressed)> {
        let mut metrics = PublishMetrics::new(target.meter.clone());
        let mut addressed = Addressed {
            exchange: target.exchange.clone(),
            routing_key: target.routing_key.clone(),
            envelope: envelope.map_err(|error| metrics.failed(error))?,
        };
        let interceptors = client.publish_interceptors();
        let intercepted = if interceptors.is_empty() {
            Ok(())
        } else {
            let mut context = addressed.into();
            let intercepted = before_publish(interceptors, &mut context);
            addressed = context.into();
            intercepted
        };
        // After the interceptors, which may change the destination.
        let destination = (&*addressed.exchange, &*addressed.routing_key);
        metrics.span = MessageSpan::begin(
            Operation::Publish,
            client.server(),
            destination,
            &addressed.envelope,
        );
        intercepted.map_err(|error| metrics.failed(error))?;
        metrics.span.inject(Operation::Publish, &mut addressed.envelope.headers);
        if !target.describes(&addressed) {
            let message_type = addressed.envelope.message_type();
            let meters = client.meters();
            metrics.meter =
                meters.of_publishes(&addressed.exchange, &addressed.routing_key, message_type);
        }
        let observer = Self {
            client: client.clone(),
            message_id: addressed.envelope.id.clone(),
            context: (!interceptors.is_empty()).then(|| Box::new(addressed.clone().into())),
            confirmed,
            metrics,
        };
        Ok((observer, addressed))
    }

    pub(super) fn failed(&mut self, error: Error) -> Error {
        if let Some(context) = &self.context {
            on_error(self.client.publish_interceptors(), context, &error);
        }
        self.metrics.failed(error)
    }

    pub(super) fn sent(mut self) -> Receipt {
        let receipt = Receipt::new(self.message_id, self.confirmed);
        if let Some(context) = &self.context {
            after_confirm(self.client.publish_interceptors(), context, &receipt);
        }
        self.metrics.sent(self.confirmed);
        receipt
    }
}
