//! The messages that an operator has told the consumer to dead-letter.
//!
//! The consumer has to do this itself. A quorum queue redelivers in requeue order, so a tool that
//! read it with another prefetch could reorder the remaining messages. The list is known before the
//! first delivery, so it also covers a message that crashes the process.

use std::env;

use crate::handler::{Received, Verdict};

/// Comma-separated entries of the form `{queue}/{message id}`. The queue is required, because an
/// event has the same id in queues where it is healthy.
const VARIABLE: &str = "ACEMQ_SKIP_MESSAGES";

/// The ids of one queue's messages to dead-letter.
pub(super) struct SkipList(Vec<String>);

impl SkipList {
    pub(super) fn from_env(queue: &str) -> Self {
        Self::parse(&env::var_os(VARIABLE).unwrap_or_default().to_string_lossy(), queue)
    }

    fn parse(entries: &str, queue: &str) -> Self {
        let mut ids = Vec::new();
        for entry in entries.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            match entry.strip_prefix(queue).and_then(|rest| rest.strip_prefix('/')) {
                Some(message_id) => {
                    tracing::warn!(
                        %queue, message_id,
                        "{VARIABLE} dead-letters this message; unset it before a replay"
                    );
                    ids.push(message_id.to_owned());
                }
                None if entry.contains('/') => {
                    tracing::info!(%queue, entry, "an entry of {VARIABLE} is for another queue");
                }
                None => tracing::warn!(
                    %queue, entry,
                    "ignoring an entry of {VARIABLE}; write it as QUEUE/MESSAGE_ID"
                ),
            }
        }
        Self(ids)
    }

    pub(super) fn contains(&self, received: &Received) -> bool {
        self.0.iter().any(|id| id == received.envelope.id())
    }

    /// The verdict that replaces the handler's, if the message is listed.
    pub(super) fn verdict(&self, received: &Received) -> Option<Verdict> {
        self.contains(received).then(|| Verdict::Rejected(format!("skipped by {VARIABLE}")))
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
        assert!(SkipList::parse("", "orders").0.is_empty());
    }
}
