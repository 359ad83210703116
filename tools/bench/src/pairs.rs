//! Paired measurements.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use serde::Serialize;
use tokio::time::timeout;

use crate::usage::cpu_seconds;

/// A reading that takes longer is stuck.
const READING_TIMEOUT: Duration = Duration::from_secs(120);

/// One side of a pair.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Side {
    Reference,
    Acemq,
}

/// The two readings of one round.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Pair {
    pub(crate) reference: Reading,
    pub(crate) acemq: Reading,
}

/// One side's measurement in one round.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Reading {
    pub(crate) seconds: f64,
    /// The client's CPU time.
    pub(crate) cpu_seconds: f64,
}

/// Measures both sides alternately, so that background load affects them equally. The order changes
/// every round, and the first round is a warm-up.
pub(crate) async fn alternate(
    rounds: usize,
    reference: impl AsyncFn() -> Result<Reading>,
    acemq: impl AsyncFn() -> Result<Reading>,
) -> Result<Vec<Pair>> {
    let mut pairs = Vec::with_capacity(rounds);
    for round in 0..=rounds {
        let (theirs, ours);
        if round % 2 == 0 {
            theirs = reference().await?;
            ours = acemq().await?;
        } else {
            ours = acemq().await?;
            theirs = reference().await?;
        }
        if round > 0 {
            pairs.push(Pair { reference: theirs, acemq: ours });
        }
    }
    Ok(pairs)
}

/// Like [`alternate`], for sides that share their setup and checks.
pub(crate) async fn alternate_sides(
    rounds: usize,
    reading: impl AsyncFn(Side) -> Result<Reading>,
) -> Result<Vec<Pair>> {
    alternate(rounds, async || reading(Side::Reference).await, async || reading(Side::Acemq).await)
        .await
}

/// Times `work` in a task, as an application would run it.
pub(crate) async fn timed(
    work: impl Future<Output = Result<()>> + Send + 'static,
) -> Result<Reading> {
    Ok(timed_with_output(work).await?.0)
}

/// Like [`timed`], and also returns the output.
pub(crate) async fn timed_with_output<T: Send + 'static>(
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<(Reading, T)> {
    let reading = tokio::spawn(async move {
        let (cpu, started) = (cpu_seconds(), Instant::now());
        let output = work.await?;
        let reading =
            Reading { seconds: started.elapsed().as_secs_f64(), cpu_seconds: cpu_seconds() - cpu };
        Ok((reading, output))
    });
    let stuck = || format!("a reading was not done within {READING_TIMEOUT:?}");
    timeout(READING_TIMEOUT, reading).await.with_context(stuck)??
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[tokio::test]
    async fn pairs_alternate_order_and_skip_warm_up() {
        let order = RefCell::new(String::new());
        let side = async |name: char, seconds| {
            order.borrow_mut().push(name);
            Ok(Reading { seconds, cpu_seconds: 0.0 })
        };
        let pairs = alternate(2, async || side('r', 0.5).await, async || side('a', 0.25).await)
            .await
            .unwrap();
        assert_eq!(order.into_inner(), "raarra");
        for pair in &pairs {
            assert_eq!((pair.reference.seconds, pair.acemq.seconds), (0.5, 0.25));
        }
        assert_eq!(pairs.len(), 2);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn cpu_time_includes_all_threads() {
        let work = async {
            tokio::task::spawn_blocking(|| {
                let started = Instant::now();
                while started.elapsed() < Duration::from_millis(50) {
                    std::hint::spin_loop();
                }
            })
            .await?;
            Ok(())
        };
        let reading = timed(work).await.unwrap();
        assert!(reading.cpu_seconds > 0.001, "{reading:?}");
    }
}
