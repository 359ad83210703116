//! The codecs that a client has for its events.

use std::{
    any::{Any, TypeId, type_name},
    fmt,
    sync::Arc,
};

use super::{Event, names};
use crate::error::{Error, ErrorKind, Result};

/// The codecs are opaque here, because a client is in no higher layer than they are.
#[derive(Clone, Default)]
pub(crate) struct EventCodecs(Vec<EventCodec>);

#[derive(Clone)]
struct EventCodec {
    event: TypeId,
    /// Identifies a payload whose type is not `'static`, and so has no `TypeId`.
    type_name: &'static str,
    exchange: &'static str,
    message_type: &'static str,
    content_type: String,
    codec: Arc<dyn Any + Send + Sync>,
}

impl EventCodecs {
    /// Replaces the codec of `E`.
    pub(crate) fn set<E: Event>(&mut self, content_type: String, codec: impl Any + Send + Sync) {
        let (exchange, message_type) = names::<E>();
        let event = TypeId::of::<E>();
        self.0.retain(|entry| entry.event != event);
        let type_name = type_name::<E>();
        let codec = Arc::new(codec);
        self.0.push(EventCodec { event, type_name, exchange, message_type, content_type, codec });
    }

    /// Returns the codec of the payload type `T`, which was set as a `C`.
    pub(crate) fn get<T: 'static, C: Any + Clone>(&self) -> Option<C> {
        let entry = self.0.iter().find(|entry| entry.event == TypeId::of::<T>())?;
        entry.codec.downcast_ref().cloned()
    }

    /// The error for an event that needs a codec which its client lacks.
    pub(crate) fn missing<E: Event>(action: &str) -> Error {
        let text = format!(
            "cannot {action} event {:?}: it sets `CUSTOM_CODEC`, but this client has no codec for \
             it; add `.event_codec::<{}>(…)` to `connect`",
            E::TYPE,
            type_name::<E>()
        );
        Error::new(ErrorKind::Config, text)
    }

    /// Refuses an event that was encoded without its codec. It is recognized by the Rust type of
    /// its payload, if that is known, or by its message type and exchange.
    pub(crate) fn check(
        &self,
        payload_type: Option<&str>,
        (exchange, message_type): (&str, &str),
        content_type: &str,
    ) -> Result<()> {
        let is_event = |entry: &&EventCodec| {
            payload_type.is_some_and(|name| name.trim_start_matches('&') == entry.type_name)
                || message_type == entry.message_type
                    && (exchange.is_empty() || exchange == entry.exchange)
        };
        // Two Rust types can be versions of one event, each with a codec.
        let entries = || self.0.iter().filter(is_event);
        match entries().next() {
            Some(entry) if entries().all(|entry| entry.content_type != content_type) => {
                let text = format!(
                    "cannot publish event {:?} as {content_type:?}: its codec writes {:?}; use \
                     `send`, `record` or `event_publisher`, or set the same codec here",
                    entry.message_type, entry.content_type
                );
                Err(Error::new(ErrorKind::Encode, text))
            }
            Some(_) | None => Ok(()),
        }
    }
}

impl fmt::Debug for EventCodecs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|entry| entry.message_type)).finish()
    }
}
