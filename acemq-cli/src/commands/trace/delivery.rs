//! Decides the state of a message in one queue, from evidence only.

use std::time::Duration;

use acemq_sql::search::Key;

use super::{
    broker::Depth,
    inbox::Inbox,
    story::{Place, Step, Tone},
};
use crate::output::elapsed;

/// The management API's counts may not include a message that is younger than this.
const STATISTICS_LAG: Duration = Duration::from_secs(15);
/// A key has the hash of a longer message type.
const MAX_TYPE: usize = 59;

/// A queue's inbox, depth and unread dead letters.
#[derive(Clone)]
pub(super) struct Evidence {
    pub(super) inbox: Inbox,
    pub(super) depth: Depth,
    /// Its dead-letter and parking queues that may hold the message.
    pub(super) unread: Vec<String>,
}

/// The state that a key proves. An expired claim proves none.
pub(super) fn with_key(queue: &str, key: &Key, message_type: Option<&str>) -> Option<Step> {
    let place = Place::Queue { queue: queue.to_owned() };
    let is_plain =
        |it: &&str| it.len() <= MAX_TYPE && it.bytes().all(|it| matches!(it, b' '..=b'~'));
    let step = match key.message_type.as_deref().zip(message_type.filter(is_plain)) {
        Some((handled, stated)) if handled != stated => Step::new("unknown", Tone::Unknown, place)
            .details([format!("a message of type {handled} was handled under the same id")]),
        _ if key.is_confirmed => Step::new("handled", Tone::Good, place),
        _ if key.is_expired => return None,
        _ => {
            Step::new("claimed", Tone::Pending, place).details(["a handler is running".to_owned()])
        }
    };
    Some(step.at(key.recorded_at))
}

/// The state of a message that was published `age` ago, and has neither a key nor a dead letter.
pub(super) fn without_key(queue: &str, age: Duration, evidence: &Evidence) -> Step {
    let Evidence { inbox, depth, unread } = evidence;
    let doubt = match *inbox {
        _ if depth.is_stream => {
            Some("it is a stream, whose readers keep offsets and no keys".to_owned())
        }
        Inbox::Failed => Some("an inbox could not be read".to_owned()),
        Inbox::Unseen => Some(
            "no given database has an idempotency key of this queue: its database was not given, \
             or its consumer has no inbox or has handled nothing lately"
                .to_owned(),
        ),
        Inbox::Custom => Some("its consumer appears to use a custom idempotency key".to_owned()),
        Inbox::ById(retention) if age >= retention => {
            Some(format!("its idempotency key would have expired after {}", elapsed(retention)))
        }
        Inbox::ById(_) if depth.is_empty() && age > STATISTICS_LAG && unread.is_empty() => Some(
            "it has no idempotency key, and the queue is empty: it was handled just now, has \
             expired, was discarded or predates the binding"
                .to_owned(),
        ),
        Inbox::ById(_) => None,
    };
    let place = Place::Queue { queue: queue.to_owned() };
    let step = match doubt {
        Some(doubt) => Step::new("unknown", Tone::Unknown, place).details([doubt]),
        None => Step::new("not handled yet", Tone::Pending, place),
    };
    let unread = unread.iter().map(|queue| format!("it may be in {queue}, which was not read"));
    step.details(depth.facts()).details(unread)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn missing_key_proves_something_only_if_a_key_would_be_there() {
        let busy = Depth { ready: Some(3), consumers: Some(0), ..Depth::default() };
        let none = Some(0);
        let empty = Depth { ready: none, unacknowledged: none, retrying: none, ..Depth::default() };
        let stream = Depth { is_stream: true, ..Depth::default() };
        let known = Inbox::ById(24 * HOUR);
        for (inbox, depth, unread, age, state, detail) in [
            (known, &busy, None, HOUR, "not handled yet", "3 messages ready, no consumer"),
            (known, &empty, None, Duration::ZERO, "not handled yet", "0 messages ready"),
            (known, &empty, Some("q.dlq"), HOUR, "not handled yet", "may be in q.dlq"),
            (known, &empty, None, HOUR, "unknown", "the queue is empty"),
            (known, &busy, None, 25 * HOUR, "unknown", "expired after 24h"),
            (known, &stream, None, HOUR, "unknown", "stream"),
            (Inbox::Custom, &busy, None, HOUR, "unknown", "custom idempotency key"),
            (Inbox::Unseen, &busy, None, HOUR, "unknown", "has no inbox"),
            (Inbox::Failed, &busy, None, HOUR, "unknown", "could not be read"),
        ] {
            let unread = Vec::from_iter(unread.map(str::to_owned));
            let step = without_key("q", age, &Evidence { inbox, depth: depth.clone(), unread });
            assert_eq!(step.state, state, "{detail}");
            assert!(step.details.join("; ").contains(detail), "{:?}", step.details);
        }
    }

    #[test]
    fn key_proves_handling_only_for_the_same_type() {
        let state = |is_confirmed, is_expired, tag: Option<&str>| {
            let (key, message_type) = ("q/1".to_owned(), tag.map(str::to_owned));
            let (recorded_at, expires_at) = (None, None);
            let key = Key { key, is_confirmed, is_expired, message_type, recorded_at, expires_at };
            with_key("q", &key, Some("placed")).map(|step| step.state)
        };
        assert_eq!(state(true, true, Some("placed")), Some("handled"));
        assert_eq!(state(true, false, None), Some("handled"));
        assert_eq!(state(true, false, Some("paid")), Some("unknown"));
        assert_eq!(state(false, false, None), Some("claimed"));
        assert_eq!(state(false, true, None), None);
    }
}
