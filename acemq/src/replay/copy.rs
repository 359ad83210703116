//! The copy that a replay publishes.

use super::state::Core;
use crate::{
    codec::remove_compression_header,
    envelope::{self, EXPIRES_AT, ReadContext},
    handler::{Destination, copies::for_queue},
    topology::names::delay_of,
    transport::{Delivery, Outgoing},
};

pub(super) fn replayed(core: &Core, into: &str, delivery: &Delivery) -> Outgoing {
    let settings = &core.settings;
    let mut properties = (*delivery.properties).clone();
    let id = match properties.message_id.take().filter(|id| !id.is_empty()) {
        Some(id) => id,
        None => envelope::read(&properties.headers, ReadContext::default()).id,
    };
    if let Some(original) = Destination::of_queued(delivery, &settings.from) {
        original.record(&mut properties, core.client.frame_max());
    }
    let is_own_retry = delay_of(&settings.from).is_some_and(|(home, _)| home == into);
    if is_own_retry && settings.keep_attempts && settings.body.is_none() {
        // Only its wait ends. An inbox must not trust an id that a second copy would not share.
        let mut copy = for_queue(into, properties, || id, delivery.body.clone());
        copy.properties.message_id.take_if(|_| !delivery.properties.has_id());
        if let Some(deadline) = delivery.properties.headers.get(EXPIRES_AT) {
            copy.properties.headers.insert(EXPIRES_AT.to_owned(), deadline.clone());
        }
        return copy;
    }
    if !delivery.properties.has_id() {
        envelope::mark_generated(properties.headers.others_mut(), &id);
    }
    let replay = envelope::ReplayStamp {
        from: &settings.from,
        at: core.client.clock().now(),
        keep_attempts: settings.keep_attempts,
    };
    envelope::stamp(&mut properties.headers, replay);
    let Some((body, content_type)) = &settings.body else {
        return for_queue(into, properties, || id, delivery.body.clone());
    };
    if let Some(content_type) = content_type {
        properties.content_type = Some(content_type.as_str().into());
    }
    // Celery needs this label, and it is the only one that cannot be wrong for the new body.
    properties.content_encoding.take_if(|label| !label.eq_ignore_ascii_case("utf-8"));
    remove_compression_header(properties.headers.others_mut());
    for_queue(into, properties, || id, body.clone())
}
