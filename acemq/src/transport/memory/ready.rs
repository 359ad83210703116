//! The messages that are ready in a queue, in order.

use std::{collections::VecDeque, sync::Arc};

use tokio::time::Instant;

use crate::transport::Outgoing;

/// A ready or unacknowledged message.
#[derive(Clone, Debug)]
pub(super) struct Stored {
    pub(super) message: Arc<Outgoing>,
    /// The position to which it is requeued.
    pub(super) position: u64,
    pub(super) expires: Option<Instant>,
    pub(super) redelivered: bool,
    /// The number of redeliveries.
    pub(super) returns: u32,
}

/// In delivery order, with their total body size for `x-max-length-bytes`.
#[derive(Debug, Default)]
pub(super) struct Ready {
    messages: VecDeque<Stored>,
    bytes: u64,
}

impl Ready {
    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(super) fn len(&self) -> u64 {
        self.messages.len() as u64
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn first(&self) -> Option<&Stored> {
        self.messages.front()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Stored> {
        self.messages.iter()
    }

    pub(super) fn push(&mut self, stored: Stored) {
        self.bytes += size(&stored);
        self.messages.push_back(stored);
    }

    pub(super) fn pop(&mut self) -> Option<Stored> {
        let stored = self.messages.pop_front()?;
        self.bytes -= size(&stored);
        Some(stored)
    }

    /// Inserts a message at its original position.
    pub(super) fn reinsert(&mut self, stored: Stored) {
        self.bytes += size(&stored);
        // It came from the head, so the insertion is near the front and cheap.
        let place = self.messages.partition_point(|ready| ready.position < stored.position);
        self.messages.insert(place, stored);
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&Stored) -> bool) {
        self.messages.retain(keep);
        self.bytes = self.messages.iter().map(size).sum();
    }
}

fn size(stored: &Stored) -> u64 {
    stored.message.body.len() as u64
}
