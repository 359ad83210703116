//! Allocates channel numbers up to `channel_max`.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::error::{Error, ErrorKind, Result};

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
    /// The number of `Long` channels.
    long_lived: watch::Sender<u16>,
}

#[derive(Debug)]
struct Numbers {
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
    /// Released after `drop` has returned the number.
    _permit: OwnedSemaphorePermit,
}

impl ChannelIds {
    pub(crate) fn new(max: u16) -> Arc<Self> {
        Arc::new(Self {
            max,
            free: Arc::new(Semaphore::new(max.into())),
            numbers: Mutex::new(Numbers { returned: VecDeque::new(), unused: 1 }),
            long_lived: watch::Sender::new(0),
        })
    }

    pub(crate) fn free(&self) -> usize {
        self.free.available_permits()
    }

    /// Waits for a free number.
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
        let is_long_lived = lifetime == Lifetime::Long;
        if is_long_lived {
            self.long_lived.send_modify(|long_lived| *long_lived += 1);
        }
        let number = self.numbers().take();
        Ok(ChannelId {
            channels: Arc::clone(self),
            number,
            is_long_lived: is_long_lived.into(),
            _permit: permit,
        })
    }

    fn exhausted(&self, action: &str) -> Error {
        let max = self.max;
        Error::new(
            ErrorKind::LimitReached,
            format!(
                "{action}: no channel left (channel_max allows {max}); publishing uses one, as does each consumer, stream consumer and requester. Close some, use another client, or raise channel_max on the broker and in the URL"
            ),
        )
    }

    fn numbers(&self) -> MutexGuard<'_, Numbers> {
        self.numbers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Numbers {
    /// The caller's permit guarantees a free number.
    fn take(&mut self) -> u16 {
        self.returned.pop_front().unwrap_or_else(|| {
            let number = self.unused;
            self.unused = number.wrapping_add(1);
            number
        })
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
}

impl Drop for ChannelId {
    fn drop(&mut self) {
        self.mark_closing();
        self.channels.numbers().returned.push_back(self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn what_is_in_lasting_use_is_not_waited_for_and_what_comes_back_soon_is() {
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
    async fn there_are_as_many_numbers_as_amqp_has() {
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
