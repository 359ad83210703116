//! Connecting, automatic reconnection and graceful shutdown.
//!
//! [`connect()`] returns a [`Client`] with two broker connections: one publishes, the other
//! consumes. RabbitMQ stops reading from publishing connections during a memory or disk alarm, so
//! the separation keeps acknowledgements flowing.
//!
//! A lost connection reconnects with exponential backoff, and consumers resubscribe. Observe this
//! with [`Client::events`].
//!
//! End a service's `main` with [`Client::run_until_signal`], which shuts down gracefully on SIGTERM
//! or Ctrl-C. Call [`Client::close`] yourself in a test or a job, or if you handle the signals.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! let mq = acemq::connect("memory://connection-module").client_name("orders").await?;
//! assert_eq!(mq.publishing().current(), acemq::connection::ConnectionState::Connected);
//! mq.close().await?;
//! # Ok(()) }
//! ```

mod close;
mod confirms;
mod connect;
mod deadlines;
mod events;
mod pause;
mod probe;
mod publish;
mod reconnect;
mod recovery;
mod reports;
mod resubscribe;
mod signal;
mod state;
mod supervisor;
mod tasks;

use std::{
    any::Any,
    fmt,
    sync::{Arc, Once, OnceLock},
};

use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, timeout},
};
use tokio_util::task::{AbortOnDropHandle, TaskTracker, task_tracker::TaskTrackerToken};

use self::{
    close::ComponentRegistry, events::EventSender, recovery::RecordedTopology,
    supervisor::ConnectionSupervisor,
};
pub(crate) use self::{
    close::HealthCheck,
    confirms::ConfirmQueue,
    connect::Options,
    deadlines::WaitBudget,
    probe::{PROBE_TIMEOUT, ProbeResult},
    publish::PendingConfirm,
    resubscribe::ResubscribeBackoff,
};
pub use self::{
    connect::{Connect, connect, connect_lazy},
    events::{ConnectionEvent, ConnectionEvents, ConnectionRole},
    signal::{RunUntilSignal, StopAsked},
    state::{ConnectionState, StateWatch},
};
pub use crate::runtime::ComponentKind;
use crate::{
    error::Result,
    interceptor::{ConsumeInterceptor, PublishInterceptor},
    telemetry::Meters,
    transport::{Link, LinkState, Transport},
    util::{SmallString, clock::Clock, sync::Mutex},
};

/// A broker client, returned by [`connect()`]. Clones are cheap and share the same connections.
///
/// [`Client::close`] gracefully stops its consumers and relays. Dropping the client instead closes
/// the connections immediately, without waiting for messages in flight.
#[derive(Clone)]
pub struct Client(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    transport: Arc<dyn Transport>,
    options: Options,
    origin: SmallString,
    clock: Clock,
    event_sender: Arc<EventSender>,
    publishing: ConnectionSupervisor,
    consuming: ConnectionSupervisor,
    permits: Arc<Semaphore>,
    publish_interceptors: Vec<Arc<dyn PublishInterceptor>>,
    consume_interceptors: Vec<Arc<dyn ConsumeInterceptor>>,
    meters: Meters,
    health_sampler: OnceLock<AbortOnDropHandle<()>>,
    readiness_warnings: Once,
    refused_send_warning: Once,
    registry: Mutex<ComponentRegistry>,
    paused: watch::Sender<bool>,
    extensions: Mutex<Vec<Arc<dyn Any + Send + Sync>>>,
    /// Has a token for each consumer and requester that is resubscribing.
    recoveries: TaskTracker,
    /// See [`Connect::wait_for_broker`].
    startup_deadline: Option<Instant>,
}

impl Client {
    /// Watches the state of the publishing connection.
    ///
    /// To publish, use [`send`](Self::send) or [`publisher`](Self::publisher).
    #[doc(alias = "connection_state")]
    #[must_use]
    pub fn publishing(&self) -> StateWatch {
        self.0.publishing.watch()
    }

    /// Watches the state of the consuming connection.
    ///
    /// To consume a queue, use [`subscribe`](Self::subscribe) or [`consumer`](Self::consumer).
    #[doc(alias = "connection_state")]
    #[must_use]
    pub fn consuming(&self) -> StateWatch {
        self.0.consuming.watch()
    }

    /// Whether a memory or disk alarm has blocked publishing. Sends wait up to the [blocked
    /// timeout](Connect::blocked_timeout), and consumers keep running. RabbitMQ reports an alarm
    /// only after the client has tried to publish.
    #[must_use]
    pub fn is_blocked(&self) -> bool {
        self.blocked_reason().is_some()
    }

    /// The broker's reason for blocking publishing, such as `low on memory`. `None` if the client
    /// is not blocked or not connected.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> acemq::Result<()> {
    /// let broker = acemq::testing::MemoryBroker::new();
    /// let mq = acemq::connect(broker.url()).await?;
    /// mq.declare_queue(&acemq::Queue::new("orders")).await?;
    /// assert!(!mq.is_blocked());
    ///
    /// broker.block("low on disk");
    /// let sending = tokio::spawn({
    ///     let mq = mq.clone();
    ///     async move { mq.send_to_queue("orders", "o-1").await }
    /// });
    /// mq.publishing().wait_for(|_| mq.is_blocked()).await;
    /// assert_eq!(mq.blocked_reason().as_deref(), Some("low on disk"));
    ///
    /// broker.unblock();
    /// sending.await.unwrap()?; // it was sent after all
    /// # mq.close().await
    /// # }
    /// ```
    #[must_use]
    pub fn blocked_reason(&self) -> Option<String> {
        match self.publishing().current() {
            ConnectionState::Blocked(reason) => Some(reason),
            _ => None,
        }
    }

    /// The broker's version, such as `4.0.5`. `None` while disconnected and for the in-memory
    /// broker.
    #[must_use]
    pub fn broker_version(&self) -> Option<String> {
        self.0.consuming.current()?.version().map(str::to_owned)
    }

    /// The origin written on this client's messages: `client@host`.
    #[must_use]
    pub fn origin(&self) -> &str {
        &self.0.origin
    }

    /// The origin, cloned without allocating.
    pub(crate) fn shared_origin(&self) -> SmallString {
        self.0.origin.clone()
    }

    pub(crate) fn options(&self) -> &Options {
        &self.0.options
    }

    pub(crate) fn clock(&self) -> Clock {
        self.0.clock
    }

    pub(crate) fn transport_name(&self) -> &'static str {
        self.0.transport.name()
    }

    pub(crate) fn server(&self) -> Option<(&str, u16)> {
        self.0.transport.server()
    }

    /// This client's one value of type `T`, for the state that its components share.
    pub(crate) fn extension<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        let mut extensions = self.0.extensions.lock();
        let existing = extensions.iter().find_map(|it| Arc::clone(it).downcast().ok());
        existing.unwrap_or_else(|| {
            let created = Arc::new(T::default());
            extensions.push(Arc::<T>::clone(&created));
            created
        })
    }

    pub(crate) fn readiness_warnings(&self) -> &Once {
        &self.0.readiness_warnings
    }

    pub(crate) fn refused_send_warning(&self) -> &Once {
        &self.0.refused_send_warning
    }

    pub(crate) fn meters(&self) -> &Meters {
        &self.0.meters
    }

    pub(crate) fn publish_interceptors(&self) -> &[Arc<dyn PublishInterceptor>] {
        &self.0.publish_interceptors
    }

    pub(crate) fn consume_interceptors(&self) -> &[Arc<dyn ConsumeInterceptor>] {
        &self.0.consume_interceptors
    }

    pub(crate) async fn consuming_link(&self) -> Result<Arc<dyn Link>> {
        self.link_of(&self.0.consuming).await
    }

    /// Like [`consuming_link`](Self::consuming_link), but not `old` if that has ended.
    pub(crate) async fn consuming_link_after(&self, old: &Arc<dyn Link>) -> Result<Arc<dyn Link>> {
        let has_ended = matches!(*old.state().borrow(), LinkState::Ended(_));
        if has_ended {
            let deadline = Instant::now() + self.options().connect_timeout;
            self.0.consuming.wait_for_replacement(old, deadline).await;
        }
        self.consuming_link().await
    }

    pub(crate) async fn publishing_link(&self) -> Result<Arc<dyn Link>> {
        self.link_of(&self.0.publishing).await
    }

    /// Waits for a link, up to the connect timeout or the startup deadline.
    async fn link_of(&self, connection: &ConnectionSupervisor) -> Result<Arc<dyn Link>> {
        let deadline = Instant::now() + self.options().connect_timeout;
        if let Some(startup_deadline) = self.0.startup_deadline {
            connection.wait_for_broker(startup_deadline).await;
        }
        connection.link(deadline).await
    }

    /// Marks the caller as resubscribing until the token is dropped.
    pub(crate) fn recovering(&self) -> TaskTrackerToken {
        self.0.recoveries.token()
    }

    /// Keeps a new subscription from taking the channel of one that is recovering.
    pub(crate) async fn yield_to_recoveries(&self) -> Result<()> {
        if self.consuming_link().await?.is_at_channel_limit() {
            self.0.recoveries.close();
            // One whose queue is gone may never finish.
            let _ = timeout(self.options().connect_timeout, self.0.recoveries.wait()).await;
        }
        Ok(())
    }

    /// The negotiated frame size, which limits a message's headers. `None` while disconnected.
    pub(crate) fn frame_max(&self) -> Option<usize> {
        self.0.publishing.current().map(|link| link.limits().frame_max)
    }

    /// The broker's stream support. `None` while disconnected.
    #[cfg(feature = "actuator")]
    pub(crate) fn streams(&self) -> Option<crate::transport::Streams> {
        self.0.publishing.current().map(|link| link.limits().streams)
    }

    /// The declared objects that are redeclared after the broker has deleted them.
    pub(crate) fn recorded_topology(&self) -> &RecordedTopology {
        self.0.consuming.topology()
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("transport", &self.0.transport)
            .field("origin", &self.0.origin)
            .field("publishing", &self.publishing().current())
            .field("consuming", &self.consuming().current())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
