//! Allocates channel numbers up to `channel_max`.
//!
//! A channel stays open for a moment after its request, and the next request or subscription takes
//! it over. A connection therefore never has more channels than concurrent users. Closing one and
//! opening another would not achieve that, because the broker counts a closed channel a little longer.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU16, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::Instant,
};

use crate::{
    error::{Error, ErrorKind, Result},
    util::sync::Mutex,
};

/// How long an unused channel stays open.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lifetime {
    /// One request.
    Short,
    /// A consumer or the publisher.
    Long,
}

#[derive(Debug)]
pub(crate) struct ChannelIds {
    max: u16,
    free: Arc<Semaphore>,
    numbers: Mutex<Numbers>,
    /// The number of `Long` channels, plus the withheld numbers.
    long_lived: watch::Sender<u16>,
    withheld: AtomicU16,
}

#[derive(Debug)]
struct Numbers {
    /// Unused channels that are still open, oldest first.
    idle: VecDeque<(u16, Instant)>,
    /// Released numbers, oldest first.
    returned: VecDeque<u16>,
    /// The lowest number never used.
    unused: u16,
}

/// A reserved channel number. Drop it only after the channel's last frame was queued.
#[derive(Debug)]
pub(crate) struct ChannelId {
    channels: Arc<ChannelIds>,
    number: u16,
    is_long_lived: AtomicBool,
    /// Whether the broker has opened the channel.
    pub(crate) is_open: bool,
    /// Whether the channel stays open after the drop.
    becomes_idle: bool,
    /// Released after `drop` has returned the number.
    _permit: OwnedSemaphorePermit,
}

/// Keeps numbers out of use until it is dropped.
pub(super) struct Withheld {
    channels: Arc<ChannelIds>,
    _permits: OwnedSemaphorePermit,
}

impl ChannelIds {
    pub(crate) fn new(max: u16) -> Arc<Self> {
        let numbers = Numbers { idle: VecDeque::new(), returned: VecDeque::new(), unused: 1 };
        Arc::new(Self {
            max,
            free: Arc::new(Semaphore::new(max.into())),
            numbers: Mutex::new(numbers),
            long_lived: watch::Sender::new(0),
            withheld: AtomicU16::new(0),
        })
    }

    pub(crate) fn free(&self) -> usize {
        self.free.available_permits()
    }

    pub(super) fn idle(&self) -> usize {
        self.numbers.lock().idle.len()
    }

    /// Allows only `limit` channels. Call it before the first one is taken.
    pub(super) fn restrict(self: &Arc<Self>, limit: u16) -> Option<Withheld> {
        let count = self.max.checked_sub(limit)?;
        let permits = Arc::clone(&self.free).try_acquire_many_owned(count.into()).ok()?;
        self.withheld.store(count, Ordering::Relaxed);
        self.long_lived.send_modify(|long_lived| *long_lived += count);
        Some(Withheld { channels: Arc::clone(self), _permits: permits })
    }

    pub(crate) fn is_restricted(&self) -> bool {
        self.withheld.load(Ordering::Relaxed) > 0
    }

    /// Waits for a free number, and prefers that of an idle channel.
    ///
    /// # Errors
    /// `LimitReached` if long-lived channels hold all of them.
    pub(crate) async fn take(
        self: &Arc<Self>,
        lifetime: Lifetime,
        action: &str,
    ) -> Result<ChannelId> {
        let mut long_lived = self.long_lived.subscribe();
        let permit = tokio::select! {
            biased;
            permit = Arc::clone(&self.free).acquire_owned() => permit.ok(),
            _ = long_lived.wait_for(|long_lived| *long_lived >= self.max) => None,
        };
        let permit = permit.ok_or_else(|| self.exhausted(action))?;
        let (number, is_open) = self.numbers.lock().take();
        Ok(self.id(number, is_open, lifetime, permit))
    }

    /// Takes a channel that has been idle for [`IDLE_TIMEOUT`], so that the caller can close it.
    pub(crate) fn take_expired(self: &Arc<Self>) -> Option<ChannelId> {
        let permit = Arc::clone(&self.free).try_acquire_owned().ok()?;
        let mut numbers = self.numbers.lock();
        numbers.idle.front().filter(|(_, since)| since.elapsed() >= IDLE_TIMEOUT)?;
        let (number, _) = numbers.idle.pop_front()?;
        Some(self.id(number, true, Lifetime::Short, permit))
    }

    fn id(
        self: &Arc<Self>,
        number: u16,
        is_open: bool,
        lifetime: Lifetime,
        permit: OwnedSemaphorePermit,
    ) -> ChannelId {
        let is_long_lived = lifetime == Lifetime::Long;
        if is_long_lived {
            self.long_lived.send_modify(|long_lived| *long_lived += 1);
        }
        ChannelId {
            channels: Arc::clone(self),
            number,
            is_long_lived: is_long_lived.into(),
            is_open,
            becomes_idle: false,
            _permit: permit,
        }
    }

    fn exhausted(&self, action: &str) -> Error {
        let (cause, remedy) = match self.withheld.load(Ordering::Relaxed) {
            0 => (
                format!("channel_max allows {}", self.max),
                "use another client, or raise channel_max in rabbitmq.conf, and in the URL if that sets it",
            ),
            withheld => (
                format!("the broker refused more than {}", self.max - withheld),
                "or raise channel_max_per_node or the user's max-channels",
            ),
        };
        Error::new(
            ErrorKind::LimitReached,
            format!(
                "cannot {action}: no channel left ({cause}); publishing uses one, as does each consumer, partition, stream consumer and requester. Close some, {remedy}"
            ),
        )
    }
}

impl Numbers {
    /// Returns a number and whether its channel is open. The caller's permit guarantees one.
    fn take(&mut self) -> (u16, bool) {
        // The newest, so that the others expire.
        if let Some((number, _)) = self.idle.pop_back() {
            return (number, true);
        }
        let number = self.returned.pop_front().unwrap_or_else(|| {
            let number = self.unused;
            self.unused = number.wrapping_add(1);
            number
        });
        (number, false)
    }
}

impl ChannelId {
    pub(crate) fn number(&self) -> u16 {
        self.number
    }

    /// Makes allocations wait for this number instead of failing.
    pub(crate) fn mark_closing(&self) {
        if self.is_long_lived.swap(false, Ordering::Relaxed) {
            self.channels.long_lived.send_modify(|long_lived| *long_lived -= 1);
        }
    }

    /// Releases the number and leaves its channel open for the next user.
    pub(super) fn release_open(mut self) {
        self.becomes_idle = true;
    }
}

impl Drop for ChannelId {
    fn drop(&mut self) {
        self.mark_closing();
        let mut numbers = self.channels.numbers.lock();
        if self.becomes_idle {
            numbers.idle.push_back((self.number, Instant::now()));
        } else {
            numbers.returned.push_back(self.number);
        }
    }
}

impl Drop for Withheld {
    fn drop(&mut self) {
        let count = self.channels.withheld.swap(0, Ordering::Relaxed);
        self.channels.long_lived.send_modify(|long_lived| *long_lived -= count);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn channel_id_take_waits_only_for_short_lived() {
        let channels = ChannelIds::new(2);
        let take = |lifetime| channels.take(lifetime, "ask");
        let consumer = take(Lifetime::Long).await.unwrap();
        let request = take(Lifetime::Short).await.unwrap();
        assert_eq!((consumer.number(), request.number()), (1, 2));
        let mut waiting = Box::pin(take(Lifetime::Long));
        assert!(waiting.as_mut().now_or_never().is_none());
        let mut another = Box::pin(take(Lifetime::Short));
        assert!(another.as_mut().now_or_never().is_none());

        drop(request);
        let second = waiting.await.unwrap();
        assert_eq!(second.number(), 2);
        assert!(another.await.is_err());
        assert!(take(Lifetime::Short).now_or_never().unwrap().is_err());

        consumer.mark_closing();
        let mut waiting = Box::pin(take(Lifetime::Short));
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(consumer);
        assert_eq!(waiting.await.unwrap().number(), 1);
        drop(second);
        assert_eq!((channels.free.available_permits(), *channels.long_lived.borrow()), (2, 0));
    }

    #[tokio::test]
    async fn restricted_numbers_are_refused_until_the_restriction_ends() {
        let channels = ChannelIds::new(100);
        let withheld = channels.restrict(1).unwrap();
        let _consumer = channels.take(Lifetime::Long, "consume").await.unwrap();
        let error = channels.take(Lifetime::Short, "declare").await.unwrap_err();
        assert!(error.to_string().contains("refused more than 1"), "{error}");
        drop(withheld);
        assert_eq!((channels.free(), channels.is_restricted()), (99, false));
    }

    #[tokio::test]
    async fn channel_ids_cover_full_u16_range() {
        let channels = ChannelIds::new(u16::MAX);
        let mut ids = Vec::new();
        for number in 1..=u16::MAX {
            let id = channels.take(Lifetime::Long, "consume").await.unwrap();
            assert_eq!(id.number(), number);
            ids.push(id);
        }
        assert!(channels.take(Lifetime::Long, "consume").await.is_err());
        let id = ids.remove(7);
        drop(id);
        assert_eq!(channels.take(Lifetime::Short, "ask").await.unwrap().number(), 8);
    }
}
