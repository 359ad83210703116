//! Declaring and starting a subscription, once its presets and handlers are known.

use std::sync::Arc;

use crate::{
    consume::{Consumer, ConsumerBuilder, FailuresQueue, Obstacles, Plan, Presets, StartConsumer},
    error::{Conflict, Error, ErrorKind, Result},
    topology::{
        DEAD_LETTER_EXCHANGE, KEEP_DEAD_LETTER_EXCHANGE, Queue, QueueFacts, Topology,
        dead_letter_queue, differing_argument, names::failures_queue, shown,
    },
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
            let Declared { plan, failures, obstacles } = prepared.declare().await?;
            Plan::check_all(&Vec::from_iter([&plan].into_iter().chain(&failures)), obstacles)
                .await?;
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

    /// Declares the queue, `{queue}.failures` and their bindings, as far as this user may.
    pub(crate) async fn declare(self) -> Result<Declared> {
        // First, because a queue's arguments cannot be changed once it is declared.
        let plan = self.start.plan()?;
        let failures = self.failures.map(|(_, start)| start.plan()).transpose()?;
        let (client, mut obstacles) = (&plan.settings.client, Obstacles::default());
        if plan.settings.declares {
            // The consumer checks the queue's delivery limit, and knows what its user has stated.
            if let Err(error) = obstacles.missing.provide(client, &self.topology.lenient()).await {
                return Err(explain_conflict(&plan, error).await);
            }
            if let Some(queue) =
                failures.as_ref().and_then(|it| it.settings.reads_failures.as_ref())
            {
                obstacles.missing.provide(client, &queue.topology).await?;
            }
        }
        Ok(Declared { plan, failures, obstacles })
    }
}

/// A subscription whose consumers have not started yet.
pub(crate) struct Declared {
    pub(crate) plan: Plan,
    /// That of `{queue}.failures`. Start it before any consumer can copy a dead letter there.
    pub(crate) failures: Option<Plan>,
    pub(crate) obstacles: Obstacles,
}

pub(crate) async fn start_failures(plan: Option<Plan>) -> Result<Option<Consumer>> {
    let Some(plan) = plan else { return Ok(None) };
    plan.start().await.map(Some)
}

/// The queue `{queue}.failures` and its consumer, for the subscription `source`.
pub(super) fn failures_of(source: &mut ConsumerBuilder<()>) -> (Queue, ConsumerBuilder<()>) {
    let mut failures =
        Presets::consumer(&source.options.client, &failures_queue(&source.options.queue));
    (Presets::default().apply(&mut failures.options), failures.for_failures_of(source))
}

/// The usual advice is to change the declaration, which a caller of `subscribe` has not written.
async fn explain_conflict(plan: &Plan, error: Error) -> Error {
    let queue = &*plan.settings.queue;
    let difference = match (error.conflict(), differing_argument(&error)) {
        (Some(Conflict { argument, declared, existing }), _) => {
            format!("{argument} {existing} instead of {declared}")
        }
        (None, Some(argument)) => format!("another {argument}"),
        (None, None) => return error,
    };
    let explained = |object: &str, advice: &str| {
        let text =
            format!("cannot subscribe to {queue:?}: {object} exists with {difference}; {advice}");
        let explained = Error::new(ErrorKind::Conflict, text);
        error.conflict().cloned().into_iter().fold(explained, Error::with_conflict)
    };
    if error.queue() == Some(queue) {
        explained("the queue", &ways_out(plan).await.join("; also, ")).with_queue(queue)
    } else if let Some(exchange) = error.exchange() {
        let advice = "add its handlers with `on` instead of `on_event`, and bind the queue with \
                      `Topology::bind`";
        explained(&format!("exchange {exchange:?}"), advice).with_exchange(exchange)
    } else {
        error
    }
}

/// Everything that a subscription needs to start on a queue with other arguments. The conflict is the
/// error to report, so a failure to ask only shortens the advice.
async fn ways_out(plan: &Plan) -> Vec<String> {
    let (client, queue) = (&plan.settings.client, &*plan.settings.queue);
    let facts = QueueFacts::of(client, queue).await.ok().flatten().unwrap_or_default();
    let arguments = facts.declaration().map_or_default(|existing| {
        let each =
            existing.arguments.iter().map(|(name, value)| format!("{name}={}", shown(value)));
        format!(" ({})", Vec::from_iter(each).join(", "))
    });
    let mut ways = vec![format!(
        "RabbitMQ cannot change a queue's arguments{arguments}, so either repeat its declaration with \
         `.queue(|_| Queue::new({queue:?})…)`, or stop its publishers, let it drain and delete it"
    )];
    ways.extend(plan.unmet_needs(&facts).into_iter().map(str::to_owned));
    if plan.copies_dead_letters() && facts.dead_letter_exchange() != Some(DEAD_LETTER_EXCHANGE) {
        ways.push(KEEP_DEAD_LETTER_EXCHANGE.to_owned());
    }
    ways
}
