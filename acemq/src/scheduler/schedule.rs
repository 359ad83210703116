//! A reusable destination and codec for scheduled messages.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use super::{ScheduleMessage, Scheduler, send::DueTime};
use crate::{
    codec::{Encode, Json},
    publish::Publisher,
};

/// Schedules messages of type `T` to one exchange under one routing key, from [`Scheduler::to`].
/// Cheap to clone.
///
/// ```
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> acemq::Result<()> {
/// use std::time::Duration;
/// use acemq::codec::Text;
///
/// # let mq = acemq::connect("memory://schedule-example").await?;
/// # mq.declare_queue(&acemq::Queue::new("invoices.due")).await?;
/// let scheduler = mq.scheduler().await?;
/// let invoices = scheduler.to::<String>("", "invoices.due").codec(Text).message_type("invoice.due");
/// invoices.after(Duration::from_secs(30 * 86_400), &"i-7".to_owned()).id("billing/i-7:due").await?;
/// # assert_eq!(scheduler.counters().scheduled, 1);
/// # mq.close().await
/// # }
/// ```
#[must_use = "call `after` or `at` to schedule a message"]
pub struct Schedule<T, C = Json> {
    scheduler: Scheduler,
    publisher: Publisher<T, C>,
}

impl<T> Schedule<T> {
    pub(super) fn new(scheduler: Scheduler, publisher: Publisher<T>) -> Self {
        Self { scheduler, publisher }
    }
}

impl<T, C> Schedule<T, C> {
    /// Sets the codec. Default [`Json`].
    pub fn codec<D>(self, codec: D) -> Schedule<T, D> {
        Schedule { scheduler: self.scheduler, publisher: self.publisher.codec(codec) }
    }

    /// Sets the message type. Defaults to the routing key.
    pub fn message_type(mut self, message_type: impl Into<String>) -> Self {
        self.publisher = self.publisher.message_type(message_type);
        self
    }

    /// Sets the schema version. Default and minimum 1.
    pub fn version(mut self, version: u32) -> Self {
        self.publisher = self.publisher.version(version);
        self
    }

    /// Schedules a payload for delivery after `delay`.
    ///
    /// # Errors
    /// See [`Scheduler::after`].
    ///
    /// # Cancellation
    /// See [`Scheduler::after`].
    pub fn after<'a>(&'a self, delay: Duration, payload: &'a T) -> ScheduleMessage<'a>
    where
        T: Sync,
        C: Encode<T>,
    {
        let due = DueTime::after(self.scheduler.inner(), delay);
        ScheduleMessage::new(&self.scheduler, self.publisher.send(payload), due)
    }

    /// Schedules a payload for delivery at `time`.
    ///
    /// # Errors
    /// See [`Scheduler::at`].
    ///
    /// # Cancellation
    /// See [`Scheduler::at`].
    pub fn at<'a>(&'a self, time: impl Into<SystemTime>, payload: &'a T) -> ScheduleMessage<'a>
    where
        T: Sync,
        C: Encode<T>,
    {
        let due = DueTime::at(time.into());
        ScheduleMessage::new(&self.scheduler, self.publisher.send(payload), due)
    }
}

impl<T, C> Clone for Schedule<T, C> {
    fn clone(&self) -> Self {
        Self { scheduler: self.scheduler.clone(), publisher: self.publisher.clone() }
    }
}

impl<T, C> fmt::Debug for Schedule<T, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Schedule")
            .field("exchange", &self.publisher.exchange())
            .field("routing_key", &self.publisher.routing_key())
            .finish_non_exhaustive()
    }
}
