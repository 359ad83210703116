//! The copies published to retry, dead-letter or park a message.
//!
//! A copy uses the default exchange, because the original one would route it to every bound queue.
//! It keeps all properties except those that could misroute it or close the channel: expiration,
//! user id, CC, BCC, and the broker's dead-letter history and delivery count.

use bytes::Bytes;

use super::message::Received;
use crate::{
    envelope::{self, ERROR, Envelope, HeaderTable, HeaderValue, REPLY_TO, value_len},
    small_string::SmallString,
    transport::{Outgoing, Properties, properties_frame_len},
};

/// The longest reason that travels on a copy, in characters.
const MAX_REASON: usize = 1_000;

/// The bytes that it takes to say that a message's headers are too large.
const LEAST_REASON: usize = 80;

/// The longest message id in bytes that the property can hold; the header may hold a longer one.
const MAX_ID: usize = 255;

/// What a header takes beside its name and its text.
const HEADER_OVERHEAD: usize = 16;

/// A copy of the message for its next attempt.
pub(super) fn next_attempt(received: &Received, queue: &str) -> Outgoing {
    // A reason stands on what was set aside only; here one is left from before a replay.
    let next = Envelope { error: None, ..received.envelope.next_attempt() };
    let headers = envelope::into_headers(next);
    copy(received, queue, headers)
}

/// A copy of the message as it is, to go round once more.
pub(super) fn unchanged(received: &Received, queue: &str) -> Outgoing {
    copy(received, queue, envelope::write(&received.envelope))
}

/// A copy that is set aside, with the reason on its envelope.
pub(super) fn set_aside(
    received: &Received,
    queue: &str,
    reason: &str,
    frame_max: Option<usize>,
) -> Outgoing {
    let headers = envelope::into_headers(Envelope { error: None, ..received.envelope.clone() });
    let mut copy = copy(received, queue, headers);
    put_reason(&mut copy.properties, ERROR, reason, frame_max);
    copy
}

/// A copy of a message that could not be read: its bytes and its headers as they came, and why.
pub(super) fn unread(
    received: &Received,
    queue: &str,
    reason: &str,
    frame_max: Option<usize>,
) -> Outgoing {
    let mut copy = copy(received, queue, received.properties.headers.clone());
    put_reason(&mut copy.properties, ERROR, reason, frame_max);
    copy
}

/// A copy of a message whose envelope does not fit a frame: its headers as they came. Where even
/// those leave no room for a reason, the largest are left out, and named.
pub(super) fn oversized(
    received: &Received,
    queue: &str,
    reason: &str,
    frame_max: usize,
) -> Outgoing {
    let mut copy = copy(received, queue, received.properties.headers.clone());
    let mut text = "its headers are too large for a copy".to_owned();
    while properties_frame_len(&copy.properties) + LEAST_REASON > frame_max {
        let headers = &mut copy.properties.headers;
        let largest = headers.iter().max_by_key(|(name, value)| name.len() + value_len(value));
        let Some(name) = largest.map(|(name, _)| name.clone()) else { break };
        headers.remove(&name);
        text += &format!(", {name:?} is left out");
    }
    put_reason(&mut copy.properties, ERROR, &format!("{text}: {reason}"), Some(frame_max));
    copy
}

fn copy(received: &Received, queue: &str, headers: HeaderTable) -> Outgoing {
    to_queue(queue, carried(received, headers), received.body.clone())
}

/// A copy of the message with these properties for that queue; `id` says what it is called where
/// its properties do not.
pub(crate) fn for_queue(
    queue: &str,
    properties: Properties,
    id: impl FnOnce() -> SmallString,
    body: Bytes,
) -> Outgoing {
    to_queue(queue, going_on(properties, id), body)
}

fn to_queue(queue: &str, properties: Properties, body: Bytes) -> Outgoing {
    Outgoing { exchange: "".into(), routing_key: queue.into(), mandatory: true, properties, body }
}

/// The properties of a message that goes on from one that has arrived.
fn carried(received: &Received, mut headers: HeaderTable) -> Properties {
    if !received.properties.headers.others().contains_key(REPLY_TO) {
        // The envelope has it from the property, which is carried on.
        headers.remove(REPLY_TO);
    }
    let arrived = &received.properties;
    let properties = Properties {
        content_type: arrived.content_type.clone(),
        content_encoding: arrived.content_encoding.clone(),
        headers,
        delivery_mode: arrived.delivery_mode,
        priority: arrived.priority,
        correlation_id: arrived.correlation_id.clone(),
        reply_to: arrived.reply_to.clone(),
        expiration: None,
        message_id: arrived.message_id.clone(),
        timestamp: arrived.timestamp,
        message_type: arrived.message_type.clone(),
        user_id: None,
        app_id: arrived.app_id.clone(),
        cluster_id: arrived.cluster_id.clone(),
    };
    going_on(properties, || received.envelope.id.clone())
}

/// What of these properties a message has that goes on from one that had them.
fn going_on(mut properties: Properties, id: impl FnOnce() -> SmallString) -> Properties {
    properties.headers.others_mut().retain(|name, _| !stays_behind(name));
    Properties {
        delivery_mode: Some(Properties::PERSISTENT),
        expiration: None,
        user_id: None,
        message_id: properties.message_id.take().or_else(|| Some(id()).filter(|id| fits(id))),
        ..properties
    }
}

impl Received {
    /// Has a message with another body carry on what a copy of this one would. Its id is its
    /// envelope's, and the body is in the form that it says itself.
    pub(crate) fn carry_over(&self, onward: &mut Outgoing) {
        let own = &mut onward.properties;
        let message_id = own.message_id.take().filter(|id| fits(id));
        let content_type = own.content_type.take();
        let headers = std::mem::take(&mut own.headers);
        onward.properties = Properties {
            message_id,
            content_type,
            content_encoding: None,
            ..carried(self, headers)
        };
    }
}

/// Somebody else's id may be too long for the property, which must not keep the message here.
fn fits(id: &str) -> bool {
    id.len() <= MAX_ID
}

fn stays_behind(name: &str) -> bool {
    matches!(name, "CC" | "BCC" | "x-death" | "x-delivery-count" | "x-acquired-count")
        || name.starts_with("x-first-death-")
        || name.starts_with("x-last-death-")
}

/// Puts the reason on, cut so that a person can read it and the properties still fit a frame.
pub(super) fn put_reason(
    properties: &mut Properties,
    name: &str,
    reason: &str,
    frame_max: Option<usize>,
) {
    properties.headers.remove(name);
    let mut bytes = reason.char_indices().nth(MAX_REASON).map_or(reason.len(), |(at, _)| at);
    if let Some(frame_max) = frame_max {
        let taken = properties_frame_len(properties) + name.len() + HEADER_OVERHEAD;
        bytes = reason.floor_char_boundary(bytes.min(frame_max.saturating_sub(taken)));
    }
    if bytes > 0 {
        properties.headers.insert(name.to_owned(), HeaderValue::from(&reason[..bytes]));
    }
}
