//! Decides the state of a message in one queue, from evidence only.
//!
//! A work queue is never read, so its counts stand in for it. They lag by a few seconds, so for its
//! first 15 seconds a message is "not handled yet" even if they are zero. Queues are taken as they
//! are bound now.
//!
//! A replica may lack the latest keys. A PostgreSQL standby is trusted if it has replayed a change
//! of the last second, and a read-only MySQL never is.

use std::time::Duration;

use acemq::{idempotency::TypedKey, partition::partition_of};
use acemq_sql::search::Key;

use super::{
    broker::Depth,
    state::State,
    story::{Place, Step, Tone},
};
use crate::output::elapsed;

/// The management API's counts may not include a message that is younger than this.
const STATISTICS_LAG: Duration = Duration::from_secs(15);

/// How a queue's consumer records what it has handled.
#[derive(Clone, Copy)]
pub(super) enum Inbox {
    /// By message id, for this long.
    ById(Duration),
    /// By keys that are not known to be message ids.
    Custom,
    /// No given table has a key of the queue.
    Unseen,
    /// A table that may have its keys has failed, or lags.
    Unreliable,
    /// The queue is a later step of a pipeline, which the run need not reach.
    Ahead,
}

/// What is known about a queue.
#[derive(Clone)]
pub(super) struct Evidence {
    pub(super) inbox: Inbox,
    pub(super) queue: Depth,
    pub(super) partitions: Vec<Depth>,
    /// Their dead-letter and parking queues that may hold the message.
    pub(super) unread: Vec<String>,
}

impl Evidence {
    fn depths(&self) -> impl Iterator<Item = &Depth> {
        [&self.queue].into_iter().chain(&self.partitions)
    }

    /// The queues with messages, among which one with this ordering key would be.
    pub(super) fn busy(&self, ordering_key: Option<&str>) -> Vec<&Depth> {
        let partition =
            partition_of(ordering_key.unwrap_or_default(), self.partitions.len() as u32);
        // A subscription can order by another key, so the other partitions are not ruled out.
        let own = self.partitions.get(partition as usize).filter(|own| own.has_messages());
        let depths = [&self.queue].into_iter().chain(own);
        let others = self.partitions.iter().filter(|_| own.is_none());
        depths.chain(others).filter(|depth| depth.has_messages()).collect()
    }
}

/// The state that a key proves. An expired claim proves none. `names` are the message's type and
/// routing key.
pub(super) fn with_key(queue: &str, key: &Key, names: Option<(&str, &str)>) -> Option<Step> {
    let place = Place::queue(queue);
    let step = match key.tag.as_deref().zip(names) {
        Some((tag, (message_type, routing_key)))
            if !TypedKey::is_tag_of(tag, message_type, routing_key) =>
        {
            Step::new(State::Unknown, Tone::Unknown, place)
                .detail(format!("another message was handled under the same id ({tag})"))
        }
        _ if key.is_confirmed => Step::new(State::Handled, Tone::Good, place),
        _ if key.is_expired => return None,
        _ => Step::new(State::Claimed, Tone::Pending, place).detail("a handler holds its lease"),
    };
    Some(step.at(key.recorded_at))
}

/// The state of a message that was published `age` ago, and has neither a key nor a dead letter.
pub(super) fn without_key(age: Duration, ordering_key: Option<&str>, evidence: &Evidence) -> Step {
    let Evidence { queue, unread, .. } = evidence;
    let place = Place::queue(&queue.queue);
    let unknown = Step::new(State::Unknown, Tone::Unknown, place.clone());
    if queue.is_missing {
        return unknown.detail("this virtual host has no such queue");
    }
    if queue.is_stream {
        return unknown.detail("it is a stream, whose readers keep offsets and no keys");
    }
    if queue.is_exclusive {
        return unknown.detail("it is exclusive, so only its own connection can inspect it");
    }
    let busy = evidence.busy(ordering_key);
    let is_counted = age > STATISTICS_LAG;
    let is_empty = is_counted && evidence.depths().all(Depth::is_empty);
    let step = match doubt(evidence.inbox, age) {
        doubt if !unread.is_empty() => {
            let empty = is_empty.then(|| "the queue appears empty".to_owned());
            let unread = format!("it may be in {}, which was not read", unread.join(" or "));
            unknown.detail(unread).details(empty).details(doubt)
        }
        Some(doubt) if is_empty => Step::new(State::Unknown, Tone::Gone, place)
            .detail("the queue appears empty")
            .detail(doubt),
        Some(doubt) => unknown.detail(doubt),
        None if is_empty => unknown
            .detail("it has no idempotency key, and the queue appears empty")
            .detail("it has expired, was discarded or moved, or predates the binding"),
        None if is_counted && busy.is_empty() => unknown
            .detail("it has no idempotency key, and the queue may or may not hold it")
            .detail("only the management API counts unacknowledged messages and retries"),
        None => Step::new(State::NotHandledYet, Tone::Pending, place),
    };
    step.details(busy.into_iter().map(Depth::describe))
}

/// Why a missing key proves nothing.
fn doubt(inbox: Inbox, age: Duration) -> Option<String> {
    let doubt = match inbox {
        Inbox::ById(retention) if age < retention => return None,
        Inbox::ById(retention) => {
            &format!("its idempotency key would have expired after {}", elapsed(retention))
        }
        Inbox::Custom => "its consumer appears to use a custom idempotency key",
        Inbox::Unseen => "no given inbox has keys of this queue",
        Inbox::Unreliable => "an inbox could not be read, or is on a replica",
        Inbox::Ahead => "the run may not have reached this step",
    };
    Some(doubt.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn missing_key_proves_something_only_if_the_alternatives_are_ruled_out() {
        let busy = Depth { ready: Some(3), consumers: Some(0), ..Depth::default() };
        let none = Some(0);
        let empty = Depth { ready: none, unacknowledged: none, retrying: none, ..Depth::default() };
        let drained = Depth { was_busy: true, ..empty.clone() };
        let stream = Depth { is_stream: true, ..Depth::default() };
        let missing = Depth { is_missing: true, ..empty.clone() };
        let known = Inbox::ById(24 * HOUR);
        for (inbox, depths, unread, age, state, detail) in [
            (known, &[&busy][..], None, HOUR, "not handled yet", "3 messages ready, no consumer"),
            (known, &[&empty, &empty, &busy], None, HOUR, "not handled yet", "3 messages ready"),
            (known, &[&empty], None, Duration::ZERO, "not handled yet", ""),
            (known, &[&empty], Some("q.dlq"), HOUR, "unknown", "may be in q.dlq"),
            (known, &[&busy], Some("q.dlq"), HOUR, "unknown", "may be in q.dlq"),
            (known, &[&empty], None, HOUR, "unknown", "the queue appears empty"),
            (known, &[&drained], None, HOUR, "unknown", "may or may not hold it"),
            (known, &[&missing], None, HOUR, "unknown", "no such queue"),
            (known, &[&busy], None, 25 * HOUR, "unknown", "expired after 24h"),
            (known, &[&stream], None, HOUR, "unknown", "stream"),
            (Inbox::Custom, &[&busy], None, HOUR, "unknown", "custom idempotency key"),
            (Inbox::Unseen, &[&busy], None, HOUR, "unknown", "no given inbox"),
            (Inbox::Unreliable, &[&busy], None, HOUR, "unknown", "could not be read"),
        ] {
            let mut partitions = Vec::from_iter(depths.iter().copied().cloned());
            let queue = partitions.remove(0);
            let unread = Vec::from_iter(unread.map(str::to_owned));
            let step = without_key(age, None, &Evidence { inbox, queue, partitions, unread });
            assert_eq!(step.state.as_str(), state, "{detail}");
            assert!(step.details.join("; ").contains(detail), "{:?}", step.details);
        }
    }

    #[test]
    fn key_proves_handling_only_for_the_same_message() {
        let state = |is_confirmed, is_expired, tag: Option<&str>| {
            let key = "q/1".to_owned();
            let tag = tag.map(str::to_owned);
            let key =
                Key { key, is_confirmed, is_expired, tag, recorded_at: None, expires_at: None };
            with_key("q", &key, Some(("placed", "eu"))).map(|step| step.state.as_str())
        };
        for tag in [Some("type:placed"), Some("both:placed|eu"), None] {
            assert_eq!(state(true, true, tag), Some("handled"), "{tag:?}");
        }
        for tag in ["type:paid", "both:paid|eu", "both:placed|us"] {
            assert_eq!(state(true, false, Some(tag)), Some("unknown"), "{tag}");
        }
        assert_eq!(state(false, false, None), Some("claimed"));
        assert_eq!(state(false, true, None), None);
    }
}
