//! The channels of a connection: their numbers, how many there may be, and what has them.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::error::{Error, ErrorKind, Result};

/// What a channel is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Use {
    /// It is given back at once.
    Question,
    /// Somebody has it for as long as they like.
    Lasting,
}

#[derive(Debug)]
pub(super) struct Channels {
    most: u16,
    free: Arc<Semaphore>,
    numbers: Mutex<Numbers>,
    /// How many are for lasting use.
    lasting: watch::Sender<u16>,
}

#[derive(Debug)]
struct Numbers {
    /// Those that have been used before.
    returned: VecDeque<u16>,
    /// The first that has not.
    unused: u16,
}

/// One of them, which has a number that no other has. Dropping it gives the number back: not before the
/// broker has closed the channel, or is about to hear that it is closed.
#[derive(Debug)]
pub(super) struct Place {
    channels: Arc<Channels>,
    number: u16,
    lasts: AtomicBool,
    /// Given back once all of the above is right.
    _permit: OwnedSemaphorePermit,
}

impl Channels {
    pub(super) fn new(most: u16) -> Arc<Self> {
        Arc::new(Self {
            most,
            free: Arc::new(Semaphore::new(most.into())),
            numbers: Mutex::new(Numbers { returned: VecDeque::new(), unused: 1 }),
            lasting: watch::Sender::new(0),
        })
    }

    pub(super) fn free(&self) -> usize {
        self.free.available_permits()
    }

    /// Waits for one as long as questions have some.
    ///
    /// # Errors
    /// `LimitReached` for this action once all of them are in lasting use.
    pub(super) async fn take(self: &Arc<Self>, what_for: Use, action: &str) -> Result<Place> {
        let mut lasting = self.lasting.subscribe();
        let permit = tokio::select! {
            biased;
            permit = Arc::clone(&self.free).acquire_owned() => permit.ok(),
            _ = lasting.wait_for(|lasting| *lasting >= self.most) => None,
        };
        let permit = permit.ok_or_else(|| self.exhausted(action))?;
        let lasts = what_for == Use::Lasting;
        if lasts {
            self.lasting.send_modify(|lasting| *lasting += 1);
        }
        let number = self.numbers().take();
        Ok(Place { channels: Arc::clone(self), number, lasts: lasts.into(), _permit: permit })
    }

    fn exhausted(&self, action: &str) -> Error {
        let most = self.most;
        Error::new(
            ErrorKind::LimitReached,
            format!(
                "{action}: no channel left (channel_max allows {most}); publishing uses one, as does each consumer, stream consumer and requester. Close some, use another client, or raise channel_max on the broker and in the URL"
            ),
        )
    }

    fn numbers(&self) -> MutexGuard<'_, Numbers> {
        self.numbers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Numbers {
    /// There is one: who takes it has a permit.
    fn take(&mut self) -> u16 {
        self.returned.pop_front().unwrap_or_else(|| {
            let number = self.unused;
            self.unused = number.wrapping_add(1);
            number
        })
    }
}

impl Place {
    pub(super) fn number(&self) -> u16 {
        self.number
    }

    /// It is about to be given back, which is worth waiting for.
    pub(super) fn leaving(&self) {
        if self.lasts.swap(false, Ordering::Relaxed) {
            self.channels.lasting.send_modify(|lasting| *lasting -= 1);
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.leaving();
        self.channels.numbers().returned.push_back(self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn what_is_in_lasting_use_is_not_waited_for_and_what_comes_back_soon_is() {
        let channels = Channels::new(2);
        let take = |what_for| channels.take(what_for, "ask");
        let consumer = take(Use::Lasting).await.unwrap();
        let question = take(Use::Question).await.unwrap();
        assert_eq!((consumer.number(), question.number()), (1, 2));
        let mut waiting = Box::pin(take(Use::Lasting));
        assert!(waiting.as_mut().now_or_never().is_none());
        let mut another = Box::pin(take(Use::Question));
        assert!(another.as_mut().now_or_never().is_none());

        drop(question);
        let second = waiting.await.unwrap();
        assert_eq!(second.number(), 2);
        assert!(another.await.is_err());
        assert!(take(Use::Question).now_or_never().unwrap().is_err());

        consumer.leaving();
        let mut waiting = Box::pin(take(Use::Question));
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(consumer);
        assert_eq!(waiting.await.unwrap().number(), 1);
        drop(second);
        assert_eq!((channels.free.available_permits(), *channels.lasting.borrow()), (2, 0));
    }

    #[tokio::test]
    async fn there_are_as_many_numbers_as_amqp_has() {
        let channels = Channels::new(u16::MAX);
        let mut places = Vec::new();
        for number in 1..=u16::MAX {
            let place = channels.take(Use::Lasting, "consume").await.unwrap();
            assert_eq!(place.number(), number);
            places.push(place);
        }
        assert!(channels.take(Use::Lasting, "consume").await.is_err());
        let place = places.remove(7);
        drop(place);
        assert_eq!(channels.take(Use::Question, "ask").await.unwrap().number(), 8);
    }
}
