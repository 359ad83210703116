//! Exponential backoff.

use std::time::Duration;

use crate::util::clock::CENTURY;

/// Delays that double up to a limit. Jitter keeps clients that failed together from retrying
/// together.
#[derive(Debug)]
pub(crate) struct Backoff {
    next: Duration,
    first: Duration,
    max: Duration,
}

impl Backoff {
    pub(crate) fn new(first: Duration, max: Duration) -> Self {
        Self { next: first, first, max }
    }

    /// Like [`new`](Self::new), but the first delay is zero.
    pub(crate) fn at_once(first: Duration, max: Duration) -> Self {
        Self { next: Duration::ZERO, first, max }
    }

    /// For the retries of a failed renewal. At least twenty fit into the rest of the lease, so that
    /// it survives a store that fails only some calls.
    pub(crate) fn for_renewal(lease: Duration) -> Self {
        let max = (lease / 30).clamp(Duration::from_millis(1), CENTURY);
        Self::new(max / 4, max)
    }

    pub(crate) async fn pause(&mut self) {
        let pause = self.next_delay();
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns the next delay without sleeping. Jitter shortens it by up to half.
    pub(crate) fn next_delay(&mut self) -> Duration {
        let pause = self.next.mul_f64(0.5 + fastrand::f64() / 2.0);
        self.next = (self.next * 2).clamp(self.first, self.max);
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(mut backoff: Backoff, count: usize) -> Vec<f64> {
        (0..count).map(|_| backoff.next_delay().as_secs_f64()).collect()
    }

    #[test]
    fn backoff_doubles_to_cap_with_half_jitter() {
        let second = Duration::from_secs(1);
        for _ in 0..100 {
            for (pause, whole) in seconds(Backoff::new(second, 5 * second), 5)
                .into_iter()
                .zip([1.0, 2.0, 4.0, 5.0, 5.0])
            {
                assert!((whole / 2.0..=whole).contains(&pause), "{pause} of {whole}");
            }
        }
        let at_once = seconds(Backoff::at_once(second, 5 * second), 2);
        assert!(at_once[0] == 0.0 && at_once[1] >= 0.5);
    }
}
