//! The settings that a publisher shares with its messages.

use super::{draft::Draft, extras::Extras, interceptor::Addressed};
use crate::{
    connection::Client,
    error::{Error, ErrorKind},
    telemetry::PublishMeter,
    util::SmallString,
};

/// A destination and the defaults of its messages.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) exchange: SmallString,
    pub(super) routing_key: SmallString,
    pub(super) message_type: SmallString,
    pub(super) version: u32,
    pub(super) options: SendOptions,
    pub(super) error: Option<String>,
    pub(super) meter: PublishMeter,
}

impl Target {
    pub(super) fn new(client: &Client, exchange: String, routing_key: String) -> Self {
        let message_type = if routing_key.is_empty() { "message" } else { &routing_key };
        Self {
            meter: client.meters().of_publishes(&exchange, &routing_key, message_type),
            message_type: message_type.into(),
            exchange: exchange.into(),
            routing_key: routing_key.into(),
            version: 1,
            options: SendOptions::new(client.options().confirms),
            error: None,
        }
    }

    /// Whether the meter's labels still apply, after interceptors may have changed the message.
    pub(super) fn describes(&self, message: &Addressed) -> bool {
        message.exchange == self.exchange
            && message.routing_key == self.routing_key
            && message.envelope.message_type == self.message_type
    }

    /// Starts a message with these defaults.
    pub(super) fn draft(&self, client: &Client) -> Draft {
        let mut draft = Draft::new(client, self.message_type.clone()).version(self.version);
        if let Some(error) = &self.error {
            draft.refuse(Error::new(ErrorKind::Encode, error.clone()));
        }
        draft
    }
}

/// The options that are not part of the envelope.
#[derive(Clone, Debug)]
pub(super) struct SendOptions {
    pub(super) persistent: bool,
    pub(super) mandatory: bool,
    pub(super) confirmed: bool,
    pub(super) priority: Option<u8>,
    pub(super) expiration: Option<String>,
    pub(super) extras: Option<Box<Extras>>,
}

impl SendOptions {
    pub(super) fn new(confirmed: bool) -> Self {
        Self {
            persistent: true,
            mandatory: true,
            confirmed,
            priority: None,
            expiration: None,
            extras: None,
        }
    }
}
