//! Declaring and starting a subscription, once its presets and handlers are known.

use std::sync::Arc;

use crate::{
    consume::{Consumer, ConsumerBuilder, FailuresQueue, Plan, Presets, StartConsumer},
    error::{Conflict, Error, ErrorKind, Result},
    topology::{DEAD_LETTER_EXCHANGE, Queue, Topology, dead_letter_queue, names::failures_queue},
    util::BoxFuture,
};

/// The queues in which a subscription's messages are handled: its own, which is `()`, or partitions.
pub trait Queues: 'static {
    /// The handle of the running subscription.
    type Consumer: 'static;

    #[doc(hidden)]
    fn start(self, prepared: Prepared) -> BoxFuture<'static, Result<Self::Consumer>>;
}

/// A subscription of which nothing is declared yet.
#[doc(hidden)]
#[derive(Debug)]
pub struct Prepared {
    pub(crate) queue: Queue,
    pub(super) topology: Topology,
    pub(crate) start: StartConsumer,
    /// The subscription of `{queue}.failures`.
    pub(super) failures: Option<(Queue, StartConsumer)>,
}

impl Queues for () {
    type Consumer = Consumer;

    fn start(self, mut prepared: Prepared) -> BoxFuture<'static, Result<Consumer>> {
        Box::pin(async move {
            prepared.connect_failures(&[]);
            let (plan, failures) = prepared.declare().await?;
            let failures = start_failures(failures).await?;
            let started = plan.start().await;
            if let (Err(_), Some(failures)) = (&started, &failures) {
                // The start's error is the one to report.
                let _ = failures.close().await;
            }
            Ok(started?.with_failures(failures))
        })
    }
}

impl Prepared {
    /// Sends the dead letters of the queue and of its `partitions` to `{queue}.failures`, if it has one.
    pub(crate) fn connect_failures(&mut self, partitions: &[String]) {
        let Some((queue, StartConsumer { options, .. })) = &mut self.failures else { return };
        let name = Arc::clone(&options.queue);
        let mut topology = Topology::from(queue.clone());
        for source in [&self.queue.spec.name].into_iter().chain(partitions) {
            topology = topology.bind(&*name, DEAD_LETTER_EXCHANGE, dead_letter_queue(source));
        }
        let types = Arc::clone(&options.handling.identity.events);
        options.reads_failures = Some(Arc::new(FailuresQueue { name, types, topology }));
        self.start.options.reports_failures.clone_from(&options.reads_failures);
    }

    /// Declares the queue and its bindings. Returns its plan, and that of `{queue}.failures`.
    pub(crate) async fn declare(self) -> Result<(Plan, Option<Plan>)> {
        // First, because a queue's arguments cannot be changed once it is declared.
        let plan = self.start.plan()?;
        let failures = self.failures.map(|(_, start)| start.plan()).transpose()?;
        if plan.settings.declares {
            let declared = plan.settings.client.declare(&self.topology).await;
            declared.map_err(|error| explain_conflict(&plan.settings.queue, error))?;
        }
        Ok((plan, failures))
    }
}

/// Starts the consumer of `{queue}.failures`. Call it before any consumer can copy a dead letter there.
pub(crate) async fn start_failures(plan: Option<Plan>) -> Result<Option<Consumer>> {
    let Some(plan) = plan else { return Ok(None) };
    if let Some(queue) = plan.settings.reads_failures.as_ref().filter(|_| plan.settings.declares) {
        plan.settings.client.declare(&queue.topology).await?;
    }
    plan.start().await.map(Some)
}

/// The queue `{queue}.failures` and its consumer, for the subscription `source` of `queue`.
pub(super) fn failures_of(
    queue: &Queue,
    source: &mut ConsumerBuilder<()>,
) -> (Queue, ConsumerBuilder<()>) {
    source.options.fault = conflict_with_failures(queue).or(source.options.fault);
    let mut failures =
        Presets::consumer(&source.options.client, &failures_queue(&source.options.queue));
    (Presets::default().apply(&mut failures.options), failures.for_failures_of(source))
}

/// Why this queue cannot have `on_dead_letter`.
fn conflict_with_failures(queue: &Queue) -> Option<&'static str> {
    let strategy = queue.spec.arguments.get("x-dead-letter-strategy");
    // Without the arguments, a policy could send the broker's dead letters anywhere.
    if !queue.dead_letters {
        Some(
            "`on_dead_letter` would miss the messages that the broker dead-letters; declare the \
             queue with `dead_letters()`, and without another dead-letter exchange",
        )
    } else if strategy.and_then(|strategy| strategy.as_str()) == Some("at-least-once") {
        Some(
            "`on_dead_letter` cannot be combined with `dead_letters_at_least_once`, because the \
             broker would count a dead letter as delivered without its dead-letter queue; remove one",
        )
    } else {
        None
    }
}

/// The usual advice is to change the declaration, which a caller of `subscribe` has not written.
fn explain_conflict(queue: &str, error: Error) -> Error {
    let Some(conflict @ Conflict { argument, declared, existing }) = error.conflict() else {
        return error;
    };
    let explained = |object: &str, advice: &str| {
        let text = format!(
            "cannot subscribe to {queue:?}: {object} exists with {argument} {existing} instead of \
             {declared}; {advice}"
        );
        Error::new(ErrorKind::Conflict, text).with_conflict(conflict.clone())
    };
    if error.queue() == Some(queue) {
        let advice = format!(
            "RabbitMQ cannot change a queue's arguments, so either repeat its declaration with \
             `.queue(|_| Queue::new({queue:?})…)`, or stop its publishers, let it drain and delete it"
        );
        explained("the queue", &advice).with_queue(queue)
    } else if let Some(exchange) = error.exchange() {
        let advice = "add its handlers with `on` instead of `on_event`, and bind the queue with \
                      `Topology::bind`";
        explained(&format!("exchange {exchange:?}"), advice).with_exchange(exchange)
    } else {
        error
    }
}
