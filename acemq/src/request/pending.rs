//! The requests that await a reply.

use std::{
    collections::HashMap,
    sync::{Arc, MutexGuard},
};

use tokio::sync::oneshot;

use crate::{transport::Delivery, util::sync::Mutex};

/// One requester's pending requests, by correlation id.
#[derive(Debug, Default)]
pub(super) struct PendingRequests(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    requests: HashMap<String, RequestEntry>,
    last: u64,
    closed: bool,
}

#[derive(Debug)]
struct RequestEntry {
    /// Distinguishes requests that reuse an id.
    number: u64,
    answer: oneshot::Sender<Delivery>,
}

/// Why a request cannot be registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refused {
    Closed,
    DuplicateId,
}

/// Why a pending request can get no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Abandoned {
    Closed,
    /// Its reply address no longer exists.
    Lost,
}

impl PendingRequests {
    /// Registers a request until the slot is dropped.
    pub(super) fn add(self: &Arc<Self>, correlation_id: &str) -> Result<Slot, Refused> {
        let (sender, answer) = oneshot::channel();
        let mut state = self.lock();
        if state.closed {
            return Err(Refused::Closed);
        }
        if state.requests.contains_key(correlation_id) {
            return Err(Refused::DuplicateId);
        }
        state.last += 1;
        let number = state.last;
        state.requests.insert(correlation_id.to_owned(), RequestEntry { number, answer: sender });
        let correlation_id = correlation_id.to_owned();
        Ok(Slot { pending: Arc::clone(self), correlation_id, number, answer })
    }

    pub(super) fn contains(&self, correlation_id: &str) -> bool {
        self.lock().requests.contains_key(correlation_id)
    }

    /// Completes the matching request. Returns `false` if there is none.
    pub(super) fn answer(&self, correlation_id: &str, reply: Delivery) -> bool {
        let entry = self.lock().requests.remove(correlation_id);
        entry.is_some_and(|entry| entry.answer.send(reply).is_ok())
    }

    /// Fails all pending requests.
    pub(super) fn abandon(&self) {
        let requests = std::mem::take(&mut self.lock().requests);
        drop(requests);
    }

    /// Fails all pending requests and refuses new ones.
    pub(super) fn close(&self) {
        self.lock().closed = true;
        self.abandon();
    }

    pub(super) fn len(&self) -> usize {
        self.lock().requests.len()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

/// A pending request. Dropping it unregisters the request.
#[derive(Debug)]
pub(super) struct Slot {
    pending: Arc<PendingRequests>,
    correlation_id: String,
    number: u64,
    answer: oneshot::Receiver<Delivery>,
}

impl Slot {
    /// Waits for the reply. Cancel safe.
    pub(super) async fn answered(&mut self) -> Result<Delivery, Abandoned> {
        (&mut self.answer).await.map_err(|_| {
            if self.pending.lock().closed { Abandoned::Closed } else { Abandoned::Lost }
        })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = self.pending.lock();
        if state.requests.get(&self.correlation_id).is_some_and(|entry| entry.number == self.number)
        {
            state.requests.remove(&self.correlation_id);
        }
    }
}
