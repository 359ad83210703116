//! The rate limit, within one process or shared through a store.

mod pacer;
mod schedule;
mod waiters;

use std::{fmt, sync::Arc, time::Duration};

pub(crate) use self::pacer::WaitOutcome;
use self::{pacer::Pacer, schedule::Schedule};
use crate::{
    error::{Error, ErrorKind, Result, chain, snooze},
    idempotency::RateLimitStore,
    runtime::store_call::bounded_by,
    util::{clock::CENTURY, sync::Mutex},
};

/// The prefetch covers at most this much work, far below the broker's consumer timeout.
const PREFETCH_SPAN: Duration = Duration::from_secs(60);

/// How long a handler snoozes after the limit's store has failed.
const OUTAGE_SNOOZE: Duration = Duration::from_secs(5);

/// How long the store may take beyond a caller's own wait. A pool waits 30 seconds for a database that is
/// down, so the handler would time out instead of snoozing.
const STORE_ALLOWANCE: Duration = Duration::from_secs(2);

/// Limits how often handlers or calls start. Pass it to
/// [`ConsumerBuilder::rate_limit`](crate::ConsumerBuilder::rate_limit), or call
/// [`acquire_within`](Self::acquire_within) in a handler or saga step.
///
/// Starts are evenly spaced, so idle time earns no burst. Clones share the limit within one process,
/// and [`shared`](Self::shared) extends it to all replicas.
///
/// ```
/// let bank_api = acemq::consume::RateLimit::per_second(50);
/// let for_charges = bank_api.clone();
/// let for_refunds = bank_api; // 50 a second together
/// # let _ = (for_charges, for_refunds);
/// ```
///
/// # In a handler or saga step
///
/// If the wait is too long or the store fails, the methods return an error that is also a
/// [`snooze`]. After `?`, the message or step therefore runs again later, without using an attempt.
/// Only an [`ErrorKind::Config`] error counts as a failure.
///
/// A handler that has a transaction keeps it open while it waits, and a shared limit needs a second
/// connection from the pool. SQLite has only one writer, so there `acquire_within` and `pause` fail with
/// `Config` in such a handler. If its transaction is on another database, wrap them in
/// [`outside_transaction`](crate::outside_transaction).
#[derive(Clone)]
#[must_use = "pass this to a consumer's `rate_limit`, or call `acquire_within`"]
pub struct RateLimit {
    /// `None` if the count or period is zero.
    interval: Option<Duration>,
    pacer: Arc<Pacer>,
}

impl RateLimit {
    /// Allows `count` starts per `period`. If either is zero, a consumer fails to start, and
    /// [`acquire_within`](Self::acquire_within) fails.
    pub fn new(count: u32, period: Duration) -> Self {
        let interval = period.min(CENTURY).checked_div(count).filter(|_| !period.is_zero());
        Self { interval, pacer: Arc::new(Pacer::new(Schedule::Local(Mutex::default()))) }
    }

    /// Allows `count` starts per second.
    pub fn per_second(count: u32) -> Self {
        Self::new(count, Duration::from_secs(1))
    }

    /// Shares the limit with every replica that uses this `name` in the same store, which is usually
    /// the inbox. It does not connect, so it is cheap enough to call for each message.
    ///
    /// ```
    /// use acemq::{consume::RateLimit, idempotency::MemoryIdempotencyStore};
    ///
    /// let inbox = MemoryIdempotencyStore::new(); // or `PostgresIdempotency`, from `acemq-sql`
    /// let bank_api = RateLimit::per_second(50).shared(inbox.clone(), "bank");
    /// let of_tenant = |id: &str| RateLimit::per_second(5).shared(inbox.clone(), format!("tenant/{id}"));
    /// # let _ = (bank_api, of_tenant("acme"));
    /// ```
    ///
    /// The limit is one row, which holds the time of the next start by the database's clock. The inbox's
    /// purge deletes the rows that are not in use. The metric `acemq.rate.limit.wait` is labelled with the
    /// name up to its first `/`.
    ///
    /// - **Each reservation is one commit** on that row. The callers that wait for one limit and its clones
    ///   share a reservation. A lone caller, or one with a new limit for each message, needs its own for
    ///   each start. SQLite rounds a reservation up to a whole millisecond.
    /// - **The reserved times are exact**, but a busy host or network can delay one call towards the next.
    ///   Choose a rate a little below the other side's limit.
    /// - **Replicas may disagree** on the rate, as during a deploy. Together they stay below the higher one.
    /// - **While the store fails, nothing starts.**
    pub fn shared(self, store: impl RateLimitStore, name: impl Into<String>) -> Self {
        Self { pacer: Arc::new(Pacer::new(Schedule::shared(store, name.into()))), ..self }
    }

    /// Waits for the next start, and uses it. Call it just before the limited call, so that a duplicate or
    /// a message that the handler drops uses none of the rate. The callers of one limit and its clones
    /// are served in order.
    ///
    /// It fails as soon as the start is known to be more than `max_wait` away. The wait counts towards the
    /// handler timeout and a shutdown's drain timeout, so allow a few seconds. For a tenant's limit, pass
    /// [`Duration::ZERO`], so that a throttled tenant occupies no handler.
    ///
    /// ```
    /// use std::time::Duration;
    /// use acemq::{Message, consume::RateLimit};
    ///
    /// async fn charge(bank_api: RateLimit, order: Message<String>) -> anyhow::Result<()> {
    ///     bank_api.acquire_within(Duration::from_secs(5)).await?; // or snooze
    ///     println!("charging {}", order.payload());
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    /// * [`ErrorKind::Timeout`] if the wait is too long. It snoozes until the next start.
    /// * The store's error, which snoozes for 5 seconds. A store that does not answer fails the call 2 seconds
    ///   after `max_wait`.
    /// * [`ErrorKind::Config`] if the count or period is zero.
    ///
    /// # Cancellation
    /// Dropping the future uses no start, unless one was due within 100 ms.
    pub async fn acquire_within(&self, max_wait: Duration) -> Result<()> {
        let bound = max_wait.min(CENTURY) + STORE_ALLOWANCE;
        let admit = || self.admit(1, max_wait, || true);
        let outcome = bounded_by(bound, "acquire a rate limit", admit).await;
        let WaitOutcome::Late(wait) = outcome.map_err(snooze_for_outage)? else { return Ok(()) };
        let limit = match self.pacer.schedule.name() {
            Some(name) => format!("rate limit {name:?}"),
            None => "the rate limit".to_owned(),
        };
        let text =
            format!("cannot acquire {limit} within {max_wait:?}: its next start is in {wait:?}");
        Err(Error::new(ErrorKind::Timeout, text).with_hint(snooze(wait)))
    }

    /// Returns the time until the next start, including any pause, without using it. Zero means now.
    /// Callers that are waiting already may take that start first.
    ///
    /// # Errors
    /// The store's error, which snoozes for 5 seconds. A store that does not answer fails after 2 seconds.
    pub async fn wait_time(&self) -> Result<Duration> {
        let read = || self.pacer.schedule.next_start_in();
        bounded_by(STORE_ALLOWANCE, "read a rate limit", read).await.map_err(snooze_for_outage)
    }

    /// Allows no start for `duration`, in any replica, as after an HTTP 429. It also holds for callers that
    /// are waiting already, and never shortens another pause. Afterwards, starts resume at the usual rate.
    ///
    /// Starts are reserved up to 100 ms ahead, so it takes that long to return. A pause has no maximum, so
    /// limit one that another system has chosen. A consumer with this limit holds its prefetched messages
    /// meanwhile, so there keep it below the broker's consumer timeout.
    ///
    /// A pause is logged at `info`. `acemq idempotency limits` lists those of shared limits, and
    /// `acemq idempotency resume` ends one.
    ///
    /// # Errors
    /// The store's error, which snoozes for 5 seconds.
    ///
    /// # Cancellation
    /// If the future is dropped, the limit may or may not be paused.
    pub async fn pause(&self, duration: Duration) -> Result<()> {
        self.pacer.pause(duration).await.map_err(snooze_for_outage)?;
        tracing::info!(limit = self.pacer.schedule.name(), ?duration, "a rate limit is paused");
        Ok(())
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.interval.is_some()
    }

    pub(crate) fn max_prefetch(&self) -> u16 {
        let interval = self.interval.unwrap_or_default().as_nanos().max(1);
        u16::try_from(PREFETCH_SPAN.as_nanos() / interval).unwrap_or(u16::MAX).max(1)
    }

    /// Waits up to `max_wait` for one start of this many `messages`, for as long as it `is_wanted`.
    pub(crate) async fn admit(
        &self,
        messages: u32,
        max_wait: Duration,
        is_wanted: impl Fn() -> bool,
    ) -> Result<WaitOutcome> {
        let Some(interval) = self.interval else {
            let text =
                "cannot acquire a rate limit: its count and period must be greater than zero";
            return Err(Error::new(ErrorKind::Config, text));
        };
        let interval = interval.saturating_mul(messages).min(CENTURY);
        self.pacer.admit(interval, max_wait, is_wanted).await
    }
}

impl fmt::Debug for RateLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RateLimit")
            .field("interval", &self.interval)
            .field("name", &self.pacer.schedule.name())
            .finish()
    }
}

/// Keeps a store's failure from using a handler's attempt. A snooze is no failure for logs or health, so
/// this is the only report of it.
fn snooze_for_outage(error: Error) -> Error {
    if error.kind() == ErrorKind::Config {
        return error;
    }
    tracing::warn!(error = chain(&error), "the store of a rate limit is failing");
    error.with_hint(snooze(OUTAGE_SNOOZE))
}
