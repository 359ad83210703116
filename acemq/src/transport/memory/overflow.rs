//! Queue overflow.

use super::{
    queue::{Queue, Rules},
    ready::Stored,
};

/// What `x-overflow` says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Overflow {
    /// The oldest messages go.
    #[default]
    DropHead,
    /// What is published is refused.
    Reject,
    /// It is refused, and becomes a dead letter; of classic queues only.
    RejectToDeadLetters,
}

impl Rules {
    fn has_limits(&self) -> bool {
        self.max_length.is_some() || self.max_bytes.is_some()
    }

    /// Whether this many messages and bytes are more than the queue may hold.
    fn are_too_many(&self, messages: u64, bytes: u64) -> bool {
        self.max_length.is_some_and(|most| messages > most)
            || self.max_bytes.is_some_and(|most| bytes > most)
    }
}

impl Queue {
    /// Whether a message of this size is taken in. One that is not is refused to its publisher.
    pub(super) fn admits(&mut self, body: usize) -> bool {
        let rules = &self.rules;
        if rules.overflow == Overflow::DropHead || !rules.has_limits() {
            return true;
        }
        let (messages, bytes) = self.held();
        if !rules.quorum {
            return !rules.are_too_many(messages + 1, bytes.saturating_add(body as u64));
        }
        // A quorum queue looks at its length after it took a message, so that there is one more than
        // it may have, and takes none until four fifths of the limit are left.
        let low = |held: u64, most: Option<u64>| {
            most.is_none_or(|most| u128::from(held) * 5 <= u128::from(most) * 4)
        };
        if self.refuses && low(messages, rules.max_length) && low(bytes, rules.max_bytes) {
            self.refuses = false;
        }
        !self.refuses
    }

    /// Takes out the first message if there are more than there may be.
    pub(super) fn pop_surplus(&mut self) -> Option<Stored> {
        let (rules, ready) = (&self.rules, &self.ready);
        let is_full =
            rules.overflow == Overflow::DropHead && rules.are_too_many(ready.len(), ready.bytes());
        if is_full { self.ready.pop() } else { None }
    }

    /// Remembers that nothing more is to be taken.
    pub(super) fn note_length(&mut self) {
        if self.rules.quorum && self.rules.overflow == Overflow::Reject && self.rules.has_limits() {
            let (messages, bytes) = self.held();
            self.refuses |= self.rules.are_too_many(messages, bytes);
        }
    }

    /// What counts towards the limits: what is ready, and the dead letters that have not arrived.
    fn held(&self) -> (u64, u64) {
        let letters =
            self.undelivered.iter().map(|undelivered| undelivered.letter.body.len() as u64);
        let bytes = self.ready.bytes().saturating_add(letters.sum());
        (self.ready.len() + self.undelivered.len() as u64, bytes)
    }
}
