//! Running a test under seeded broker faults.

use std::{env, ops::Range, panic::AssertUnwindSafe};

use futures_util::FutureExt as _;

use crate::{
    error::{BoxError, chain, panic_text},
    transport::{FaultRates, MemoryBroker},
};

/// The environment variable that selects one seed.
const SEED_VARIABLE: &str = "ACEMQ_SEED";
const DEFAULT_PROBABILITY: f64 = 0.1;

/// Runs a test repeatedly on a [`MemoryBroker`] that injects the faults of at-least-once delivery.
///
/// Each run has a seed, which decides the faults that the first, second and later messages of each
/// queue meet, so keep queue names fixed. With tokio's clock paused, a seed repeats the same run.
/// With the real clock, timing can change the order in which messages reach a queue.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// use std::time::Duration;
/// use acemq::{Queue, testing::Faults};
///
/// Faults::none()
///     .duplicates(1.0)
///     .run(async |broker| {
///         let mq = acemq::connect(broker.url()).await?;
///         mq.declare_queue(&Queue::new("orders")).await?;
///         mq.send_to_queue("orders", "o-1").await?;
///         broker.wait_until_idle(Duration::from_secs(5)).await?;
///         assert_eq!(broker.messages::<String>("orders").await?.len(), 2);
///         Ok(mq.close().await?)
///     })
///     .await;
/// # }
/// ```
///
/// Probabilities are per message, from 0 to 1. Each fault strikes a message id at most once per
/// queue, so a flow ends even if they are all 1. acemq retries at once after an injected fault, without
/// the backoff that it would use in production.
#[derive(Clone, Debug)]
#[must_use = "faults are injected only by `run`"]
pub struct Faults {
    rates: FaultRates,
    seeds: Range<u64>,
}

impl Faults {
    /// Enables every fault of the broker with a probability of 0.1. Add [`reruns`](Self::reruns) for
    /// a flow with transactional handlers or durable sagas.
    pub fn all() -> Self {
        Self::none()
            .duplicates(DEFAULT_PROBABILITY)
            .reordering(DEFAULT_PROBABILITY)
            .lost_confirms(DEFAULT_PROBABILITY)
            .crashes(DEFAULT_PROBABILITY)
    }

    /// Enables no fault, so that you can select single ones.
    pub fn none() -> Self {
        Self { rates: FaultRates::default(), seeds: 0..20 }
    }

    /// Sets the probability that a queue receives a published message twice.
    pub fn duplicates(mut self, probability: f64) -> Self {
        self.rates.duplicate = probability;
        self
    }

    /// Sets the probability that a published message reaches a queue up to 20 ms late, so that
    /// later ones overtake it. Queues with a length limit are exempt. Set it to 0 for a flow that
    /// relies on a queue's order.
    pub fn reordering(mut self, probability: f64) -> Self {
        self.rates.reorder = probability;
        self
    }

    /// Sets the probability that a message is routed, but its publish fails with
    /// [`ErrorKind::Lost`](crate::ErrorKind::Lost). Relays publish such a message again. A direct
    /// `send` returns the error, also in the test itself.
    pub fn lost_confirms(mut self, probability: f64) -> Self {
        self.rates.lost_confirm = probability;
        self
    }

    /// Sets the probability of a crash just before an ack, and so after a handler's commit. The
    /// consumer loses its channel and resubscribes, and all of its unacknowledged messages are
    /// redelivered. A redelivered message causes no further crash. The service keeps its memory.
    pub fn crashes(mut self, probability: f64) -> Self {
        self.rates.crash = probability;
        self
    }

    /// Sets the probability that successful work runs a second time, which exposes effects outside
    /// a transaction and calls without an idempotency key. Default 0, also in [`all`](Self::all).
    ///
    /// - A transactional handler is rolled back before its commit, as after a deadlock.
    /// - A durable saga's step or compensation loses its outcome, as after a crash. The saga must
    ///   be [watched](MemoryBroker::watch_saga), or have a worker that is
    ///   [owned by](crate::saga::SagaWorkerBuilder::owned_by) a client of this broker.
    ///
    /// A rerun does not count against a retry policy or `max_crashes`.
    pub fn reruns(mut self, probability: f64) -> Self {
        self.rates.rerun = probability;
        self
    }

    /// Sets the probability that a subscription with
    /// [shared transactions](crate::Subscribe::in_shared_transaction) waits 20 ms for more messages
    /// and handles them all in one, as under a backlog. Default 0, also in [`all`](Self::all).
    ///
    /// This exposes handlers that depend on a transaction of their own. With
    /// [`reruns`](Self::reruns), such batches also fail, so that the earlier handlers run again.
    pub fn batches(mut self, probability: f64) -> Self {
        self.rates.batch = probability;
        self
    }

    /// Sets the seeds to run. Default `0..20`, so that CI does not fail at random.
    ///
    /// The environment variable `ACEMQ_SEED` replaces them with a single seed.
    pub fn seeds(mut self, seeds: Range<u64>) -> Self {
        self.seeds = seeds;
        self
    }

    /// Calls `test` once per seed, each time with a new broker. The test should create its own
    /// stores and close its clients.
    ///
    /// It also seeds this thread's `fastrand` generator, from which acemq takes its jitter.
    ///
    /// # Panics
    /// - When a run panics or returns an error. The message names the seed and the injected faults.
    /// - If a probability is not from 0 to 1, there are no seeds, or `ACEMQ_SEED` is not a number.
    #[expect(clippy::panic, reason = "it fails the caller's test")]
    pub async fn run(self, mut test: impl AsyncFnMut(MemoryBroker) -> Result<(), BoxError>) {
        let seeds =
            self.checked_seeds().unwrap_or_else(|why| panic!("cannot inject faults: {why}"));
        for seed in seeds {
            fastrand::seed(seed);
            let broker = MemoryBroker::with_faults(self.rates, seed);
            let run = AssertUnwindSafe(async { test(broker.clone()).await });
            let failure = match run.catch_unwind().await {
                Ok(Ok(())) => continue,
                Ok(Err(error)) => chain(&*error),
                Err(panic) => panic_text(&*panic).to_owned(),
            };
            let faults = broker.injected_faults();
            let faults = if faults.is_empty() { "none".to_owned() } else { faults.join("\n  ") };
            panic!(
                "the test failed with seed {seed}; replay it with {SEED_VARIABLE}={seed}\n\
                 {failure}\ninjected faults:\n  {faults}"
            );
        }
    }

    /// Validates the settings, and returns the seeds to run.
    fn checked_seeds(&self) -> Result<impl Iterator<Item = u64>, String> {
        let FaultRates { duplicate, reorder, lost_confirm, crash, rerun, batch } = self.rates;
        let rates = [duplicate, reorder, lost_confirm, crash, rerun, batch];
        if let Some(rate) = rates.iter().find(|rate| !(0.0..=1.0).contains(*rate)) {
            return Err(format!("a probability is {rate}; use a number from 0 to 1"));
        }
        if self.seeds.is_empty() {
            return Err(format!("the seeds {:?} are empty; give at least one", self.seeds));
        }
        let Some(text) = env::var_os(SEED_VARIABLE) else {
            return Ok(self.seeds.start..=self.seeds.end - 1);
        };
        let seed = text.to_str().and_then(|text| text.parse().ok());
        seed.map(|seed| seed..=seed)
            .ok_or_else(|| format!("{SEED_VARIABLE} is {text:?}; set it to a seed, or unset it"))
    }
}
