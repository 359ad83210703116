//! Messages that a handler sends in response to another.

use super::message::Message;
use crate::{
    codec::Encode,
    publish::{MakeRecord, Publisher, SendMessage},
};

impl<T> Message<T> {
    /// Like [`Publisher::send`], for a follow-up to this message. It inherits the correlation id,
    /// and its causation id is this message's id. It does not inherit the ordering key.
    ///
    /// # Errors
    /// See [`Publisher::send`].
    ///
    /// # Cancellation
    /// See [`Publisher::send`].
    pub fn send<'a, P, C>(&self, publisher: &'a Publisher<P, C>, payload: &'a P) -> SendMessage<'a>
    where
        P: Sync,
        C: Encode<P>,
    {
        publisher.send(payload).caused_by(self.envelope())
    }

    /// Like [`send`](Self::send), but builds an outbox record.
    ///
    /// # Errors
    /// See [`Publisher::record`].
    pub fn record<'a, P, C>(&self, publisher: &'a Publisher<P, C>, payload: &'a P) -> MakeRecord<'a>
    where
        P: Sync,
        C: Encode<P>,
    {
        publisher.record(payload).caused_by(self.envelope())
    }
}
