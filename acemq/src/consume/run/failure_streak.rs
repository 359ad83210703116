//! Detects a handler that only fails.
//!
//! After a bad deploy every message is retried, and for minutes nothing is dead-lettered, so the consumer
//! would look healthy. A streak of failures without a success degrades it instead.

use std::{
    collections::{BTreeMap, HashSet},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use tokio::time::Instant;

use crate::{envelope::Envelope, handler::HandlerContext, runtime::Condition, util::sync::Mutex};

/// Fewer different messages may be at fault themselves. More would take too long if each one hangs.
const MIN_MESSAGES: usize = 3;
/// On a busy queue, a few failures in a row are normal.
const MIN_DURATION: Duration = Duration::from_secs(5);
/// A streak ends this long after its last failure, because other replicas may get all the retries.
/// It spans a subscription's longest retry delay plus its handler timeout. Any longer, and an outage
/// of 30 seconds could fire `AcemqComponentDegraded`.
const EXPIRY: Duration = Duration::from_secs(185);

/// The transient failures since the last success. Shared by the members of a group.
#[derive(Default)]
pub(crate) struct FailureStreak {
    current: Mutex<Streaks>,
    /// Whether `current` has a streak. Lets the fast path skip the lock.
    is_tracking: AtomicBool,
}

#[derive(Default)]
struct Streaks {
    of_consumer: Option<Streak>,
    /// By the types of the consumer's router, so that publishers cannot add entries.
    of_handlers: BTreeMap<String, Streak>,
}

struct Streak {
    first: Instant,
    last: Instant,
    /// At most [`MIN_MESSAGES`].
    message_ids: HashSet<String>,
    last_reason: String,
    /// Whether the last failure was a `retry_after`.
    asked_to_wait: bool,
}

struct Finding {
    summary: String,
    reason: String,
    advice: &'static str,
}

impl Streak {
    fn new() -> Self {
        let now = Instant::now();
        Self {
            first: now,
            last: now,
            message_ids: HashSet::new(),
            last_reason: String::new(),
            asked_to_wait: false,
        }
    }

    fn extend(&mut self, message_id: &str, reason: &str, delay: Option<Duration>) {
        self.last = Instant::now();
        reason.clone_into(&mut self.last_reason);
        self.asked_to_wait = delay.is_some();
        if self.message_ids.len() < MIN_MESSAGES {
            self.message_ids.insert(message_id.to_owned());
        }
    }

    fn finding(&self, messages: &str) -> Finding {
        let (state, advice) = match self.asked_to_wait {
            true => ("delayed, because the handler asked to wait", "each wait uses an attempt"),
            false => ("failing", "check the latest deploy and what the handler calls"),
        };
        Finding {
            summary: format!("{messages} is {state}"),
            reason: self.last_reason.clone(),
            advice,
        }
    }

    fn is_expired(&self) -> bool {
        self.last.elapsed() >= EXPIRY
    }

    fn is_reported(&self) -> bool {
        self.message_ids.len() == MIN_MESSAGES
            && self.last - self.first >= MIN_DURATION
            && !self.is_expired()
    }
}

impl Streaks {
    fn remove_expired(&mut self) {
        self.of_consumer.take_if(|streak| streak.is_expired());
        self.of_handlers.retain(|_, streak| !streak.is_expired());
    }

    fn is_reported(&self) -> bool {
        self.of_consumer.iter().chain(self.of_handlers.values()).any(Streak::is_reported)
    }

    /// One for each handler that only fails, or else one for the consumer as a whole.
    fn findings(&self) -> Vec<Finding> {
        let broken = self.of_handlers.iter().filter(|(_, streak)| streak.is_reported());
        let mut findings: Vec<_> = broken
            .map(|(name, streak)| streak.finding(&format!("every message of type {name}")))
            .collect();
        if findings.is_empty() {
            let whole = self.of_consumer.as_ref().filter(|streak| streak.is_reported());
            findings.extend(whole.map(|streak| streak.finding("every message")));
        }
        findings
    }
}

impl FailureStreak {
    /// `delay` is the handler's `retry_after`.
    pub(super) fn record_failure(
        &self,
        cx: &HandlerContext,
        envelope: &Envelope,
        reason: &str,
        delay: Option<Duration>,
    ) {
        let mut current = self.current.lock();
        self.is_tracking.store(true, Ordering::Relaxed);
        current.remove_expired();
        let was_reported = current.is_reported();
        current.of_consumer.get_or_insert_with(Streak::new).extend(envelope.id(), reason, delay);
        if let Some(name) = handler_type(cx, envelope) {
            let streak = current.of_handlers.entry(name.to_owned()).or_insert_with(Streak::new);
            streak.extend(envelope.id(), reason, delay);
        }
        if was_reported {
            return;
        }
        let findings = current.findings();
        drop(current);
        for Finding { summary, reason, advice } in findings {
            tracing::warn!(queue = %cx.queue, reason, "{summary}; {advice}");
        }
    }

    pub(super) fn record_success(&self, cx: &HandlerContext, envelope: &Envelope) {
        if !self.is_tracking.load(Ordering::Relaxed) {
            return;
        }
        let mut current = self.current.lock();
        current.remove_expired();
        let was_reported = current.is_reported();
        current.of_consumer = None;
        if let Some(name) = handler_type(cx, envelope) {
            current.of_handlers.remove(name);
        }
        self.is_tracking.store(!current.of_handlers.is_empty(), Ordering::Relaxed);
        let has_recovered = was_reported && !current.is_reported();
        drop(current);
        if has_recovered {
            tracing::info!(queue = %cx.queue, "messages are succeeding again");
        }
    }

    pub(super) fn condition(&self) -> Option<Condition> {
        let findings = self.current.lock().findings();
        let describe = |Finding { summary, reason, .. }| format!("{summary}: {reason}");
        let details: Vec<_> = findings.into_iter().map(describe).collect();
        (!details.is_empty()).then(|| Condition::Degraded(details.join("; ")))
    }
}

/// The type by which the router has chosen the message's handler, if it has several.
fn handler_type<'e>(cx: &HandlerContext, envelope: &'e Envelope) -> Option<&'e str> {
    let types = &cx.handling.identity.events;
    let is_routed = |candidate: &&str| types.iter().any(|name| name == candidate);
    envelope.type_candidates().into_iter().find(is_routed).filter(|_| types.len() > 1)
}
