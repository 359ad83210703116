//! Size checks before publishing.
//!
//! Oversized headers close the connection, an oversized body closes the channel, and a short string
//! over 255 bytes cannot be encoded. Checking first fails only the offending message.

mod methods;

pub(super) use self::methods::{check_binding, check_exchange, check_queue, check_subscription};
pub(crate) use self::methods::{check_exchange_name, check_queue_name};
use super::{Limits, Outgoing, Properties};
use crate::{
    envelope::{HeaderValue, Headers},
    error::{Error, ErrorDetail, ErrorKind, Result},
    util::counted,
};

/// Frame type, channel, length and end marker.
const FRAME_OVERHEAD: usize = 8;
/// Class, weight and body size, before the properties.
const CONTENT_HEADER: usize = 12;
const SHORT_STRING_MAX: usize = 255;

/// Rejects a message that would make the broker close the channel or connection, as far as the
/// client can know. `user` is `None` if only the broker knows it.
pub(super) fn check(message: &Outgoing, user: Option<&str>, limits: Limits) -> Result<()> {
    check_texts(message)?;
    let properties = &message.properties;
    if let (Some(claimed), Some(user)) = (&properties.user_id, user)
        && claimed != user
    {
        return Err(about(
            message,
            ErrorKind::Refused,
            &format!(
                "its user id is {claimed:?}, but the connection's user is {user:?}; remove the \
                 user id"
            ),
        ));
    }
    let header = properties_frame_len(properties);
    if header > limits.frame_max {
        return Err(about(
            message,
            ErrorKind::TooLarge,
            &format!(
                "its headers and properties take {header} bytes, but a frame holds {}; put large values into the body",
                limits.frame_max
            ),
        ));
    }
    if message.body.len() > limits.body_max && !message.is_copy {
        return Err(body_too_large(message, limits.body_max));
    }
    Ok(())
}

pub(super) fn body_too_large(message: &Outgoing, limit: usize) -> Error {
    let why = format!(
        "its body has {}, but the broker's limit is {limit}; use a claim check, or raise \
         max_message_size on the broker and any largest_body of the client",
        counted(message.body.len(), "byte")
    );
    about(message, ErrorKind::TooLarge, &why).with_detail(ErrorDetail::BodyTooLarge)
}

/// The size of the content header frame, in bytes.
pub(crate) fn properties_frame_len(properties: &Properties) -> usize {
    FRAME_OVERHEAD + CONTENT_HEADER + encoded_header_length(properties)
}

/// Checks the length of every short string.
pub(crate) fn check_texts(message: &Outgoing) -> Result<()> {
    let properties = &message.properties;
    let texts = [
        ("exchange", Some(&*message.exchange)),
        ("routing key", Some(&*message.routing_key)),
        ("message id", properties.message_id.as_deref()),
        ("correlation id", properties.correlation_id.as_deref()),
        ("content type", properties.content_type.as_deref()),
        ("content encoding", properties.content_encoding.as_deref()),
        ("type", properties.message_type.as_deref()),
        ("reply-to", properties.reply_to.as_deref()),
        ("expiration", properties.expiration.as_deref()),
        ("user id", properties.user_id.as_deref()),
        ("app id", properties.app_id.as_deref()),
        ("cluster id", properties.cluster_id.as_deref()),
    ];
    for (field, text) in texts {
        if let Some(text) = text {
            check_short(field, text).map_err(|why| about(message, ErrorKind::TooLarge, &why))?;
        }
    }
    check_names(properties.headers.others())
        .map_err(|why| about(message, ErrorKind::TooLarge, &why))
}

fn check_short(field: &str, text: &str) -> Result<(), String> {
    if text.len() > SHORT_STRING_MAX {
        return Err(format!(
            "its {field} has {} bytes; at most {SHORT_STRING_MAX} are allowed",
            text.len()
        ));
    }
    Ok(())
}

fn check_names(table: &Headers) -> Result<(), String> {
    for (name, value) in table {
        if name.len() > SHORT_STRING_MAX {
            let start: String = name.chars().take(40).collect();
            return Err(format!(
                "the header name {start:?}… has {} bytes; at most {SHORT_STRING_MAX} are allowed",
                name.len()
            ));
        }
        check_names_within(value)?;
    }
    Ok(())
}

fn check_names_within(value: &HeaderValue) -> Result<(), String> {
    match value {
        HeaderValue::Table(table) => check_names(table),
        HeaderValue::List(items) => items.iter().try_for_each(check_names_within),
        _ => Ok(()),
    }
}

/// An error about one message, naming its id, exchange and routing key.
pub(super) fn about(message: &Outgoing, kind: ErrorKind, why: &str) -> Error {
    let shorten = |text: &str| text.chars().take(255).collect::<String>();
    let id = shorten(message.properties.message_id.as_deref().unwrap_or("without id"));
    let exchange = shorten(&message.exchange);
    let key = shorten(&message.routing_key);
    Error::new(
        kind,
        format!(
            "cannot publish message {id} to exchange {exchange:?} with routing key {key:?}: {why}"
        ),
    )
    .with_message_id(id)
    .with_exchange(exchange)
    .with_routing_key(key)
}

/// The encoded size of the properties, including their flags.
fn encoded_header_length(properties: &Properties) -> usize {
    let flags = 2;
    let texts = [
        properties.content_type.as_deref(),
        properties.content_encoding.as_deref(),
        properties.reply_to.as_deref(),
        properties.expiration.as_deref(),
        properties.message_id.as_deref(),
        properties.message_type.as_deref(),
        properties.user_id.as_deref(),
        properties.app_id.as_deref(),
        properties.cluster_id.as_deref(),
    ];
    let correlation_id = properties.correlation_id.as_deref().map(str::as_bytes);
    let correlation_id = properties.binary_correlation_id.as_deref().or(correlation_id);
    let texts = texts.into_iter().flatten().map(str::as_bytes).chain(correlation_id);
    let texts: usize = texts.map(|text| 1 + text.len()).sum();
    let numbers = properties.delivery_mode.map_or(0, |_| 1)
        + properties.priority.map_or(0, |_| 1)
        + properties.timestamp.map_or(0, |_| 8);
    let headers = if properties.headers.is_empty() { 0 } else { properties.headers.encoded_len() };
    flags + texts + numbers + headers
}
