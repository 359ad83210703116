//! The hidden pipeline builder of earlier releases. It wraps [`Steps`] and turns the presets off.

use std::{fmt, sync::Arc, time::Duration};

use super::{
    handler::{self, MakeConsumer, MakeConsumerOf, StepHandler},
    options::StepOptions,
    output,
    running::Pipeline,
    start::{StartPipeline, StartStep},
    state::{
        AfterFilter, AfterJoin, AfterJoinLast, AfterLast, AfterStep, Entry, HasFormat, HasStep,
        TakesStep,
    },
    steps::{StepCodec, Steps},
};
#[cfg(doc)]
use crate::error::ErrorKind;
use crate::{
    codec::{Decode, Encode},
    connection::Client,
    error::HandlerError,
    handler::Message,
    idempotency::IdempotencyStore,
    retry::RetryPolicy,
};

/// The builder without presets, from [`Client::pipeline`]. Prefer [`Steps`]. `In` is the pipeline's
/// input type and `Cur` is the next step's.
#[doc(hidden)]
#[must_use = "a pipeline does nothing until it is started"]
pub struct PipelineBuilder<In, Cur = In, State = Entry, C = StepCodec> {
    steps: Steps<In, Cur, State, C>,
    declares: bool,
}

impl Client {
    /// Creates a builder for a pipeline with input type `In`. Its exchange has the same name.
    /// Prefer [`Pipeline::builder`], whose steps have presets.
    #[doc(hidden)]
    pub fn pipeline<In>(&self, name: impl Into<String>) -> PipelineBuilder<In> {
        PipelineBuilder { steps: Pipeline::builder(self, name), declares: true }
    }
}

impl<In, Cur, State, C> PipelineBuilder<In, Cur, State, C> {
    /// The options with which a step begins.
    fn options(&self, name: impl Into<String>) -> StepOptions {
        let declares = self.declares;
        let mut options = StepOptions { has_presets: false, ..StepOptions::new(name.into()) };
        options.changes.consumer.push(Box::new(move |consumer| consumer.declare(declares)));
        options
    }

    fn map<N, Next, D>(
        self,
        change: impl FnOnce(Steps<In, Cur, State, C>) -> Steps<In, N, Next, D>,
    ) -> PipelineBuilder<In, N, Next, D> {
        PipelineBuilder { steps: change(self.steps), declares: self.declares }
    }
}

impl<In, C> PipelineBuilder<In, In, Entry, C> {
    /// Whether to declare the exchange and the step, dead-letter and delay queues at start. Default
    /// `true`. With `false`, for a service without configure permission, starting [checks that the
    /// delay queues exist](crate::ConsumerBuilder::declare).
    pub fn declare(mut self, declare: bool) -> Self {
        self.declares = declare;
        self
    }

    /// Declares the step queues like the AceMQ libraries for other languages, which otherwise fail
    /// to start on them.
    ///
    /// These queues have no dead-letter target, so set one with a policy. Otherwise RabbitMQ 4.0
    /// and later drop messages that exceed the delivery limit (20 by default). Existing queues
    /// without a target are accepted even without this option.
    ///
    /// Implies [`derive_hop_ids`](Self::derive_hop_ids).
    pub fn queues_shared_with_family(self) -> Self {
        self.map(Steps::shared_with_family)
    }

    /// Gives each forwarded message its own id. By default, a message keeps its id across steps.
    ///
    /// Use this if a later step deduplicates by bare id, as the AceMQ libraries for other languages
    /// do: steps that share a store would otherwise skip the message. The id is derived from the
    /// handled id and the step, so a hop that is repeated after a crash is still a duplicate.
    pub fn derive_hop_ids(mut self) -> Self {
        self.steps.declaration.derives_hop_ids = true;
        self
    }

    /// Runs one step of a pipeline declared elsewhere, possibly in another language. It consumes
    /// `pipeline.step` and forwards the handler's output along the routing slip. `None` ends the
    /// run.
    ///
    /// The exchange and queue must exist. A message without a slip is dead-lettered. If other
    /// steps run in another language, call [`derive_hop_ids`](Self::derive_hop_ids) first.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> acemq::Result<()> {
    /// use acemq::{HandlerError, Message};
    ///
    /// async fn enrich(order: Message<String>) -> Result<Option<String>, HandlerError> {
    ///     Ok(Some(format!("{}, enriched", order.payload())))
    /// }
    ///
    /// # let mq = acemq::connect("memory://join-example").await?;
    /// # mq.declare_queue(&acemq::Queue::new("fulfilment.enrich")).await?;
    /// let step = mq.pipeline("fulfilment").join("enrich", enrich).concurrency(4).start().await?;
    /// # step.close().await?;
    /// # mq.close().await
    /// # }
    /// ```
    pub fn join<N, F, Fut>(
        self,
        name: impl Into<String>,
        handler: F,
    ) -> PipelineBuilder<In, N, AfterJoin<N>, C>
    where
        In: Send + 'static,
        N: Send + Sync + 'static,
        C: Decode<In>,
        F: Fn(Message<In>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Option<N>, HandlerError>> + Send + 'static,
    {
        let stage = AfterJoin {
            options: self.options(name),
            make: transforming(&self.steps.codec, handler),
        };
        self.map(|steps| steps.replace_stage(stage).0)
    }

    /// Like [`join`](Self::join), for a [`last`](PipelineBuilder::last) step, which has no output.
    pub fn join_last<F, Fut>(
        self,
        name: impl Into<String>,
        handler: F,
    ) -> PipelineBuilder<In, (), AfterJoinLast, C>
    where
        In: Send + 'static,
        C: Decode<In>,
        F: Fn(Message<In>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        let stage = AfterJoinLast {
            options: self.options(name),
            make: passing(&self.steps.codec, handler, |()| true),
        };
        self.map(|steps| steps.replace_stage(stage).0)
    }
}

impl<In, Cur, State: TakesStep<In, Cur>, C> PipelineBuilder<In, Cur, State, C> {
    /// Adds a step: an `async fn(Message<Cur>) -> Result<Option<N>, HandlerError>` or a closure.
    /// The next step receives the `N`. Returning `None`, or reaching the end of the route, ends the
    /// run without an error.
    ///
    /// The name is the routing key, the queue suffix and the routing slip entry, so renaming a step
    /// strands messages routed to it. It may contain letters, digits, dashes and dots, and must
    /// start with a letter or digit.
    ///
    /// Handler failures and unroutable output follow the [`retry`](Self::retry) policy; for the
    /// latter, the reason names the next step. If the broker cannot accept the output, the input is
    /// requeued after a delay without using an attempt.
    pub fn step<N, F, Fut>(
        self,
        name: impl Into<String>,
        handler: F,
    ) -> PipelineBuilder<In, N, AfterStep<N>, C>
    where
        Cur: Send + 'static,
        N: Send + Sync + 'static,
        C: Encode<Cur> + Decode<Cur>,
        F: Fn(Message<Cur>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Option<N>, HandlerError>> + Send + 'static,
    {
        let stage = AfterStep {
            options: self.options(name),
            make: transforming(&self.steps.codec, handler),
        };
        self.map(|steps| steps.push(stage))
    }

    /// Adds a filter: `true` forwards the body unchanged and `false` ends the run. See
    /// [`step`](Self::step) for naming rules.
    pub fn filter<F, Fut>(
        self,
        name: impl Into<String>,
        handler: F,
    ) -> PipelineBuilder<In, Cur, AfterFilter, C>
    where
        Cur: Send + 'static,
        C: Encode<Cur> + Decode<Cur>,
        F: Fn(Message<Cur>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<bool, HandlerError>> + Send + 'static,
    {
        let stage = AfterFilter {
            options: self.options(name),
            make: passing(&self.steps.codec, handler, |passes| passes),
        };
        self.map(|steps| steps.push(stage))
    }

    /// Adds the last step, which has no output. See [`step`](Self::step) for naming rules.
    ///
    /// If a message's own routing slip continues past this step, the message is forwarded unchanged
    /// after the handler succeeds.
    pub fn last<F, Fut>(
        self,
        name: impl Into<String>,
        handler: F,
    ) -> PipelineBuilder<In, (), AfterLast, C>
    where
        Cur: Send + 'static,
        C: Encode<Cur> + Decode<Cur>,
        F: Fn(Message<Cur>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        let stage = AfterLast {
            options: self.options(name),
            make: passing(&self.steps.codec, handler, |()| true),
        };
        self.map(|steps| steps.push(stage))
    }
}

fn transforming<T: 'static, N: Send + Sync + 'static>(
    codec: &Arc<impl Decode<T>>,
    handler: impl StepHandler<(), (), T, Option<N>, ()>,
) -> MakeConsumerOf<N> {
    let codec = Arc::clone(codec);
    Box::new(|encoder| handler::consumer(handler, ((), ()), codec, output::encoded(encoder)))
}

fn passing<T: 'static, R: 'static>(
    codec: &Arc<impl Decode<T>>,
    handler: impl StepHandler<(), (), T, R, ()>,
    passes: fn(R) -> bool,
) -> MakeConsumer {
    handler::consumer(handler, ((), ()), Arc::clone(codec), output::unchanged(passes))
}

/// Output format.
impl<In, Cur, State: HasFormat, C> PipelineBuilder<In, Cur, State, C> {
    /// Sets the codec for messages from this point on. Before the first step, it also applies to
    /// the pipeline's input. The default encodes JSON and decodes any enabled format. Adjacent
    /// steps in other languages must use a matching format.
    pub fn codec<D>(self, codec: D) -> PipelineBuilder<In, Cur, State, D> {
        self.map(|steps| steps.codec(codec))
    }
}

/// Options for the most recently added step.
impl<In, Cur, State: HasStep, C> PipelineBuilder<In, Cur, State, C> {
    /// Sets a description for logs and display. It does not affect routing.
    pub fn described_as(self, description: impl Into<String>) -> Self {
        self.map(|steps| steps.described_as(description))
    }

    /// Sets the step's retry policy. Attempts are counted per step. The default,
    /// [`RetryPolicy::none`], dead-letters to `pipeline.step.dlq` after one attempt. A replayed
    /// message resumes at this step.
    pub fn retry(self, policy: RetryPolicy) -> Self {
        self.map(|steps| steps.retry(policy))
    }

    /// Sets the initial number of consumers. Default 1. Use more if one channel limits throughput.
    /// [`PipelineStep::scale_to`](super::PipelineStep) changes it at run time.
    pub fn consumers(self, count: usize) -> Self {
        self.map(|steps| steps.change(|options| options.consumers = count))
    }

    /// Sets the number of concurrent handlers per consumer. The default of 1 preserves each
    /// consumer's order unless a message fails.
    pub fn concurrency(self, handlers: usize) -> Self {
        self.map(|steps| steps.concurrency(handlers))
    }

    /// Sets the maximum number of unacknowledged messages per consumer, including those whose
    /// output awaits a confirm. Defaults to twice the concurrency, but at least 20.
    pub fn prefetch(self, count: u16) -> Self {
        self.map(|steps| steps.consumer(move |consumer| consumer.prefetch(count)))
    }

    /// Deduplicates the step's input. This catches output that the previous step forwarded twice
    /// after a crash. The key is `pipeline.step/id`, so steps can share a
    /// store. A second visit to the step appends `#2`.
    pub fn idempotent(self, store: impl IdempotencyStore) -> Self {
        self.map(|steps| steps.consumer(|consumer| consumer.idempotent(store)))
    }

    /// Uses the bare message id as the idempotency key, to share the step with AceMQ consumers in
    /// other languages. Implies [`derive_hop_ids`](PipelineBuilder::derive_hop_ids) for the whole
    /// pipeline, so that steps can share a store.
    pub fn key_shared_with_family(mut self) -> Self {
        self.steps.declaration.derives_hop_ids = true;
        self.map(|steps| steps.consumer(|consumer| consumer.key_shared_with_family()))
    }

    /// Sets how long a message that is in progress elsewhere waits before it is requeued. Default 1
    /// second.
    pub fn in_progress_wait(self, wait: Duration) -> Self {
        self.map(|steps| steps.consumer(move |consumer| consumer.in_progress_wait(wait)))
    }

    /// Limits the time to handle a message and encode the output. On timeout the handler is
    /// cancelled at its next await and the attempt fails. No limit by default.
    pub fn handler_timeout(self, limit: Duration) -> Self {
        self.map(|steps| steps.consumer(move |consumer| consumer.handler_timeout(limit)))
    }
}

impl<In, C> PipelineBuilder<In, (), AfterLast, C> {
    /// Declares the exchange and step queues, and starts the consumers. Resolves once all are
    /// running. If one step fails to start, the others are closed.
    ///
    /// # Errors
    /// * [`ErrorKind::Config`] for an empty pipeline name, a duplicate or invalid step name, or
    ///   invalid settings.
    /// * [`ErrorKind::Conflict`] if an exchange or queue exists with different settings.
    /// * [`ErrorKind::Refused`] or a connection error.
    ///
    /// # Cancellation
    /// Dropping the future stops the steps already started. Declared objects remain.
    pub fn start(self) -> StartPipeline<In> {
        self.steps.start()
    }
}

impl<In, N, C> PipelineBuilder<In, N, AfterJoin<N>, C> {
    /// Starts the step's consumers.
    ///
    /// # Errors
    /// * [`ErrorKind::NotFound`] if the step's queue does not exist.
    /// * [`ErrorKind::Config`] for an invalid step name or settings.
    /// * [`ErrorKind::Refused`] or a connection error.
    ///
    /// # Cancellation
    /// Dropping the future cancels the start.
    pub fn start(self) -> StartStep
    where
        N: Sync + 'static,
        C: Encode<N>,
    {
        let Steps { mut declaration, stage, codec, .. } = self.steps;
        let make = declaration.complete::<N>(&stage.options, stage.make, codec);
        StartStep::new(declaration, stage.options, make)
    }
}

impl<In, C> PipelineBuilder<In, (), AfterJoinLast, C> {
    /// Starts the step's consumers.
    ///
    /// # Errors
    /// The same as for a [joined](PipelineBuilder::join) step.
    ///
    /// # Cancellation
    /// Dropping the future cancels the start.
    pub fn start(self) -> StartStep {
        let Steps { declaration, stage, .. } = self.steps;
        StartStep::new(declaration, stage.options, stage.make)
    }
}

impl<In, Cur, State: fmt::Debug, C> fmt::Debug for PipelineBuilder<In, Cur, State, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PipelineBuilder")
            .field("steps", &self.steps.declaration)
            .field("state", &self.steps.stage)
            .finish_non_exhaustive()
    }
}
