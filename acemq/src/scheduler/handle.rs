//! The handle of a scheduler.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime},
};

use super::{
    Schedule, ScheduleMessage, SchedulerCounters, counters::Counters, delay_queues::DelayQueues,
    send::DueTime,
};
#[cfg(doc)]
use crate::error::ErrorKind;
use crate::{
    codec::{Encode, Json},
    connection::Client,
    consume::Consumer,
    error::Result,
};

/// Delivers messages after a delay or at a given time. Created by [`Client::scheduler`]. Clones are
/// cheap and share one scheduler.
///
/// ```
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> acemq::Result<()> {
/// use std::time::{Duration, SystemTime};
///
/// let mq = acemq::connect("memory://scheduler-example").await?;
/// # mq.declare_queue(&acemq::Queue::new("reminders")).await?;
/// let scheduler = mq.scheduler().await?;
///
/// let in_four_hours = Duration::from_secs(4 * 3_600);
/// scheduler.after(in_four_hours, "", "reminders", "water the plants").id("garden/plants/7:water").await?;
///
/// let at = SystemTime::now() + Duration::from_secs(86_400); // or a time with a zone
/// scheduler.at(at, "", "reminders", "feed the cat").await?;
/// # let arrived = async || mq.inspect_queue("reminders").await.map(|queue| queue.unwrap().messages);
/// # tokio::time::sleep(in_four_hours + Duration::from_secs(2)).await;
/// # assert_eq!(arrived().await?, 1);
/// # tokio::time::sleep(Duration::from_secs(20 * 3_600)).await;
/// # assert_eq!(arrived().await?, 2);
/// # mq.close().await
/// # }
/// ```
///
/// **Storage.** Messages wait in shared delay queues, up to an hour in each, and use no process
/// memory. By default they survive broker and service restarts with their due time. At least one
/// AceMQ scheduler, in any language, must run to forward them.
///
/// **Timing.** This scheduler delivers when a message is due or up to about a second later, by its own
/// clock, so keep clocks synchronized. Another AceMQ library's scheduler in the virtual host can deliver
/// up to a second early. Messages due at about the same time are unordered.
///
/// A message's age counts from its delivery. Each move between two delay queues costs one publish.
///
/// All services in a virtual host share the queue `acemq.schedule.due`, so a backlog there delays them all. A
/// message's destination is checked only when it is due.
///
/// Due messages wait while the broker blocks publishing. If `acemq.schedule.due` is a classic queue, nothing
/// moves while its node is down. A deleted delay queue is declared again, but its messages are gone. The
/// scheduler does not deliver in the order of ordering keys.
///
/// **At least once.** A crash while a message is being forwarded duplicates it with the same id,
/// which an idempotent consumer deduplicates.
///
/// **Unroutable messages** are retried every ten seconds and never dropped. Meanwhile the
/// scheduler logs them, and its health is `Degraded`.
///
/// **The envelope** (ids, type, version and headers) is preserved by this library. Schedulers in
/// other languages replace it.
///
/// Dropping the last clone, including every [`Schedule`], stops the scheduler. Pending messages
/// stay on the broker.
#[derive(Clone)]
#[must_use = "dropping a scheduler stops it"]
pub struct Scheduler(Arc<Inner>);

pub(super) struct Inner {
    pub(super) client: Client,
    pub(super) counters: Arc<Counters>,
    pub(super) declares: bool,
    pub(super) delay_queues: &'static DelayQueues,
    pub(super) mover: Option<Consumer>,
    pub(super) closed: AtomicBool,
}

impl Scheduler {
    pub(super) fn new(inner: Inner) -> Self {
        Self(Arc::new(inner))
    }

    pub(super) fn inner(&self) -> &Inner {
        &self.0
    }

    /// Schedules a JSON payload for delivery after a delay. An empty exchange is the default
    /// exchange, where the routing key is a queue name. Resolves once the broker confirms the
    /// message. Set options, such as an [id](ScheduleMessage::id), before awaiting. Use
    /// [`to`](Self::to) for another codec or a reusable destination.
    ///
    /// A message due within 5 ms skips the delay queues and is published when due, like
    /// [`Publisher::send`].
    ///
    /// # Errors
    /// * [`ErrorKind::Encode`] for a time after the year 9999, or a header that starts with
    ///   `x-schedule-`.
    /// * [`ErrorKind::TooLarge`] if the headers, including those added in transit, exceed a frame.
    /// * [`ErrorKind::Config`] if both the exchange and routing key are empty.
    /// * [`ErrorKind::Closed`] if the scheduler is closed.
    /// * Any error of [`Publisher::send`]. Routability is only checked when the message is due.
    ///
    /// # Cancellation
    /// A message already passed to the connection is still sent, but its confirm is not reported.
    ///
    /// [`Publisher::send`]: crate::Publisher::send
    pub fn after<'a, T>(
        &'a self,
        delay: Duration,
        exchange: impl Into<String>,
        routing_key: impl Into<String>,
        payload: &'a T,
    ) -> ScheduleMessage<'a>
    where
        T: Sync + ?Sized,
        Json: Encode<T>,
    {
        self.schedule(DueTime::after(self.inner(), delay), exchange, routing_key, payload)
    }

    /// Like [`after`](Self::after), at a [`SystemTime`] or a convertible `time` or `chrono` value.
    /// A past time delivers immediately.
    ///
    /// # Errors
    /// See [`after`](Self::after).
    ///
    /// # Cancellation
    /// See [`after`](Self::after).
    pub fn at<'a, T>(
        &'a self,
        time: impl Into<SystemTime>,
        exchange: impl Into<String>,
        routing_key: impl Into<String>,
        payload: &'a T,
    ) -> ScheduleMessage<'a>
    where
        T: Sync + ?Sized,
        Json: Encode<T>,
    {
        self.schedule(DueTime::at(time.into()), exchange, routing_key, payload)
    }

    fn schedule<'a, T>(
        &'a self,
        due: DueTime,
        exchange: impl Into<String>,
        routing_key: impl Into<String>,
        payload: &'a T,
    ) -> ScheduleMessage<'a>
    where
        T: Sync + ?Sized,
        Json: Encode<T>,
    {
        let message = self.0.client.send_json(exchange.into(), routing_key.into(), payload);
        ScheduleMessage::new(self, message, due)
    }

    /// Creates a reusable handle that schedules `T` to one exchange and routing key, as JSON by
    /// default.
    pub fn to<T>(
        &self,
        exchange: impl Into<String>,
        routing_key: impl Into<String>,
    ) -> Schedule<T> {
        Schedule::new(self.clone(), self.0.client.publisher(exchange, routing_key))
    }

    /// The forwarding consumer, to inspect, pause or reconfigure. `None` if forwarding is disabled.
    #[must_use = "this only returns the consumer"]
    pub fn consumer(&self) -> Option<&Consumer> {
        self.0.mover.as_ref()
    }

    /// A snapshot of the counters.
    #[must_use]
    pub fn counters(&self) -> SchedulerCounters {
        let rejected = self.consumer().map_or(0, |mover| mover.counters().rejected);
        SchedulerCounters { rejected, ..self.0.counters.read() }
    }

    /// Closes the scheduler and all its clones. Finishes transfers in flight, up to the client's
    /// drain timeout, and requeues the rest. The delay queues and their messages remain.
    ///
    /// # Errors
    /// [`ErrorKind::Timeout`] if transfers or their acks did not finish in time. Those messages are
    /// requeued and may be duplicated. The scheduler is closed regardless.
    ///
    /// # Cancellation
    /// The operation continues if the future is dropped.
    pub async fn close(&self) -> Result<()> {
        self.0.closed.store(true, Ordering::Relaxed);
        match self.consumer() {
            Some(mover) => mover.close().await,
            None => Ok(()),
        }
    }
}

impl fmt::Debug for Scheduler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scheduler")
            .field("state", &self.consumer().map(Consumer::state))
            .field("counters", &self.counters())
            .finish_non_exhaustive()
    }
}
