//! A subscription with its presets and overrides applied, before anything is declared.

use std::{sync::Arc, time::Duration};

use crate::{
    connection::Client,
    consume::{
        Consumer, ConsumerBuilder, FailuresQueue, Mode, Presets, Router, StartConsumer,
        router::{InTransaction, Kind, Plain},
    },
    error::{Conflict, Error, ErrorKind, Result},
    handler::{BatchTransactionalStore, SharedTransactionalStore, TransactionalStore},
    topology::{DEAD_LETTER_EXCHANGE, Queue, Topology, dead_letter_queue, names::failures_queue},
    util::BoxFuture,
};

/// A subscription whose handlers still lack their inbox.
pub(crate) struct Unrouted<K: Kind, C> {
    queue: Queue,
    consumer: ConsumerBuilder<()>,
    router: Router<(), K, C>,
    on_dead_letter: Option<Router<(), K, C>>,
}

pub(crate) struct Prepared {
    pub(crate) queue: Queue,
    topology: Topology,
    pub(crate) start: StartConsumer,
    /// The subscription of `{queue}.failures`.
    failures: Option<Box<Self>>,
}

impl<K: Kind, C> Unrouted<K, C> {
    pub(super) fn new(
        client: &Client,
        name: &str,
        presets: Presets,
        router: Router<(), K, C>,
        on_dead_letter: Option<Router<(), K, C>>,
    ) -> Self {
        let (queue, consumer) = presets.build(client, name);
        Self { queue, consumer, router, on_dead_letter }
    }

    fn route(
        self,
        route: impl FnOnce(ConsumerBuilder<()>, Router<(), K, C>) -> StartConsumer,
        route_failures: impl FnOnce(ConsumerBuilder<()>, Router<(), K, C>) -> StartConsumer,
    ) -> Prepared {
        let Self { queue, mut consumer, router, on_dead_letter } = self;
        let failures = on_dead_letter.map(|router| {
            if let Some(conflict) = conflict_with_failures(&queue) {
                consumer.settings.fault = Some(conflict);
            }
            let name = failures_queue(&consumer.settings.queue);
            let (queue, failures) = Presets::default().build(&consumer.settings.client, &name);
            let start = route_failures(failures.for_failures_of(&mut consumer), router);
            let topology = Topology::from(queue.clone());
            Box::new(Prepared { queue, topology, start, failures: None })
        });
        let topology = router.topology(queue.clone());
        Prepared { queue, topology, start: route(consumer, router), failures }
    }
}

impl<C: Send + Sync + 'static> Unrouted<Plain, C> {
    pub(crate) fn plain(self) -> Prepared {
        self.route(ConsumerBuilder::route, ConsumerBuilder::route)
    }

    pub(super) fn batches(self, fill: (u16, Duration)) -> Prepared {
        self.route(|consumer, router| consumer.route_batches(fill, router), ConsumerBuilder::route)
    }
}

impl<X: 'static, C: Send + Sync + 'static> Unrouted<InTransaction<X>, C> {
    pub(crate) fn in_transaction(
        self,
        inbox: impl TransactionalStore<Transaction = X>,
    ) -> Prepared {
        let inbox = self.consumer.configure_store(inbox);
        let route = |consumer: ConsumerBuilder<()>, router| {
            consumer.route_in_transaction(Arc::clone(&inbox), router)
        };
        self.route(route, route)
    }

    pub(super) fn batches_in_transaction(
        self,
        fill: (u16, Duration),
        inbox: impl BatchTransactionalStore<Transaction = X>,
    ) -> Prepared {
        let inbox = self.consumer.configure_store(inbox);
        self.route(
            |consumer, router| {
                consumer.route_batches_in_transaction(fill, Arc::clone(&inbox), router)
            },
            |consumer, router| consumer.route_in_transaction(Arc::clone(&inbox), router),
        )
    }

    pub(crate) fn in_shared_transaction(
        self,
        inbox: impl SharedTransactionalStore<Transaction = X>,
    ) -> Prepared {
        let inbox = self.consumer.configure_store(inbox);
        self.route(
            |consumer, router| consumer.route_in_shared_transaction(Arc::clone(&inbox), router),
            |consumer, router| consumer.route_in_transaction(Arc::clone(&inbox), router),
        )
    }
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

impl Prepared {
    pub(super) fn start(mut self) -> BoxFuture<'static, Result<Consumer>> {
        Box::pin(async move {
            self.declare().await?;
            let failures = self.start_failures(&[]).await?;
            let started = self.start.await;
            if let (Err(_), Some(failures)) = (&started, &failures) {
                // The start's error is the one to report.
                let _ = failures.close().await;
            }
            Ok(started?.with_failures(failures))
        })
    }

    pub(crate) async fn declare(&self) -> Result<()> {
        let settings = &self.start.settings;
        // Checked first, because a queue's arguments cannot be changed once it is declared.
        self.start.check_settings()?;
        if let Some(failures) = &self.failures {
            failures.start.check_settings()?;
        }
        if settings.declares {
            let declared = settings.client.declare(&self.topology).await;
            declared.map_err(|error| explain_conflict(&settings.queue, error))?;
        }
        Ok(())
    }

    /// Starts the consumer of `{queue}.failures`, if there is one, for the dead letters of the queue
    /// and its `partitions`. Call it before their consumers start.
    pub(crate) async fn start_failures(
        &mut self,
        partitions: &[String],
    ) -> Result<Option<Consumer>> {
        let Some(failures) = self.failures.take() else { return Ok(None) };
        let Self { mut topology, mut start, .. } = *failures;
        let settings = &mut start.settings;
        let name = Arc::clone(&settings.queue);
        for source in [&self.queue.spec.name].into_iter().chain(partitions) {
            topology = topology.bind(&*name, DEAD_LETTER_EXCHANGE, dead_letter_queue(source));
        }
        if settings.declares {
            settings.client.declare(&topology).await?;
        }
        let types = Arc::clone(&settings.identity.events);
        let queue = Arc::new(FailuresQueue { name, types, topology });
        settings.mode = Mode::Failures(Arc::clone(&queue));
        self.start.settings.copies_failures = Some(queue);
        start.await.map(Some)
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
