//! A step's handler: reads the slip, runs the step and forwards its output.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryFutureExt as _;

use super::{
    encoder::{Encoder, Shared},
    hop_id,
    slip::Slip,
    step::StepCore,
};
use crate::{
    codec::{Decode, remove_compression_header},
    consume::StartConsumer,
    error::{HandlerError, Result},
    handler::{Ack, Message, Received},
    telemetry::RunOutcome,
};

/// Builds a step's consumer.
pub(super) type MakeConsumer = Box<dyn FnOnce(Arc<StepCore>) -> StartConsumer + Send>;

/// Returns a [`MakeConsumer`] once the encoder for the step's output `N` is known.
pub(super) type MakeConsumerOf<N> = Box<dyn FnOnce(Arc<dyn Encoder<N>>) -> MakeConsumer + Send>;

/// The body to forward.
enum Content {
    Encoded {
        content_type: String,
        body: Bytes,
    },
    /// The received body, byte for byte.
    Unchanged,
}

/// A step that returns an output `N`, or `None` to end the run.
pub(super) fn step<T, N, C, F, Fut>(codec: Shared<C>, handler: F) -> MakeConsumerOf<N>
where
    T: Send + 'static,
    N: Send + Sync + 'static,
    C: Decode<T>,
    F: Fn(Message<T>) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<Option<N>, HandlerError>> + Send + 'static,
{
    Box::new(move |encoder: Arc<dyn Encoder<N>>| {
        let handler = Arc::new(handler);
        consumer(codec, move |core, message: Message<T>| {
            let (handler, encoder) = (Arc::clone(&handler), Arc::clone(&encoder));
            async move {
                let received = message.received();
                let slip = core.slip_of(&received)?;
                let output = handler(message).await?;
                let content = output.map(|payload| async move {
                    let body = encoder.encode(&payload).await?;
                    Ok(Content::Encoded { content_type: encoder.content_type().to_owned(), body })
                });
                core.forward(&received, slip, content).await
            }
        })
    })
}

/// A step that decides whether its input is forwarded unchanged.
pub(super) fn filter<T, C, F, Fut>(codec: Shared<C>, handler: F) -> MakeConsumer
where
    T: Send + 'static,
    C: Decode<T>,
    F: Fn(Message<T>) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<bool, HandlerError>> + Send + 'static,
{
    let handler = Arc::new(handler);
    consumer(codec, move |core, message: Message<T>| {
        let handler = Arc::clone(&handler);
        async move {
            let received = message.received();
            let slip = core.slip_of(&received)?;
            let passes = handler(message).await?;
            let content = passes.then(|| std::future::ready(Ok(Content::Unchanged)));
            core.forward(&received, slip, content).await
        }
    })
}

/// A step without output. If the routing slip continues, its input is forwarded unchanged.
pub(super) fn last<T, C, F, Fut>(codec: Shared<C>, handler: F) -> MakeConsumer
where
    T: Send + 'static,
    C: Decode<T>,
    F: Fn(Message<T>) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    filter(codec, move |message| handler(message).map_ok(|()| true))
}

fn consumer<T, C, R, Fut>(codec: Shared<C>, run: R) -> MakeConsumer
where
    T: Send + 'static,
    C: Decode<T>,
    R: Fn(Arc<StepCore>, Message<T>) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<Ack, HandlerError>> + Send + 'static,
{
    Box::new(move |core| {
        let consumer = core.plan.client.consumer::<T>(&*core.queue).codec(codec);
        let mut consumer = core.options.apply(consumer).declare(core.plan.declares);
        if core.options.store.is_some() {
            let core = Arc::clone(&core);
            consumer = consumer.idempotency_key(move |message| core.key_of(&message.received()));
        }
        consumer.start(move |message| run(Arc::clone(&core), message))
    })
}

impl StepCore {
    fn slip_of(&self, received: &Received) -> Result<Slip, HandlerError> {
        Slip::of(&received.envelope, &self.plan, self.position)
    }

    /// Returns the idempotency key: the message id, plus the visit number on a repeat visit. The id
    /// alone would make a repeat visit look like a duplicate.
    fn key_of(&self, received: &Received) -> String {
        let id = received.envelope.id();
        match self.slip_of(received).map_or(0, |slip| slip.earlier_visits()) {
            0 => id.to_owned(),
            visits => format!("{id}#{}", visits + 1),
        }
    }

    /// Forwards the step's output to the next stop, or records the end of the run. The output is
    /// encoded only if it is forwarded.
    async fn forward(
        &self,
        received: &Received,
        slip: Slip,
        content: Option<impl Future<Output = Result<Content>>>,
    ) -> Result<Ack, HandlerError> {
        // Checked first: a last step without output has completed the run, not ended it early.
        let Some(next) = slip.next(&self.plan) else {
            self.run_ended(RunOutcome::Completed, received);
            return Ok(Ack::accept());
        };
        let Some(content) = content else {
            self.run_ended(RunOutcome::EndedEarly, received);
            return Ok(Ack::accept());
        };
        let (stop, publisher) =
            (next.to_string(), self.plan.publisher(next.exchange, next.routing_key));
        let content = content.await.map_err(|error| {
            if error.is_transient() { error.into() } else { HandlerError::fatal(error) }
        })?;
        let mut envelope = received.envelope.clone();
        envelope.attempt = 1;
        // A replayed message can still carry its dead-letter reason.
        envelope.error = None;
        envelope.causation_id = Some(envelope.id.clone());
        if self.plan.derives_hop_ids {
            envelope.id = hop_id::derive(&envelope.id, &self.queue, slip.position(), next);
        }
        slip.advance(&mut envelope, received.clock.now());
        let prepared = match content {
            Content::Encoded { content_type, body } => {
                remove_compression_header(&mut envelope.headers);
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
}
