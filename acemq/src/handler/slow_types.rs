//! The message types whose handlers are too slow to share a transaction.
//!
//! A slow handler fails its batch and runs twice. Its type therefore runs alone until a run is quick.

use std::{collections::VecDeque, time::Duration};

use super::message::Received;
use crate::util::sync::Mutex;

/// Publishers choose the types, so their number needs a bound.
const MAX_TYPES: usize = 256;

/// Each type with the time limit that it exceeded, oldest first.
#[derive(Default)]
pub(crate) struct SlowTypes(Mutex<VecDeque<(String, Duration)>>);

impl SlowTypes {
    pub(crate) fn contains(&self, received: &Received) -> bool {
        self.0.lock().iter().any(|(name, _)| name == received.envelope.message_type())
    }

    pub(super) fn insert(&self, received: &Received, limit: Duration) {
        let slow = received.envelope.message_type();
        let mut types = self.0.lock();
        types.retain(|(name, _)| name != slow);
        if types.len() == MAX_TYPES {
            types.pop_front();
        }
        types.push_back((slow.to_owned(), limit));
    }

    /// In a batch, the check that follows a handler counts too. That round trip can double its time.
    pub(super) fn record_alone(&self, received: &Received, took: Duration) {
        let handled = received.envelope.message_type();
        self.0.lock().retain(|(name, limit)| name != handled || took >= *limit / 2);
    }
}
