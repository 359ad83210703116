//! Poison message detection: finding the message that crashes the process.
//!
//! A crash redelivers every prefetched message, and so does a deploy. The broker's delivery count
//! therefore cannot tell which message was at fault, if any, and at its limit it would drop them all.
//!
//! A message that nears that limit is a suspected poison message, or *suspect*. It is replaced by a copy,
//! which starts a new delivery count and records the old one in a header. A client runs one suspect at a
//! time ([`super::guard`]). So if a suspect is redelivered, it was running when its process died, and
//! that crash counts against it alone.
//!
//! The broker carries a message's count from a delay queue into its work queue, so that count may come
//! from readers. It is never taken for crashes. Where it would make a suspect, a copy starts a new count.

use crate::{
    consume::run::{Settings, consumer_error},
    envelope::{CRASHES, Headers, deaths},
    error::{ErrorKind, Result},
    topology::{QueueFacts, names::delay_of},
    transport::{Delivery, QueueType},
};

/// By default, a suspect is dead-lettered after this many crashes.
const DEFAULT_LIMIT: u32 = 5;

/// Half of RabbitMQ's default delivery limit. By default, a message is a suspect from this count.
pub(super) const NEAR_DELIVERY_LIMIT: u32 = 10;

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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Screening {
    Clear,
    /// It runs like any other, but may have caused the last crash.
    Redelivered,
    /// Its count has risen, and has to be recorded by a copy.
    Record,
    /// It must run as the client's only suspect.
    Suspect,
    /// The process has crashed this often while it was in flight.
    DeadLetter(u32),
}

impl Screening {
    pub(super) fn is_clear(self) -> bool {
        matches!(self, Self::Clear | Self::Redelivered)
    }
}

/// The count from which a message is a suspect. `limit` is `None` unless the user has set it.
pub(super) fn suspect_from(limit: Option<u32>) -> u32 {
    if limit.is_some() { SUSPECT } else { NEAR_DELIVERY_LIMIT }
}

/// A message's delivery counts, and what tells its redeliveries from crashes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct History {
    /// The count that an earlier copy has recorded.
    pub(super) recorded: u32,
    returns: Returns,
    has_left_delay_queue: bool,
    /// After a crash, a message waits until its idempotency claim expires. It cannot have run meanwhile, so
    /// it is not to blame for another crash.
    pub(super) is_leased: bool,
    /// Whether its consumer has caused redeliveries itself, by a reconnect or pause. It then counts no
    /// crashes. After a real crash, the restarted process does.
    pub(super) may_be_own_requeue: bool,
}

/// What the broker tells about the returns of a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Returns {
    /// None that a crash could have caused.
    #[default]
    None,
    /// A classic queue only marks a redelivery.
    Marked,
    Counted(u32),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Judgement {
    pub(super) screening: Screening,
    /// The count for the message's header, if that has to be written.
    pub(super) count: Option<u32>,
}

impl History {
    /// What the delivery itself shows.
    pub(super) fn of(delivery: &Delivery) -> Self {
        let headers = &delivery.properties.headers;
        let count = |name| u32::try_from(headers.get(name)?.as_i64()?).ok();
        let returns = match count("x-delivery-count") {
            _ if !delivery.redelivered => Returns::None,
            Some(count) => Returns::Counted(count),
            // RabbitMQ 4.3 has only this count for a message that a nack or a cancel has returned.
            None if count("x-acquired-count").is_some() => Returns::None,
            None => Returns::Marked,
        };
        let has_left_delay_queue =
            returns != Returns::None && has_left_delay_queue(headers.others());
        let recorded = count(CRASHES).unwrap_or(0);
        Self { recorded, returns, has_left_delay_queue, ..Self::default() }
    }

    /// `limit` is `None` unless the user has set it.
    pub(super) fn judge(self, limit: Option<u32>) -> Judgement {
        let Self { recorded, is_leased, .. } = self;
        let unchanged = |screening| Judgement { screening, count: None };
        if limit == Some(u32::MAX) {
            return unchanged(Screening::Clear);
        }
        let suspect_from = suspect_from(limit);
        let is_counted = matches!(self.returns, Returns::Counted(_));
        let returns = match self.returns {
            Returns::Counted(count) => Some(count),
            // Counting these needs a copy of each message after every restart, so it takes an explicit limit.
            Returns::Marked => limit.map(|_| 1),
            Returns::None => None,
        };
        let is_crash = returns.is_some() && !is_leased && !self.may_be_own_requeue;
        let returns = returns.unwrap_or(0);
        // Near the delivery limit a message is copied whatever the cause, or the broker would drop it.
        if !is_crash && returns < NEAR_DELIVERY_LIMIT {
            let is_suspect = recorded >= suspect_from && !is_leased;
            return unchanged(if is_suspect { Screening::Suspect } else { Screening::Clear });
        }
        let screening = |count| match count < suspect_from && is_counted {
            true => Screening::Redelivered,
            false => Screening::Record,
        };
        if recorded == 0 && is_counted && self.has_left_delay_queue {
            return unchanged(screening(returns));
        }
        let crashes = match recorded < suspect_from {
            true => recorded.saturating_add(returns).min(suspect_from),
            false => recorded.saturating_add(is_crash.into()),
        };
        // By default, redeliveries from before it became a suspect are attributed to deploys.
        let blamed = crashes.saturating_sub(limit.map_or(suspect_from, |_| 0));
        if is_crash && blamed >= limit.unwrap_or(DEFAULT_LIMIT) {
            return unchanged(Screening::DeadLetter(blamed));
        }
        Judgement { screening: screening(crashes), count: Some(crashes) }
    }
}

fn has_left_delay_queue(headers: &Headers) -> bool {
    deaths(headers).next().and_then(|death| delay_of(death.get("queue")?.as_str()?)).is_some()
}

#[cfg(test)]
mod tests {
    use super::{Returns::*, Screening::*, *};

    #[test]
    fn deliveries_are_judged_by_their_history() {
        let (default, three) = (Option::None, Some(3));
        let of = |recorded, returns| History { recorded, returns, ..History::default() };
        let leased = |history| History { is_leased: true, ..history };
        let requeued = |history| History { may_be_own_requeue: true, ..history };
        let delayed = |history| History { has_left_delay_queue: true, ..history };
        let unwritten = Option::None;
        for (limit, history, screening, count) in [
            (default, of(0, None), Clear, unwritten),
            (default, of(0, Marked), Clear, unwritten),
            (default, of(0, Counted(9)), Redelivered, Some(9)),
            (default, of(0, Counted(19)), Record, Some(10)),
            (default, of(10, None), Suspect, unwritten),
            (default, of(13, Counted(1)), Record, Some(14)),
            (default, of(14, Counted(1)), DeadLetter(5), unwritten),
            (default, requeued(of(0, Counted(9))), Clear, unwritten),
            (default, requeued(of(14, Counted(1))), Suspect, unwritten),
            (default, requeued(of(14, Counted(10))), Record, Some(14)),
            (default, leased(of(14, Counted(1))), Clear, unwritten),
            (default, delayed(of(0, Counted(9))), Redelivered, unwritten),
            (default, delayed(of(0, Counted(10))), Record, unwritten),
            (three, of(0, Marked), Record, Some(1)),
            (three, of(0, Counted(1)), Redelivered, Some(1)),
            (three, of(0, Counted(7)), Record, Some(2)),
            (three, of(2, None), Suspect, unwritten),
            (three, of(2, Marked), DeadLetter(3), unwritten),
            (Some(u32::MAX), of(14, Counted(19)), Clear, unwritten),
        ] {
            assert_eq!(
                history.judge(limit),
                Judgement { screening, count },
                "{limit:?}: {history:?}"
            );
        }
    }
}
