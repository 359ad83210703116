//! A consumer's channel and its subscription.

use std::{future::poll_fn, time::Duration};

use tokio::time::{Instant, timeout_at};

use super::settings::Settings;
use crate::{
    envelope::Headers,
    error::Result,
    transport::{ConsumeChannel, ConsumeEnd, ConsumeEvent, Delivery, Link, Subscription},
};

/// Dropping it closes the channel, which requeues the unsettled deliveries.
pub(crate) struct Subscribed {
    pub(crate) channel: Box<dyn ConsumeChannel>,
    pub(crate) prefetch: u16,
    /// The subscription is cancelled, but the channel stays open for settlements.
    pub(crate) is_cancelled: bool,
    /// A delivery that was taken but not dispatched. [`next`](Self::next) returns it first.
    pub(crate) put_back: Option<Delivery>,
}

/// Why a channel cannot be used any more.
pub(crate) struct Lost {
    pub(super) end: ConsumeEnd,
    /// The broker's `consumer_timeout`, if that may be the cause.
    pub(super) ack_timeout: Option<Duration>,
}

impl Subscribed {
    pub(crate) async fn open(
        settings: &Settings,
        link: &dyn Link,
        prefetch: u16,
        arguments: Headers,
    ) -> Result<Self> {
        let (queue, exclusive) = (settings.queue.as_ref().to_owned(), settings.exclusive);
        let channel =
            link.subscribe(Subscription { queue, prefetch, exclusive, arguments }).await?;
        Ok(Self { channel, prefetch, is_cancelled: false, put_back: None })
    }

    /// Cancel safe. Call it even while all handlers are busy, so that a loss is noticed at once. The
    /// prefetch bounds the backlog.
    pub(crate) async fn next(&mut self) -> Result<Delivery, Lost> {
        if let Some(delivery) = self.put_back.take() {
            return Ok(delivery);
        }
        match poll_fn(|context| self.channel.poll_next(context)).await {
            ConsumeEvent::Delivery(delivery) => Ok(delivery),
            ConsumeEvent::Ended(end) => Err(Lost { end, ack_timeout: self.channel.ack_timeout() }),
        }
    }

    /// Makes the broker deliver with this prefetch, whether the subscription was cancelled or not.
    pub(crate) async fn resume(&mut self, prefetch: u16) -> Result<(), Lost> {
        let resumed = match self.is_cancelled {
            true => self.channel.resume(prefetch).await,
            false if prefetch != self.prefetch => self.channel.set_prefetch(prefetch).await,
            false => Ok(()),
        };
        (self.is_cancelled, self.prefetch) = (false, prefetch);
        resumed.map_err(|error| self.lost(error))
    }

    /// Cancels the subscription and passes the deliveries that had already arrived to `arrived`.
    pub(crate) async fn cancel(
        &mut self,
        deadline: Instant,
        mut arrived: impl FnMut(Delivery),
    ) -> Result<(), Lost> {
        if std::mem::replace(&mut self.is_cancelled, true) {
            return Ok(());
        }
        let cancelled = timeout_at(deadline, self.channel.cancel()).await;
        let rest = async {
            while let Ok(delivery) = self.next().await {
                arrived(delivery);
            }
        };
        match (cancelled, timeout_at(deadline, rest).await) {
            (Ok(cancelled), Ok(())) => cancelled.map_err(|error| self.lost(error)),
            _ => Err(self.lost("the broker did not cancel the consumer in time")),
        }
    }

    /// Gives up the channel for this reason.
    pub(crate) fn lost(&self, reason: impl ToString) -> Lost {
        Lost { end: ConsumeEnd::Lost(reason.to_string()), ack_timeout: self.channel.ack_timeout() }
    }
}
