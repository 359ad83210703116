//! A benchmark row.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow};
use futures_util::future::LocalBoxFuture;
use tokio::{runtime::Runtime, time::timeout};

use crate::{
    Options,
    bench::Bench,
    distance,
    finding::{Comparison, Finding, Measure},
    pairs::Pair,
};

/// The fewest rounds whose interval holds the median with 95 % confidence.
pub(crate) const FEW_ROUNDS: u16 = 6;
/// A row that takes longer than this per round is stuck.
const ROUND_TIMEOUT: Duration = Duration::from_secs(600);

type Method = dyn for<'a> Fn(&'a Bench) -> LocalBoxFuture<'a, Result<Vec<Finding>>> + Send + Sync;

/// The unit that `--only` selects.
pub(crate) struct Row {
    pub(crate) name: String,
    /// A description of the workload and its reference.
    pub(crate) about: String,
    /// The default number of measured rounds, and of messages per reading.
    pub(crate) rounds: u16,
    pub(crate) messages: usize,
    /// The delay of the proxies to the servers, if the row has them.
    round_trip: Option<Duration>,
    method: Box<Method>,
}

impl Row {
    pub(crate) fn new(
        name: impl Into<String>,
        about: impl Into<String>,
        method: impl AsyncFn(&Bench) -> Result<Vec<Finding>> + Send + Sync + 'static,
    ) -> Self {
        let method = Arc::new(method);
        Self {
            name: name.into(),
            about: about.into(),
            rounds: FEW_ROUNDS,
            messages: 0,
            round_trip: None,
            method: Box::new(move |bench| {
                let method = Arc::clone(&method);
                Box::pin(async move { method(bench).await })
            }),
        }
    }

    /// Creates a row that compares acemq with one reference.
    pub(crate) fn compare(
        name: impl Into<String>,
        about: &str,
        measure: Measure,
        pairs: impl AsyncFn(&Bench) -> Result<Vec<Pair>> + Send + Sync + 'static,
    ) -> Self {
        Self::new(name, about, async move |bench| {
            let comparison = Comparison::of(measure, bench.messages, pairs(bench).await?)?;
            Ok(vec![Finding::Comparison(comparison)])
        })
    }

    pub(crate) fn rounds(self, rounds: u16) -> Self {
        Self { rounds, ..self }
    }

    pub(crate) fn messages(self, messages: usize) -> Self {
        Self { messages, ..self }
    }

    /// Reaches RabbitMQ and PostgreSQL through [proxies](distance).
    pub(crate) fn at_distance(self) -> Self {
        self.at_round_trip(distance::ROUND_TRIP)
    }

    /// Like [`at_distance`](Self::at_distance), with another delay.
    pub(crate) fn at_round_trip(self, round_trip: Duration) -> Self {
        let about = format!("at {} {}{}", round_trip.as_millis(), distance::ABOUT, self.about);
        Self { about, round_trip: Some(round_trip), ..self }
    }

    /// Measures on a new runtime, so that a failed row's tasks cannot disturb the next.
    pub(crate) fn run(&self, options: &Options) -> Result<Vec<Finding>> {
        let (rounds, messages) = options.size_of(self);
        let limit = ROUND_TIMEOUT * u32::from(rounds);
        let measure = async {
            let mut options = options.clone();
            if let Some(round_trip) = self.round_trip {
                options.broker = distance::proxy(&options.broker, round_trip).await?;
                options.postgres = distance::proxy(&options.postgres, round_trip).await?;
            }
            let bench = Bench::prepare(&options, rounds, messages).await?;
            let findings = timeout(limit, (self.method)(&bench)).await;
            let closed = bench.close().await;
            let findings = findings.with_context(|| format!("not done within {limit:?}"))??;
            closed.map(|()| findings)
        };
        let runtime = Runtime::new()?;
        // The other rows still run.
        catch_unwind(AssertUnwindSafe(|| runtime.block_on(measure)))
            .map_err(|_| anyhow!("the row panicked"))?
    }
}
