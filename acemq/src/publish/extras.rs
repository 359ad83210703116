//! Optional AMQP properties and compression. Most messages have none, so they are kept apart.

use std::time::UNIX_EPOCH;

use crate::{codec::Compression, envelope::Envelope, transport::Properties};

#[derive(Clone, Debug, Default)]
pub(crate) struct Extras {
    pub(crate) app_id: Option<String>,
    pub(crate) user_id: Option<String>,
    pub(crate) cluster_id: Option<String>,
    pub(crate) content_encoding: Option<String>,
    pub(crate) message_type: Option<String>,
    pub(crate) correlation_id: Option<String>,
    /// Seconds since the epoch.
    pub(crate) timestamp: Option<u64>,
    pub(crate) mirrors_envelope: bool,
    pub(crate) compression: Option<Compression>,
}

impl Extras {
    /// Fills the properties that `standard_properties` takes from the envelope.
    pub(super) fn complete(&mut self, envelope: &Envelope) {
        if self.mirrors_envelope {
            self.message_type.get_or_insert_with(|| envelope.message_type().to_owned());
            self.correlation_id.get_or_insert_with(|| envelope.correlation_id().to_owned());
            let first_seen =
                envelope.first_seen().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
            self.timestamp = self.timestamp.or_else(|| Some(first_seen?.as_secs()));
        }
    }

    pub(super) fn write(self, properties: &mut Properties) {
        properties.app_id = self.app_id;
        properties.user_id = self.user_id;
        properties.cluster_id = self.cluster_id;
        properties.content_encoding = self.content_encoding;
        properties.message_type = self.message_type;
        properties.correlation_id = self.correlation_id;
        properties.timestamp = self.timestamp;
        if let Some(compression) = self.compression {
            compression.label(properties);
        }
    }
}

/// The setters shared by publishers, messages and requests. The type needs a method
/// `fn extras(self, change: impl FnOnce(&mut Extras)) -> Self`.
macro_rules! property_options {
    () => {
        /// Also writes the message type, correlation id and publish time to the AMQP properties
        /// `type`, `correlation-id` and `timestamp`, for consumers that do not read AceMQ headers.
        /// The send fails with `TooLarge` if a property exceeds 255 bytes.
        pub fn standard_properties(self) -> Self {
            self.extras(|extras| extras.mirrors_envelope = true)
        }

        /// Sets the `type` property, independently of the envelope's message type.
        pub fn type_property(self, message_type: impl Into<String>) -> Self {
            self.extras(|extras| extras.message_type = Some(message_type.into()))
        }

        /// Sets the `app-id` property.
        pub fn app_id(self, app_id: impl Into<String>) -> Self {
            self.extras(|extras| extras.app_id = Some(app_id.into()))
        }

        /// Sets the `user-id` property. The send fails unless it names the connection's user.
        pub fn user_id(self, user: impl Into<String>) -> Self {
            self.extras(|extras| extras.user_id = Some(user.into()))
        }

        /// Sets the `cluster-id` property, which AMQP 0-9-1 deprecates.
        pub fn cluster_id(self, cluster_id: impl Into<String>) -> Self {
            self.extras(|extras| extras.cluster_id = Some(cluster_id.into()))
        }

        /// Sets the `content-encoding` property, for a body that is already encoded that way.
        pub fn content_encoding(self, encoding: impl Into<String>) -> Self {
            self.extras(|extras| extras.content_encoding = Some(encoding.into()))
        }

        /// Compresses the codec's output and labels the message accordingly. Encrypted bodies do
        /// not shrink.
        ///
        /// Make sure that every consumer can decompress before you turn this on.
        pub fn compress(self, compression: $crate::codec::Compression) -> Self {
            self.extras(|extras| extras.compression = Some(compression))
        }
    };
}
pub(crate) use property_options;
