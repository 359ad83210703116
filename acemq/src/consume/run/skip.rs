//! The messages that an operator has told the consumer to dead-letter.
//!
//! The consumer has to do this itself. A quorum queue redelivers in requeue order, so a tool that
//! read it with another prefetch could reorder the remaining messages. The list is known before the
//! first delivery, so it also covers a message that crashes the process.

use std::{env, sync::Arc};

use crate::handler::{Received, Verdict};

/// Comma-separated entries of the form `{queue}/{message id}`, `{queue}/key={ordering key}` or
/// `{queue}/type={message type}`. The queue is required, because an event has the same id in queues
/// where it is healthy.
const VARIABLE: &str = "ACEMQ_SKIP_MESSAGES";

/// The entries of one queue, without its name.
pub(crate) struct SkipList(Vec<String>);

impl SkipList {
    pub(super) fn from_env(queue: &str) -> Self {
        Self::parse(&env::var_os(VARIABLE).unwrap_or_default().to_string_lossy(), queue)
    }

    fn parse(entries: &str, queue: &str) -> Self {
        let mut selectors = Vec::new();
        for entry in entries.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            match entry.strip_prefix(queue).and_then(|rest| rest.strip_prefix('/')) {
                // An unset shell variable must not select every message without a key or type.
                Some("key=" | "type=") => {
                    tracing::warn!(%queue, entry, "ignoring an entry of {VARIABLE} without a value");
                }
                Some(selector) => {
                    tracing::warn!(
                        %queue, selector,
                        "{VARIABLE} dead-letters these messages; unset it before a replay"
                    );
                    selectors.push(selector.to_owned());
                }
                None if entry.contains('/') => {
                    tracing::info!(%queue, entry, "an entry of {VARIABLE} is for another queue");
                }
                None => tracing::warn!(
                    %queue, entry,
                    "ignoring an entry of {VARIABLE}; write it as QUEUE/MESSAGE_ID, QUEUE/key=KEY or \
                     QUEUE/type=TYPE"
                ),
            }
        }
        Self(selectors)
    }

    /// `lane` is the key by which the consumer orders, which may come from a header or the payload.
    pub(crate) fn contains(
        &self,
        Received { envelope, .. }: &Received,
        lane: Option<&Arc<str>>,
    ) -> bool {
        let is_key = |key: &str| match lane {
            Some(lane) if !lane.is_empty() => **lane == *key,
            _ => envelope.ordering_key() == Some(key),
        };
        self.0.iter().any(|selector| {
            selector == envelope.id()
                || selector.strip_prefix("key=").is_some_and(is_key)
                || selector.strip_prefix("type=") == Some(envelope.message_type())
        })
    }

    /// The verdict that replaces the handler's, if the message is listed.
    pub(super) fn verdict(&self, received: &Received, lane: Option<&Arc<str>>) -> Option<Verdict> {
        self.contains(received, lane).then(|| Verdict::Fatal(format!("skipped by {VARIABLE}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skip_list_takes_only_entries_of_its_queue() {
        let entries = "orders/a, orders.p1/b,,c,eu/orders/d,orders/e/1\n";
        assert_eq!(SkipList::parse(entries, "orders").0, ["a", "e/1"]);
        assert_eq!(SkipList::parse(entries, "eu/orders").0, ["d"]);
        assert_eq!(SkipList::parse("orders/key=,orders/key=a,orders/type=", "orders").0, ["key=a"]);
        assert!(SkipList::parse("", "orders").0.is_empty());
    }
}
