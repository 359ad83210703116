//! Finding a delivery's ordering key.

use std::sync::{Arc, Once};

use crate::{
    consume::run::{Admission, Shared},
    envelope::{self, HeaderValue, ORDERING_KEY},
    handler::{KeyError, Outage, Received},
    transport::{Delivery, Settler},
};

/// The source of a message's ordering key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum OrderedBy {
    /// The envelope's ordering key.
    Key,
    /// The envelope's ordering key, or else the one that the event gives for its payload.
    EventKey,
    Header(String),
    Payload,
    /// All messages have the same key.
    WholeQueue,
}

impl OrderedBy {
    /// The key of a message that has been admitted. Empty if it has none.
    pub(crate) fn key_of(&self, received: &Received) -> Arc<str> {
        let admission = self.in_headers(&received.delivery());
        admission.as_ref().and_then(Admission::key).cloned().unwrap_or_default()
    }

    /// `None` if the delivery has to be decoded first.
    pub(super) fn in_headers(&self, delivery: &Delivery) -> Option<Admission> {
        let headers = &delivery.properties.headers;
        let envelope_key = || envelope::text(headers.others(), ORDERING_KEY).map(Arc::from);
        Some(match self {
            // Messages without a key may concern the same entity, so they share the empty key.
            Self::Key => Admission::Key(envelope_key().unwrap_or_default()),
            Self::EventKey => Admission::Key(envelope_key()?),
            Self::Header(name) => header_key(name, headers.get(name)),
            Self::WholeQueue => Admission::Key(Arc::default()),
            Self::Payload => return None,
        })
    }

    /// Decodes the delivery for its key. An event's key is added to its headers, so that its partition
    /// and its copies have it too. An event that gives no key shares the empty one.
    pub(super) async fn in_payload(
        &self,
        consumer: &Shared,
        delivery: &mut Delivery,
        settler: &dyn Settler,
    ) -> Admission {
        let admission = payload_key(consumer, consumer.read(delivery.clone()), settler).await;
        if *self != Self::EventKey {
            return admission;
        }
        let Some(key) = admission.key().filter(|key| !key.is_empty()) else {
            return Admission::Key(Arc::default());
        };
        let key = envelope::ordering_key_for(key);
        delivery.properties.headers.insert(ORDERING_KEY.to_owned(), key.as_str().into());
        Admission::Key(key.into())
    }
}

/// While a store behind the codec is unavailable, this holds up all later deliveries, because they may
/// have the same key. A message that will never decode gets no key, and its attempt parks it.
async fn payload_key(consumer: &Shared, received: Received, settler: &dyn Settler) -> Admission {
    let mut outage = Outage::new(&consumer.cx);
    while settler.is_open() && !consumer.skip_list.contains(&received, None) {
        match consumer.processor.order_key(&received).await {
            Ok(Some(key)) => return Admission::Key(key.into()),
            Ok(None) => break,
            Err(KeyError::Invalid(reason)) => return Admission::Refused(reason),
            Err(KeyError::Outage(error)) => outage.pause(&error).await,
        }
    }
    Admission::Unordered
}

fn header_key(name: &str, value: Option<&HeaderValue>) -> Admission {
    let fault = match value {
        Some(HeaderValue::Text(key)) => return Admission::Key(key.as_str().into()),
        Some(value) => match value.as_i64() {
            Some(number) => return Admission::Key(number.to_string().into()),
            None => "is neither text nor an integer",
        },
        None => "is missing",
    };
    Admission::Refused(format!("it cannot be put in order: its header `{name}` {fault}"))
}

pub(super) fn warn_if_keyless(queue: &str, admission: &Admission, warning: &Once) {
    if admission.key().is_some_and(|key| key.is_empty()) {
        warning.call_once(|| {
            tracing::warn!(
                %queue,
                "a message has no ordering key; such messages run one at a time, never in one \
                 batch or transaction, and one that fails holds the others; implement \
                 `Event::ordering_key`, or call `ordering_key` on its send"
            );
        });
    }
}
