//! Consumer settings and startup.

use std::{
    fmt,
    future::IntoFuture,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicU64},
    },
    time::Duration,
};

use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle, task::TaskTracker};

use super::{
    Consumer, ConsumerState, StartConsumerGroup,
    claim::Idempotency,
    control::Control,
    counters::Counters,
    handle::Handle,
    order::{self, OnFailure, Order, OrderedBy},
    pacing::Pacing,
    runtime::Core,
    work::Work,
};
use crate::{
    connection::{Client, Part},
    error::{Error, ErrorKind, Result},
    idempotency::SharedIdempotencyStore,
    retry::RetryPolicy,
    topology::{check_names_of, require_delay_queue},
    transport::BoxFuture,
};

/// What is wrong with a prefetch of 0.
pub(super) const NO_PREFETCH: &str = "the prefetch is 0; it must be at least 1";

/// All of a consumer's settings that do not concern its payload.
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) client: Client,
    pub(super) queue: Arc<str>,
    pub(super) prefetch: u16,
    pub(super) concurrency: usize,
    pub(super) exclusive: bool,
    pub(super) declares: bool,
    pub(super) policy: RetryPolicy,
    pub(super) store: Option<SharedIdempotencyStore>,
    pub(super) in_progress_wait: Duration,
    pub(super) handler_timeout: Option<Duration>,
    pub(super) ordered_by: Option<OrderedBy>,
    pub(super) on_failure: Option<OnFailure>,
}

/// What consumers are made of: one, or the members of a group.
pub(crate) struct Recipe {
    pub(super) settings: Settings,
    pub(super) handle: Arc<dyn Handle>,
    /// What is wrong with how it was set up.
    pub(super) fault: Option<&'static str>,
}

impl Recipe {
    /// The same consumer of each of these queues.
    pub(crate) fn for_each(self, queues: Vec<String>) -> Vec<StartConsumer> {
        let of = |queue: String| {
            let settings = Settings { queue: queue.into(), ..self.settings.clone() };
            StartConsumer::new(Self {
                settings,
                handle: Arc::clone(&self.handle),
                fault: self.fault,
            })
        };
        queues.into_iter().map(of).collect()
    }

    /// What has to be right before the first consumer of this kind starts.
    pub(super) async fn check(&self) -> Result<()> {
        let settings = &self.settings;
        if settings.queue.is_empty() {
            return Err(self.refuse("the queue has no name"));
        }
        if settings.prefetch == 0 {
            return Err(self.refuse(NO_PREFETCH));
        }
        if settings.concurrency == 0 {
            return Err(self.refuse("the concurrency is 0; it must be at least 1"));
        }
        if let Some(fault) = self.fault {
            return Err(self.refuse(fault));
        }
        let ordered_by = settings.ordered_by.as_ref();
        if let Some(fault) = order::fault(ordered_by, settings.on_failure, &settings.policy) {
            return Err(self.refuse(fault));
        }
        settings.policy.check()?;
        check_names_of(&settings.queue, &settings.policy)?;
        let core = self.core(Control::new(settings.prefetch, false), None);
        warn_about_retention(&core);
        warn_about_classic_rungs(&core);
        if !settings.declares {
            for rung in settings.policy.rungs(&settings.queue) {
                require_delay_queue(&*settings.client.consuming_link().await?, &rung.name).await?;
            }
        }
        check_store(&core).await
    }

    /// Starts one consumer by itself.
    pub(super) async fn start_one(&self) -> Result<Consumer> {
        self.check().await?;
        self.start(self.settings.prefetch, false, None).await
    }

    pub(super) fn refuse(&self, why: &str) -> Error {
        let queue = &self.settings.queue;
        Error::new(ErrorKind::Config, format!("start the consumer of \"{queue}\": {why}"))
            .with_queue(&**queue)
    }

    /// Starts a consumer, which counts there where it is a member of a group; one that is paused
    /// consumes once it is resumed.
    pub(super) async fn start(
        &self,
        prefetch: u16,
        paused: bool,
        counters: Option<Arc<Counters>>,
    ) -> Result<Consumer> {
        let core = Arc::new(self.core(Control::new(prefetch, paused), counters));
        let subscribed = if paused { None } else { Some(core.subscribe(false).await?) };
        let task = tokio::spawn(Arc::clone(&core).run(subscribed));
        let consumer = Consumer::new(Arc::clone(&core), AbortOnDropHandle::new(task));
        let weak: Weak<dyn Part> = Arc::downgrade(&core) as Weak<dyn Part>;
        if !core.client.owns_consumer(weak) {
            return Err(Error::new(
                ErrorKind::Closed,
                format!("start the consumer of \"{}\": the client is closed", core.queue),
            ));
        }
        Ok(consumer)
    }

    fn core(&self, control: Control, counters: Option<Arc<Counters>>) -> Core {
        let paused = control.wish().paused;
        let initial = if paused { ConsumerState::Paused } else { ConsumerState::Receiving };
        let settings = &self.settings;
        Core {
            meter: settings.client.meters().of_queue(&settings.queue),
            client: settings.client.clone(),
            queue: Arc::clone(&settings.queue),
            control,
            work: Work::new(settings.concurrency),
            exclusive: settings.exclusive,
            declares: settings.declares,
            policy: settings.policy.clone(),
            order: settings.ordered_by.clone().map(|by| {
                let on_failure = settings.on_failure.unwrap_or_default();
                Order { by, on_failure }
            }),
            idempotency: settings.store.clone().map(Idempotency::new),
            in_progress_wait: settings.in_progress_wait,
            handler_timeout: settings.handler_timeout,
            is_member: counters.is_some(),
            counters: counters.unwrap_or_default(),
            outages: AtomicU64::new(0),
            state: watch::Sender::new(initial),
            closing: CancellationToken::new(),
            abort: CancellationToken::new(),
            deadline: OnceLock::new(),
            handlers: TaskTracker::new(),
            leaving: watch::Sender::new(false),
            pacing: Pacing::default(),
            flush_timed_out: AtomicBool::new(false),
            stranded: watch::Sender::new(None),
            handle: Arc::clone(&self.handle),
        }
    }
}

/// Starts a consumer when awaited. Created by
/// [`ConsumerBuilder::start`](super::ConsumerBuilder::start).
#[must_use = "nothing starts until this is awaited"]
pub struct StartConsumer(Recipe);

impl StartConsumer {
    pub(super) fn new(recipe: Recipe) -> Self {
        Self(recipe)
    }

    /// Starts a resizable group of `members` consumers, each with its own channel, prefetch and
    /// concurrency.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> acemq::Result<()> {
    /// # let mq = acemq::connect("memory://group-example").await?;
    /// # mq.declare_queue(&acemq::Queue::new("orders.new").dead_letters()).await?;
    /// # async fn charge(_: acemq::Message<String>) -> Result<(), acemq::HandlerError> { Ok(()) }
    /// let group = mq.consumer::<String>("orders.new").prefetch(50).start(charge).group(3).await?;
    /// group.scale_to(6).await?; // the queue grows
    /// group.scale_to(1).await?; // and is empty again
    /// group.close().await?;
    /// # mq.close().await
    /// # }
    /// ```
    pub fn group(self, members: usize) -> StartConsumerGroup {
        StartConsumerGroup::new(self.0, members)
    }

    async fn run(self) -> Result<Consumer> {
        self.0.start_one().await
    }
}

/// A store that could never be used fails the start. One that is merely away does not: a service
/// may well come up before its database, and its messages wait.
async fn check_store(core: &Core) -> Result<()> {
    let bound = core.client.options().connect_timeout;
    match tokio::time::timeout(bound, core.handle.check_store(core)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) if !error.is_transient() => return Err(error),
        Ok(Err(error)) => {
            tracing::warn!(queue = %core.queue, %error, "the idempotency store is unavailable; holding messages");
        }
        Err(_) => {
            tracing::warn!(queue = %core.queue, "no response from the idempotency store within {bound:?}");
        }
    }
    Ok(())
}

/// A confirmation that is forgotten while a message is still on its way lets it be handled twice.
fn warn_about_retention(core: &Core) {
    let retention = core.handle.retention(core);
    if let Some(retention) = retention.filter(|retention| *retention < core.policy.total_wait()) {
        tracing::warn!(
            queue = %core.queue, ?retention, retries = ?core.policy.total_wait(),
            "the idempotency store's retention is shorter than the retry schedule; a late \
             duplicate would be handled again"
        );
    }
}

impl IntoFuture for StartConsumer {
    type Output = Result<Consumer>;
    type IntoFuture = BoxFuture<'static, Result<Consumer>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl fmt::Debug for StartConsumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StartConsumer")
            .field("queue", &self.0.settings.queue)
            .finish_non_exhaustive()
    }
}

/// AMQP does not tell a queue's type, so this is said of classic queues as well.
fn warn_about_classic_rungs(core: &Core) {
    if core.policy.rungs(&core.queue).iter().any(|rung| !rung.is_quorum) {
        tracing::warn!(
            queue = %core.queue,
            "retries wait in classic queues, which can lose messages when the broker restarts; \
             `wait_in_quorum_queues()` is the safe default"
        );
    }
}
