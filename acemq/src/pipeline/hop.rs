//! The hop from a step to the next stop: published directly, or recorded in an outbox.

use std::{fmt, sync::Arc};

use super::{
    hop_id,
    output::{Content, Output},
    slip::{Slip, retype},
    step::{RunEnd, StepCore},
};
use crate::{
    codec::{has_encoding, remove_compression_header},
    consume::ConsumerBuilder,
    envelope::Envelope,
    error::{Error, HandlerError},
    handler::{Ack, COMMIT, OutputDelayed, Received, copies::is_dropped},
    outbox::OutboxRecord,
    publish::Publisher,
    telemetry::RunOutcome,
};

/// Forwards the results `R` of one step.
pub struct Hop<R> {
    pub(super) core: Arc<StepCore>,
    pub(super) output: Output<R>,
}

#[derive(Clone, Copy, PartialEq)]
enum Via {
    Broker,
    Outbox,
}

/// The message for the next stop.
struct Onward {
    publisher: Publisher<()>,
    /// The stop, as logs and reasons name it.
    stop: String,
    envelope: Envelope,
    content: Content,
}

impl<R> Hop<R> {
    /// Reads the slip, with this step as its current stop.
    pub(super) fn slip_of(&self, received: &Received) -> Result<Slip, HandlerError> {
        let core = &self.core;
        let mut slip = Slip::of(&received.envelope, &core.plan, core.position)?;
        if let Some(replaced) = slip.arrive(&core.plan, core.name(), received)? {
            tracing::warn!(
                pipeline = core.plan.name,
                step = core.name(),
                message_id = received.envelope.id(),
                "a run that was routed to the step {replaced:?} continues here"
            );
        }
        Ok(slip)
    }

    /// Deduplicates by the message id, plus the visit number on a repeat visit. The id alone would
    /// make a repeat visit look like a duplicate.
    pub(super) fn keyed<T, C>(&self, mut consumer: ConsumerBuilder<T, C>) -> ConsumerBuilder<T, C> {
        if consumer.has_idempotency_key() {
            return consumer;
        }
        consumer.settings.identity.needs_ids = true;
        let core = Arc::clone(&self.core);
        consumer.idempotency_key(move |message| {
            let visits = Slip::of(message.envelope(), &core.plan, core.position).map(|mut slip| {
                // The handler reports a slip that does not lead here.
                let _ = slip.arrive(&core.plan, core.name(), &message.received());
                slip.earlier_visits()
            });
            match visits.unwrap_or(0) {
                0 => message.id().to_owned(),
                visits => format!("{}#{}", message.id(), visits + 1),
            }
        })
    }

    /// Acknowledges the input once the broker has confirmed the output, if there is one.
    pub(super) async fn publish(
        &self,
        received: &Arc<Received>,
        slip: Slip,
        result: R,
    ) -> Result<Ack, HandlerError> {
        let onward = self.onward(received, slip, result, Via::Broker).await?;
        let Some(Onward { publisher, stop, envelope, content }) = onward else {
            return Ok(Ack::accept());
        };
        let prepared = match content {
            Content::Encoded { content_type, body } => {
                publisher.prepare(envelope, (content_type, body), |message| {
                    received.carry_over(message);
                })
            }
            Content::Unchanged => {
                let content = (String::new(), received.body.clone());
                publisher.prepare(envelope, content, |message| {
                    received.carry_over(message);
                    let own = &mut message.properties;
                    own.content_type.clone_from(&received.properties.content_type);
                    own.content_encoding.clone_from(&received.properties.content_encoding);
                })
            }
        };
        Ok(Ack::after(prepared?, stop))
    }

    /// Returns the output as an outbox record, if there is one.
    pub(super) async fn record(
        &self,
        received: &Arc<Received>,
        slip: Slip,
        result: R,
    ) -> Result<Option<OutboxRecord>, HandlerError> {
        let onward = self.onward(received, slip, result, Via::Outbox).await?;
        let Some(Onward { publisher, mut envelope, content, .. }) = onward else { return Ok(None) };
        envelope.headers.retain(|name, _| !is_dropped(name));
        envelope.unknown.retain(|name, _| !is_dropped(name));
        let (content_type, body) = match content {
            Content::Encoded { content_type, body } => (content_type, body),
            Content::Unchanged => {
                let content_type = received.properties.content_type.as_deref();
                (content_type.unwrap_or_default().to_owned(), received.body.clone())
            }
        };
        let (exchange, routing_key) = (publisher.exchange(), publisher.routing_key());
        let codecs = &publisher.client().options().event_codecs;
        codecs.check(None, (exchange, envelope.message_type()), &content_type).map_err(failure)?;
        let record = OutboxRecord::new(exchange, routing_key, content_type, body, &envelope);
        record.map(Some).map_err(failure)
    }

    /// Builds the message for the next stop, or records the end of the run.
    async fn onward(
        &self,
        received: &Arc<Received>,
        slip: Slip,
        result: R,
        via: Via,
    ) -> Result<Option<Onward>, HandlerError> {
        let StepCore { plan, queue, .. } = &*self.core;
        received.set_on_accept(None);
        let end_run = |outcome| {
            let end = RunEnd { step: Arc::clone(&self.core), outcome };
            received.set_on_accept(Some(Box::new(end)));
        };
        let skipped = plan.observe(&received.envelope, &slip);
        // Checked first: a last step without output has completed the run, not ended it early.
        let Some(next) = slip.next(plan) else {
            if !skipped.is_empty() {
                tracing::warn!(
                    pipeline = plan.name,
                    message_id = received.envelope.id(),
                    correlation_id = received.envelope.correlation_id(),
                    ?skipped,
                    "a run has completed without steps that were added after it started"
                );
            }
            end_run(RunOutcome::Completed);
            return Ok(None);
        };
        // An outbox has no column for the content encoding.
        let must_encode = via == Via::Outbox && has_encoding(&received.properties);
        let Some(content) = (self.output)(result, received, must_encode) else {
            end_run(RunOutcome::EndedEarly);
            return Ok(None);
        };
        let content = content.await.map_err(|cause| {
            if !cause.is_codec_outage() {
                return HandlerError::fatal(cause);
            }
            let target = match via {
                Via::Broker => next.to_string(),
                Via::Outbox => COMMIT.to_owned(),
            };
            OutputDelayed { target, cause }.into()
        })?;
        let mut envelope = received.envelope.clone();
        envelope.attempt = 1;
        // A replayed message can still carry its dead-letter reason.
        envelope.error = None;
        envelope.causation_id = Some(envelope.id.clone());
        // An outbox takes each id once, and may already hold the run's first message.
        if plan.derives_hop_ids || via == Via::Outbox {
            envelope.id = hop_id::derive(&envelope.id, queue, slip.position(), next);
        }
        if matches!(content, Content::Encoded { .. }) {
            remove_compression_header(&mut envelope.headers);
        }
        if envelope.route.is_none() && matches!(slip, Slip::Declared(_)) {
            plan.stamp(&mut envelope);
        }
        retype(&mut envelope, &plan.name, &plan.steps, next);
        let (stop, publisher) = (next.to_string(), plan.publisher(next.exchange, next.routing_key));
        slip.advance(&mut envelope, received.clock.now());
        Ok(Some(Onward { publisher, stop, envelope, content }))
    }
}

/// Another attempt would produce the same output, so only an outage is retried.
fn failure(error: Error) -> HandlerError {
    if error.is_transient() { error.into() } else { HandlerError::fatal(error) }
}

impl<R> fmt::Debug for Hop<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hop").field("queue", &self.core.queue).finish_non_exhaustive()
    }
}
