//! Consuming the messages that a queue has ready, and no others, for `acemq consume`.
//!
//! Each ack lets the broker send another message, and a requeue marks that message as redelivered.
//! A drain therefore counts the ready messages, and withholds any ack that would release a message
//! beyond that count or its limit. It sends those acks after it has cancelled the consumer.
//!
//! A quorum queue requeues the deliveries that are in transit to a cancelled consumer. Changing the
//! prefetch cancels one, so that also waits until the prefetch is used up.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use tokio::time::{Instant, timeout};

use super::{
    keep,
    pull::{FIRST_QUIET, WINDOW_BYTES, inspect, window},
};
use crate::{
    connection::Client,
    envelope::Headers,
    error::{Error, ErrorKind, Result},
    handler::{Message, Received},
    topology::QueueFacts,
    transport::{
        ConsumeChannel, ConsumeEvent, Delivery, Link, QueueType, QuorumNack, Subscription,
    },
};

/// The prefetch at the start, and for the largest bodies. It is a consumer's default.
const BASE_PREFETCH: u64 = 20;

/// How long a stop waits for a message that the prefetch has released.
const IN_TRANSIT: Duration = Duration::from_secs(1);

impl Client {
    /// Passes a queue's messages to `take`, and acknowledges those for which it returns `true`.
    /// Returns when the queue is empty, `limit` messages were taken, `take` returns `false` or `stop`
    /// completes. After `stop`, the messages that the prefetch has released are still taken.
    ///
    /// So only a `false` from `take` requeues messages, and with a `max_prefetch` of 1 only that one.
    /// A message that has used half of a quorum queue's delivery limit is republished instead.
    ///
    /// It subscribes again after a lost connection. Up to `max_prefetch` messages may then repeat.
    ///
    /// # Errors
    /// [`ErrorKind::NotFound`] if the queue does not exist, [`ErrorKind::Refused`] without
    /// permission, or a connection error.
    ///
    /// # Cancellation
    /// Dropping the future requeues the unacknowledged messages, including some that were taken.
    #[doc(hidden)]
    pub async fn drain_queue(
        &self,
        queue: &str,
        mut limit: u64,
        max_prefetch: u16,
        stop: impl Future<Output = ()>,
        mut take: impl FnMut(Message<Bytes>) -> bool,
    ) -> Result<()> {
        let mut stop = pin!(stop);
        let max_prefetch = max_prefetch.max(1);
        let name = Arc::<str>::from(queue);
        let mut take = |delivery: Delivery| {
            let received = Received::read(delivery, Arc::clone(&name), self.clock());
            take(Message::new(received.body.clone(), Arc::new(received)))
        };
        let mut link = self.consuming_link().await?;
        while limit > 0 {
            let mut drain = Drain::open(&*link, queue, limit, max_prefetch).await?;
            let read = drain.read(stop.as_mut(), &mut take).await;
            limit = drain.limit;
            let closed = drain.close(self).await;
            match read {
                Err(error) if error.kind() == ErrorKind::Lost && limit > 0 => {
                    tracing::warn!(queue, %error, "subscribing again");
                    link = self.consuming_link_after(&link).await?;
                }
                read => return read.and(closed),
            }
        }
        Ok(())
    }
}

/// One subscription of a drain.
struct Drain<'a> {
    link: &'a dyn Link,
    queue: &'a str,
    channel: Box<dyn ConsumeChannel>,
    /// How many more messages may be taken.
    limit: u64,
    /// How many of those were ready at the last count, and have not been taken since.
    expected: u64,
    taken: u64,
    started: Instant,
    /// The tags of the messages that were taken, and still occupy the prefetch.
    unacknowledged: Vec<u64>,
    /// The message that was not taken.
    declined: Option<Delivery>,
    prefetch: u16,
    max_prefetch: u16,
    largest_body: usize,
}

impl<'a> Drain<'a> {
    async fn open(
        link: &'a dyn Link,
        queue: &'a str,
        limit: u64,
        max_prefetch: u16,
    ) -> Result<Self> {
        let expected = match link.inspect_queue(queue).await {
            Ok(Some(queue)) => queue.messages.min(limit),
            Err(error) if error.is_transient() => return Err(error),
            // Subscribing reports a missing queue, and may need fewer permissions.
            _ => limit,
        };
        let prefetch = window(expected.min(BASE_PREFETCH), max_prefetch);
        let arguments = Headers::new();
        let subscription =
            Subscription { queue: queue.to_owned(), prefetch, exclusive: false, arguments };
        Ok(Self {
            channel: link.subscribe(subscription).await?,
            link,
            queue,
            limit,
            expected,
            taken: 0,
            started: Instant::now(),
            unacknowledged: Vec::new(),
            declined: None,
            prefetch,
            max_prefetch,
            largest_body: 1,
        })
    }

    async fn read(
        &mut self,
        mut stop: Pin<&mut impl Future<Output = ()>>,
        take: &mut impl FnMut(Delivery) -> bool,
    ) -> Result<()> {
        while self.limit > 0 {
            if self.expected == 0 {
                self.expected = self.count().await?.min(self.limit);
            }
            if self.expected == 0 {
                return self.read_released(take).await;
            }
            self.release().await?;
            let event = tokio::select! {
                biased;
                () = &mut stop => None,
                event = timeout(FIRST_QUIET, self.next()) => Some(event),
            };
            match event {
                Some(Ok(ConsumeEvent::Delivery(delivery))) => {
                    if !self.offer(delivery, take) {
                        break;
                    }
                }
                Some(Ok(ConsumeEvent::Ended(end))) => {
                    let text = format!("cannot consume from queue {:?}: {end}", self.queue);
                    return Err(Error::new(ErrorKind::Lost, text).with_queue(self.queue));
                }
                // The counted messages may have expired, or gone to another consumer.
                Some(Err(_)) => self.expected = 0,
                None => {
                    // A requeue could reorder the queue, and count against its delivery limit.
                    while self.credit().min(self.expected) > 0
                        && let Ok(ConsumeEvent::Delivery(released)) =
                            timeout(IN_TRANSIT, self.next()).await
                        && self.offer(released, take)
                    {}
                    break;
                }
            }
        }
        Ok(())
    }

    /// Takes what the broker has sent before the queue was found empty.
    async fn read_released(&mut self, take: &mut impl FnMut(Delivery) -> bool) -> Result<()> {
        if self.credit() > 0 {
            self.channel.round_trip().await?;
            self.channel.cancel().await?;
            while let ConsumeEvent::Delivery(delivery) = self.next().await
                && self.offer(delivery, take)
            {}
        }
        Ok(())
    }

    async fn next(&mut self) -> ConsumeEvent {
        poll_fn(|context| self.channel.poll_next(context)).await
    }

    /// Returns whether the message was taken.
    fn offer(&mut self, delivery: Delivery, take: &mut impl FnMut(Delivery) -> bool) -> bool {
        let tag = delivery.tag;
        self.largest_body = self.largest_body.max(delivery.body.len());
        let is_taken = take(delivery.clone());
        if is_taken {
            self.unacknowledged.push(tag);
            self.taken += 1;
            self.limit = self.limit.saturating_sub(1);
            self.expected = self.expected.saturating_sub(1);
        } else {
            self.declined = Some(delivery);
        }
        is_taken
    }

    /// How many messages are ready.
    async fn count(&mut self) -> Result<u64> {
        let queue = inspect(self.link, self.queue, "consume from").await?;
        // A quorum queue whose leader answers late reports no messages, and omits this consumer too.
        let is_unknown = (queue.messages, queue.consumers) == (0, 0)
            && QueueFacts::ask_kind(self.link, self.queue).await? == Some(QueueType::Quorum);
        Ok(if is_unknown { 1 } else { queue.messages })
    }

    /// How many more messages can be taken without another ack.
    fn credit(&self) -> u64 {
        u64::from(self.prefetch).saturating_sub(self.unacknowledged.len() as u64)
    }

    /// Lets the broker send as many of the expected messages as fit.
    async fn release(&mut self) -> Result<()> {
        let fitting = fitting_prefetch(self.taken, self.started.elapsed(), self.largest_body);
        let credit = self.credit();
        let mut acks = self.unacknowledged.len();
        if credit == 0 {
            let prefetch = window(fitting.min(self.expected), self.max_prefetch);
            if prefetch != self.prefetch {
                self.channel.set_prefetch(prefetch).await?;
                self.prefetch = prefetch;
            }
        } else if window(fitting, self.max_prefetch) == self.prefetch {
            acks = self.expected.saturating_sub(credit).min(acks as u64) as usize;
        } else {
            acks = 0;
        }
        if acks > 0 {
            // The next event reports a lost channel.
            self.channel.settler().ack_all(&self.unacknowledged[..acks]);
            self.unacknowledged.drain(..acks);
        }
        Ok(())
    }

    /// `Ok` means that the broker has every ack.
    async fn close(mut self, client: &Client) -> Result<()> {
        self.channel.cancel().await?;
        let settler = self.channel.settler();
        settler.ack_all(&self.unacknowledged);
        if let Some(declined) = self.declined.take() {
            self.republish_near_limit(client, declined).await?;
            if self.link.quorum_nack() == QuorumNack::Uncounted {
                settler.requeue_through(u64::MAX);
            }
        }
        self.channel.close().await
    }

    /// Replaces each untaken message that further runs would bring to the delivery limit. One that
    /// cannot be republished is requeued.
    async fn republish_near_limit(&mut self, client: &Client, declined: Delivery) -> Result<()> {
        let mut untaken = vec![declined];
        while let ConsumeEvent::Delivery(delivery) = self.next().await {
            untaken.push(delivery);
        }
        untaken.retain(|delivery| keep::delivery_count(delivery) > 0);
        if untaken.is_empty() {
            return Ok(());
        }
        let facts = QueueFacts::ask(self.link, self.queue).await?.unwrap_or_default();
        let max = keep::max_requeues(facts.declared_delivery_limit());
        for delivery in untaken.iter().filter(|it| keep::delivery_count(it) >= max.into()) {
            let copy = keep::republished(self.queue, delivery, client.frame_max());
            if client.publish(Arc::new(copy)).await.is_err() {
                break;
            }
            self.channel.settler().ack(delivery.tag);
        }
        Ok(())
    }
}

/// The prefetch after `taken` messages: as many as the reader takes in a second, and their bodies allow.
///
/// A slow reader thus stays far from the broker's consumer timeout. An early end requeues no more
/// messages than were taken, or repeated runs into `head` would use up the delivery limit of the rest.
fn fitting_prefetch(taken: u64, elapsed: Duration, largest_body: usize) -> u64 {
    let per_second = taken / elapsed.as_secs().max(1);
    per_second.min((WINDOW_BYTES / largest_body) as u64).max(BASE_PREFETCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefetch_grows_only_for_a_fast_reader_of_small_bodies() {
        assert_eq!(fitting_prefetch(640, Duration::from_millis(50), 256), 640);
        assert_eq!(fitting_prefetch(640, Duration::from_hours(1), 256), BASE_PREFETCH);
        assert_eq!(fitting_prefetch(640, Duration::from_millis(50), WINDOW_BYTES), BASE_PREFETCH);
    }
}
