//! Queue overflow.

use super::{
    queue::{MemoryQueue, Rules},
    ready::Stored,
};

/// The argument `x-overflow`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum OverflowRule {
    /// Drops the oldest messages.
    #[default]
    DropHead,
    /// Nacks new messages.
    Reject,
    /// Nacks and dead-letters new messages. Only classic queues support it.
    RejectToDeadLetters,
}

impl Rules {
    fn has_limits(&self) -> bool {
        self.max_length.is_some() || self.max_bytes.is_some()
    }

    fn exceeds_limits(&self, messages: u64, bytes: u64) -> bool {
        self.max_length.is_some_and(|max| messages > max)
            || self.max_bytes.is_some_and(|max| bytes > max)
    }
}

impl MemoryQueue {
    /// Whether the queue accepts a body of this size. Otherwise the publish is nacked.
    pub(super) fn admits(&mut self, body: usize) -> bool {
        let rules = &self.rules;
        if rules.overflow == OverflowRule::DropHead || !rules.has_limits() {
            return true;
        }
        let (messages, bytes) = self.held();
        if !rules.quorum {
            return !rules.exceeds_limits(messages + 1, bytes.saturating_add(body as u64));
        }
        // A quorum queue checks its length after accepting a message, so it exceeds the limit by
        // one. It then rejects messages until it has shrunk to four fifths of the limit.
        let low = |held: u64, max: Option<u64>| {
            max.is_none_or(|max| u128::from(held) * 5 <= u128::from(max) * 4)
        };
        if self.refuses && low(messages, rules.max_length) && low(bytes, rules.max_bytes) {
            self.refuses = false;
        }
        !self.refuses
    }

    /// Removes the head if the queue exceeds a limit.
    pub(super) fn pop_surplus(&mut self) -> Option<Stored> {
        let rules = &self.rules;
        let ready = &self.ready;
        let is_full = rules.overflow == OverflowRule::DropHead
            && rules.exceeds_limits(ready.len(), ready.bytes());
        if is_full { self.ready.pop() } else { None }
    }

    /// Makes a quorum queue that exceeds a limit reject messages.
    pub(super) fn update_overflow(&mut self) {
        if self.rules.quorum
            && self.rules.overflow == OverflowRule::Reject
            && self.rules.has_limits()
        {
            let (messages, bytes) = self.held();
            self.refuses |= self.rules.exceeds_limits(messages, bytes);
        }
    }

    /// The messages and bytes that count towards the limits: ready ones and undelivered dead
    /// letters.
    fn held(&self) -> (u64, u64) {
        let letters =
            self.undelivered.iter().map(|undelivered| undelivered.letter.body.len() as u64);
        let bytes = self.ready.bytes().saturating_add(letters.sum());
        (self.ready.len() + self.undelivered.len() as u64, bytes)
    }
}
