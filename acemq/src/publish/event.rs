//! Publishing and recording [events](Event).

use std::sync::Arc;

use super::{
    content::Content, publisher::Publisher, record::MakeRecord, send::SendMessage, target::Target,
};
use crate::{
    codec::{Encode, Json},
    connection::Client,
    event::{self, Event},
};

impl Client {
    /// Publishes an [`Event`] as JSON. Set per-message options on the result, then await it.
    ///
    /// # Errors
    /// See [`Publisher::send`].
    ///
    /// # Cancellation
    /// See [`Publisher::send`].
    pub fn send<'a, E: Event>(&'a self, event: &'a E) -> SendMessage<'a>
    where
        Json: Encode<E>,
    {
        SendMessage::new(self, target::<E>(self), Content::new(&Json, event))
            .keyed(event.ordering_key())
    }

    /// Builds an outbox record of the message that [`send`](Self::send) would publish. Needs no
    /// connection.
    ///
    /// # Errors
    /// See [`Publisher::record`].
    pub fn record<'a, E: Event>(&self, event: &'a E) -> MakeRecord<'a>
    where
        Json: Encode<E>,
    {
        MakeRecord::new(self, target::<E>(self), Content::new(&Json, event))
            .keyed(event.ordering_key())
    }

    /// Creates a publisher of an [`Event`], for batches, another codec or other publisher options.
    pub fn event_publisher<E: Event>(&self) -> Publisher<E> {
        Publisher::new(self, target::<E>(self), E::ordering_key)
    }
}

impl SendMessage<'_> {
    /// Sets the ordering key, if the payload has one.
    pub(super) fn keyed(self, key: Option<String>) -> Self {
        match key {
            Some(key) => self.ordering_key(key),
            None => self,
        }
    }
}

impl MakeRecord<'_> {
    /// Sets the ordering key, if the payload has one.
    pub(super) fn keyed(self, key: Option<String>) -> Self {
        match key {
            Some(key) => self.ordering_key(key),
            None => self,
        }
    }
}

fn target<E: Event>(client: &Client) -> Arc<Target> {
    let (exchange, message_type) = event::names::<E>();
    let mut target = Target::new(client, exchange.to_owned(), message_type.to_owned());
    target.options.mandatory = !E::ALLOW_UNROUTABLE;
    Arc::new(target)
}
