//! How many messages share a transaction.
//!
//! A larger batch saves commits, but one failure rolls all of it back, and it holds its locks for longer.
//! So the size grows by an eighth after a full batch has succeeded, and halves after a failure.

use std::time::Duration;

pub(super) const MAX_SIZE: u16 = 32;
const FIRST_SIZE: usize = 8;
/// A longer batch holds its locks, and delays its first message, for too long.
const LONG: Duration = Duration::from_millis(250);
/// How many messages run alone after even the smallest batch has failed or taken long.
const PAUSE: u32 = 16;

pub(super) struct BatchSize {
    limit: usize,
    /// How many more messages run alone.
    pause: u32,
    /// The messages of the current burst that are still waiting, and the shares that they make.
    burst: usize,
    shares: usize,
}

impl Default for BatchSize {
    fn default() -> Self {
        Self { limit: FIRST_SIZE, pause: 0, burst: 0, shares: 0 }
    }
}

impl BatchSize {
    /// How many of the `ready` messages a handler takes. It leaves the other handlers their share,
    /// even if they are busy now. A burst is divided once: dividing each remainder again would end
    /// it with a transaction per message.
    pub(super) fn next(&mut self, ready: usize, handlers: usize) -> usize {
        if self.pause > 0 && ready > 0 {
            self.pause -= 1;
            return 1;
        }
        self.burst = self.burst.min(ready);
        if self.burst == 0 || self.shares == 0 {
            (self.burst, self.shares) = (ready, handlers);
        }
        let size = self.burst.div_ceil(self.shares).min(self.limit);
        self.burst -= size;
        self.shares -= 1;
        size
    }

    /// Adapts to a batch of `len` messages.
    pub(super) fn record(&mut self, len: usize, has_succeeded: bool, took: Duration) {
        let in_time = (LONG.as_micros() * len as u128) / took.as_micros().max(1);
        let in_time = usize::try_from(in_time).unwrap_or(usize::MAX);
        let wanted = match has_succeeded {
            false => len / 2,
            true if len >= self.limit => self.limit + self.limit.div_ceil(8),
            true => self.limit,
        };
        let wanted = wanted.min(in_time);
        if wanted < 2 {
            self.pause = PAUSE;
        }
        self.limit = wanted.clamp(2, MAX_SIZE.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUICK: Duration = Duration::from_millis(1);

    /// Runs one batch of a long backlog, and returns its size.
    fn run(size: &mut BatchSize, has_succeeded: bool, took: Duration) -> usize {
        let len = size.next(1_000, 1);
        size.record(len, has_succeeded, took);
        len
    }

    #[test]
    fn size_grows_to_maximum_and_halves_after_failure() {
        let mut size = BatchSize::default();
        let sizes = [(); 12].map(|()| run(&mut size, true, QUICK));
        assert_eq!(sizes, [8, 9, 11, 13, 15, 17, 20, 23, 26, 30, 32, 32]);
        assert_eq!([(); 4].map(|()| run(&mut size, false, QUICK)), [32, 16, 8, 4]);
        assert_eq!([(); 3].map(|()| run(&mut size, true, Duration::ZERO)), [2, 3, 4]);
    }

    #[test]
    fn long_batch_shrinks_in_proportion() {
        let mut size = BatchSize::default();
        assert_eq!([LONG * 2, LONG, LONG].map(|took| run(&mut size, true, took)), [8, 4, 4]);
    }

    #[test]
    fn failed_or_long_pair_pauses_sharing() {
        for (has_succeeded, took) in [(false, QUICK), (true, LONG * 2), (true, Duration::MAX)] {
            let mut size = BatchSize::default();
            size.record(2, has_succeeded, took);
            assert_eq!(size.next(0, 1), 0);
            assert!((0..PAUSE).all(|_| size.next(1_000, 1) == 1));
            assert_eq!(size.next(1_000, 1), 2);
        }
    }

    #[test]
    fn partial_batch_does_not_grow_size() {
        let mut size = BatchSize::default();
        size.record(2, true, QUICK);
        assert_eq!(size.next(1_000, 1), FIRST_SIZE);
    }

    /// The batches in which eight handlers take a burst.
    fn divide(size: &mut BatchSize, mut ready: usize) -> Vec<usize> {
        let next = || {
            let len = size.next(ready, 8);
            ready -= len;
            (len > 0).then_some(len)
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn burst_makes_one_batch_per_handler() {
        let mut size = BatchSize::default();
        assert_eq!(divide(&mut size, 3), [1; 3]);
        assert_eq!(divide(&mut size, 20), [3, 3, 3, 3, 2, 2, 2, 2]);
        assert_eq!(divide(&mut size, 128), [FIRST_SIZE; 16]);
    }

    #[test]
    fn later_burst_is_divided_by_itself() {
        let mut size = BatchSize::default();
        assert_eq!([8, 7, 6, 5, 4, 3, 2].map(|ready| size.next(ready, 8)), [1; 7]);
        assert_eq!(divide(&mut size, 21), [1, 3, 3, 3, 3, 2, 2, 2, 2]);
    }
}
