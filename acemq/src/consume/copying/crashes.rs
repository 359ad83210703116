//! Poison message detection: finding the message that crashes the process.
//!
//! A crash redelivers every prefetched message, and so does a deploy. The broker's delivery count
//! therefore cannot tell which message was at fault, if any, and at its limit it would drop them all.
//!
//! A message that nears that limit is a suspected poison message, or *suspect*. It is replaced by a copy,
//! which starts a new delivery count and records the old one in a header. A client runs one suspect at a
//! time ([`super::isolation`]). So if a suspect is redelivered, it was running when its process died, and
//! that crash counts against it alone.
//!
//! The broker carries a message's count from a delay queue into its work queue, so that count may come
//! from readers. It is never taken for crashes. Where it would make a suspect, a copy starts a new count.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use crate::{
    consume::run::{Settings, consumer_error},
    envelope::{CRASHES, DEFERRED_AT, HeaderValue, Headers, deaths},
    error::{ErrorKind, Result},
    handler::Received,
    topology::QueueFacts,
    topology::names::delay_of,
    transport::{Delivery, QueueType},
    util::clock::{Clock, from_epoch_millis},
};

/// By default, a suspect is dead-lettered after this many crashes.
const DEFAULT_LIMIT: u32 = 5;

/// Half of RabbitMQ's default delivery limit. By default, a message is a suspect from this count.
const NEAR_DELIVERY_LIMIT: u32 = 10;

/// The count from which a message is a suspect if the user has set a limit.
const SUSPECT: u32 = 2;

/// A message has to crash the process at least once as a suspect.
pub(crate) const MIN_CRASH_LIMIT: u32 = SUSPECT + 1;

/// Refuses a `limit` that healthy messages could reach on this broker.
///
/// Before RabbitMQ 4.3, a quorum queue counts a delivery that was in transit when its consumer cancelled.
/// A consumer cancels to isolate a suspect, and no replica can tell that count from a crash. The limit
/// has to leave room for it.
pub(crate) async fn check_crash_limit(settings: &Settings, limit: Option<u32>) -> Result<()> {
    if limit.is_none_or(|limit| limit >= DEFAULT_LIMIT) {
        return Ok(());
    }
    let link = settings.client.consuming_link().await?;
    if !link.counts_cancelled_deliveries()
        || QueueFacts::ask_kind(&*link, &settings.queue).await? == Some(QueueType::Classic)
    {
        return Ok(());
    }
    let why = "before RabbitMQ 4.3, a quorum queue counts some returns of healthy messages like \
               crashes, so this `crash_limit` could dead-letter them; raise it to 5";
    Err(consumer_error(&settings.queue, ErrorKind::Config, "start", why))
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Screening {
    Clear,
    /// It runs like any other, but may have caused the last crash.
    Redelivered,
    /// Its count has risen, and has to be recorded by a copy.
    Record,
    /// It must run as the client's only suspect.
    Suspect,
    DeadLetter(String),
}

impl Screening {
    pub(super) fn is_clear(&self) -> bool {
        matches!(self, Self::Clear | Self::Redelivered)
    }
}

pub(super) struct Crashes {
    /// `None` unless the user has set it.
    limit: Option<u32>,
    /// The lease of the idempotency store.
    lease: Option<Duration>,
    /// Whether this consumer has caused redeliveries itself, by a reconnect or pause. It then
    /// counts no crashes. After a real crash, the restarted process does.
    has_requeued: AtomicBool,
}

impl Crashes {
    pub(super) fn new(limit: Option<u32>, lease: Option<Duration>) -> Self {
        Self { limit, lease, has_requeued: AtomicBool::new(false) }
    }

    pub(super) fn record_requeue(&self) {
        self.has_requeued.store(true, Ordering::Relaxed);
    }

    fn suspect_from(&self) -> u32 {
        if self.limit.is_some() { SUSPECT } else { NEAR_DELIVERY_LIMIT }
    }

    pub(super) fn is_suspect(&self, delivery: &Delivery) -> bool {
        let crashes = delivery.properties.headers.get(CRASHES).and_then(HeaderValue::as_i64);
        crashes.is_some_and(|crashes| crashes >= self.suspect_from().into())
    }

    /// The count for a message's copy in `{queue}.failures`, if the message was in flight at a crash.
    ///
    /// The handler of such copies may be what crashes the process. If this copy started at zero, it would keep
    /// doing so while the other messages of that crash run as suspects, and they would be blamed.
    pub(super) fn count_of_report(&self, received: &Received) -> Option<u32> {
        let crashes = u32::try_from(received.properties.headers.get(CRASHES)?.as_i64()?).ok()?;
        Some(crashes.saturating_add(1).min(self.suspect_from()))
    }

    /// Makes a suspect of a redelivered message, and returns whether it did. With an explicit limit
    /// it becomes one by its next redelivery anyway.
    pub(super) fn promote(&self, delivery: &mut Delivery) -> bool {
        if self.limit.is_none() {
            let count = HeaderValue::from(i64::from(NEAR_DELIVERY_LIMIT));
            delivery.properties.headers.insert(CRASHES.to_owned(), count);
        }
        self.limit.is_none()
    }

    /// Classifies a delivery, and updates the count in its headers.
    pub(super) fn screen(&self, delivery: &mut Delivery, clock: Clock) -> Screening {
        let headers = &mut delivery.properties.headers;
        if !delivery.redelivered && headers.others().is_empty() {
            return Screening::Clear;
        }
        let integer = |name| headers.get(name).and_then(HeaderValue::as_i64);
        let count = |name| integer(name).and_then(|count| u32::try_from(count).ok());
        let recorded = count(CRASHES).unwrap_or(0);
        let deliveries = count("x-delivery-count");
        // After a crash, a message waits until its idempotency claim expires. It cannot have run meanwhile,
        // so it is not to blame for another crash.
        let deferred_at = integer(DEFERRED_AT).and_then(from_epoch_millis);
        let is_leased = self.lease.zip(deferred_at).is_some_and(|(lease, deferred_at)| {
            clock.now().duration_since(deferred_at).is_ok_and(|since| since < lease / 2)
        });
        // RabbitMQ 4.3 has only this count for a message that a nack or a cancel has returned.
        let is_classic = deliveries.is_none() && count("x-acquired-count").is_none();
        // A classic queue only marks a redelivery. Counting those needs a copy of each message after every
        // restart, so it takes an explicit limit.
        let is_counted =
            delivery.redelivered && (deliveries.is_some() || is_classic && self.limit.is_some());
        let returns = if is_counted { deliveries.unwrap_or(1) } else { 0 };
        let is_crash = is_counted && !is_leased && !self.has_requeued.load(Ordering::Relaxed);
        delivery.redelivered |= recorded > 0;
        if self.limit == Some(u32::MAX) {
            return Screening::Clear;
        }
        let suspect_from = self.suspect_from();
        // Near the delivery limit a message is copied whatever the cause, or the broker would drop it.
        if !is_crash && returns < NEAR_DELIVERY_LIMIT {
            let is_suspect = recorded >= suspect_from && !is_leased;
            return if is_suspect { Screening::Suspect } else { Screening::Clear };
        }
        if recorded == 0 && deliveries.is_some() && has_left_delay_queue(headers.others()) {
            return if returns < suspect_from { Screening::Redelivered } else { Screening::Record };
        }
        let crashes = match recorded < suspect_from {
            true => recorded.saturating_add(returns).min(suspect_from),
            false => recorded.saturating_add(is_crash.into()),
        };
        // By default, redeliveries from before it became a suspect are attributed to deploys.
        let blamed = crashes.saturating_sub(self.limit.map_or(suspect_from, |_| 0));
        if is_crash && blamed >= self.limit.unwrap_or(DEFAULT_LIMIT) {
            return Screening::DeadLetter(format!(
                "the process crashed {blamed} times while this message was in flight"
            ));
        }
        headers.insert(CRASHES.to_owned(), HeaderValue::from(i64::from(crashes)));
        headers.remove(DEFERRED_AT);
        if crashes < suspect_from && deliveries.is_some() {
            Screening::Redelivered
        } else {
            Screening::Record
        }
    }
}

fn has_left_delay_queue(headers: &Headers) -> bool {
    deaths(headers).next().and_then(|death| delay_of(death.get("queue")?.as_str()?)).is_some()
}
