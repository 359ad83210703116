//! Encodes channel frames (AMQP 0-9-1 sections 2.3.5 and 4.2).

use bytes::{BufMut as _, BytesMut};

use super::{BODY, END, HEADER, METHOD, OVERHEAD, buffer::WriteBuffer};
use crate::{
    envelope::{HeaderTable, HeaderValue, Headers, Scalar},
    transport::{DIRECT_REPLY_TO, Outgoing, Properties, STREAM_OFFSET, Subscription},
};

/// Room in bytes for the frames of most messages.
const TYPICAL_SIZE: usize = 1024;
/// Body frames of at least this many bytes are written from the message, without a copy.
const MIN_SHARED: usize = 4000;

const CHANNEL: u16 = 20;
pub(super) const BASIC: u16 = 60;
const CONFIRM: u16 = 85;

/// Writes `basic.publish` and its content. Names and the header table have been checked to fit.
pub(crate) fn publish(
    buffer: &mut WriteBuffer,
    channel: u16,
    message: &Outgoing,
    frame_max: usize,
) {
    let out = &mut buffer.tail;
    out.reserve(TYPICAL_SIZE);
    method(out, channel, (BASIC, 40), |out| {
        out.put_u16(0);
        short(out, &*message.exchange);
        short(out, &*message.routing_key);
        out.put_u8(message.mandatory.into());
    });
    frame(out, HEADER, channel, |out| {
        out.put_u16(BASIC);
        out.put_u16(0);
        out.put_u64(message.body.len() as u64);
        properties(out, &message.properties);
    });
    for part in message.body.chunks(frame_max - OVERHEAD) {
        if part.len() < MIN_SHARED {
            frame(&mut buffer.tail, BODY, channel, |out| out.put_slice(part));
            continue;
        }
        buffer.tail.put_u8(BODY);
        buffer.tail.put_u16(channel);
        buffer.tail.put_u32(part.len() as u32);
        buffer.share(message.body.slice_ref(part));
        buffer.tail.put_u8(END);
    }
}

pub(crate) fn channel_open(out: &mut BytesMut, channel: u16) {
    method(out, channel, (CHANNEL, 10), |out| out.put_u8(0));
}

pub(crate) fn channel_close_ok(out: &mut BytesMut, channel: u16) {
    method(out, channel, (CHANNEL, 41), |_| {});
}

pub(crate) fn channel_close(out: &mut BytesMut, channel: u16) {
    method(out, channel, (CHANNEL, 40), normal_close);
}

/// The arguments of a channel or connection close that no failed method caused.
pub(super) fn normal_close(out: &mut BytesMut) {
    out.put_u16(200);
    short(out, "OK");
    out.put_u32(0);
}

pub(crate) fn basic_qos(out: &mut BytesMut, channel: u16, prefetch: u16) {
    method(out, channel, (BASIC, 10), |out| {
        out.put_u32(0);
        out.put_u16(prefetch);
        // Per consumer, not global.
        out.put_u8(0);
    });
}

pub(crate) fn basic_consume(
    out: &mut BytesMut,
    channel: u16,
    consumer_tag: &str,
    subscription: &Subscription,
) {
    const EXCLUSIVE: u8 = 1 << 2;
    let arguments = &subscription.arguments;
    method(out, channel, (BASIC, 20), |out| {
        out.put_u16(0);
        short(out, &subscription.queue);
        short(out, consumer_tag);
        out.put_u8(if subscription.exclusive { EXCLUSIVE } else { 0 });
        if arguments.contains_key(STREAM_OFFSET) {
            table(out, arguments);
        } else {
            // Priority 0 is the default for queues, and streams refuse the argument. A stream would
            // otherwise accept this consumer and close the connection at its first nack.
            let mut arguments = arguments.clone();
            arguments.entry("x-priority".to_owned()).or_insert(HeaderValue::I32(0));
            table(out, &arguments);
        }
    });
}

/// Consumes direct replies, which need no acks.
pub(crate) fn consume_replies(out: &mut BytesMut, channel: u16, consumer_tag: &str) {
    const NO_ACK: u8 = 1 << 1;
    method(out, channel, (BASIC, 20), |out| {
        out.put_u16(0);
        short(out, DIRECT_REPLY_TO);
        short(out, consumer_tag);
        out.put_u8(NO_ACK);
        table(out, &Headers::new());
    });
}

pub(crate) fn basic_cancel(out: &mut BytesMut, channel: u16, consumer_tag: &str) {
    method(out, channel, (BASIC, 30), |out| {
        short(out, consumer_tag);
        out.put_u8(0);
    });
}

pub(crate) fn basic_ack(out: &mut BytesMut, channel: u16, tag: u64, multiple: bool) {
    method(out, channel, (BASIC, 80), |out| {
        out.put_u64(tag);
        out.put_u8(multiple.into());
    });
}

pub(crate) fn basic_reject(out: &mut BytesMut, channel: u16, tag: u64, requeue: bool) {
    method(out, channel, (BASIC, 90), |out| {
        out.put_u64(tag);
        out.put_u8(requeue.into());
    });
}

pub(crate) fn basic_nack(out: &mut BytesMut, channel: u16, tag: u64, requeue: bool) {
    const REQUEUE: u8 = 1 << 1;
    method(out, channel, (BASIC, 120), |out| {
        out.put_u64(tag);
        out.put_u8(if requeue { REQUEUE } else { 0 });
    });
}

/// Requeues every unsettled delivery up to `tag`.
pub(crate) fn basic_nack_multiple(out: &mut BytesMut, channel: u16, tag: u64) {
    const MULTIPLE_AND_REQUEUE: u8 = 0b11;
    method(out, channel, (BASIC, 120), |out| {
        out.put_u64(tag);
        out.put_u8(MULTIPLE_AND_REQUEUE);
    });
}

pub(crate) fn confirm_select(out: &mut BytesMut, channel: u16) {
    method(out, channel, (CONFIRM, 10), |out| out.put_u8(0));
}

pub(super) fn method(
    out: &mut BytesMut,
    channel: u16,
    (class, method): (u16, u16),
    arguments: impl FnOnce(&mut BytesMut),
) {
    frame(out, METHOD, channel, |out| {
        out.put_u16(class);
        out.put_u16(method);
        arguments(out);
    });
}

pub(super) fn frame(
    out: &mut BytesMut,
    kind: u8,
    channel: u16,
    payload: impl FnOnce(&mut BytesMut),
) {
    out.put_u8(kind);
    out.put_u16(channel);
    sized(out, payload);
    out.put_u8(END);
}

/// Writes what `content` writes, with its length in front.
fn sized(out: &mut BytesMut, content: impl FnOnce(&mut BytesMut)) {
    let start = out.len();
    out.put_u32(0);
    content(out);
    let length = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

/// The properties in the order of their flags, from the highest bit down.
fn properties(out: &mut BytesMut, properties: &Properties) {
    let start = out.len();
    out.put_u16(0);
    let mut flags = 0_u16;
    text(out, &mut flags, 15, properties.content_type.as_deref());
    text(out, &mut flags, 14, properties.content_encoding.as_deref());
    if !properties.headers.is_empty() {
        flags |= 1 << 13;
        header_table(out, &properties.headers);
    }
    if let Some(mode) = properties.delivery_mode {
        flags |= 1 << 12;
        out.put_u8(mode);
    }
    if let Some(priority) = properties.priority {
        flags |= 1 << 11;
        out.put_u8(priority);
    }
    match &properties.binary_correlation_id {
        Some(id) => {
            flags |= 1 << 10;
            short(out, id);
        }
        None => text(out, &mut flags, 10, properties.correlation_id.as_deref()),
    }
    text(out, &mut flags, 9, properties.reply_to.as_deref());
    text(out, &mut flags, 8, properties.expiration.as_deref());
    text(out, &mut flags, 7, properties.message_id.as_deref());
    if let Some(seconds) = properties.timestamp {
        flags |= 1 << 6;
        out.put_u64(seconds);
    }
    text(out, &mut flags, 5, properties.message_type.as_deref());
    text(out, &mut flags, 4, properties.user_id.as_deref());
    text(out, &mut flags, 3, properties.app_id.as_deref());
    text(out, &mut flags, 2, properties.cluster_id.as_deref());
    out[start..start + 2].copy_from_slice(&flags.to_be_bytes());
}

fn text(out: &mut BytesMut, flags: &mut u16, bit: u16, text: Option<&str>) {
    if let Some(text) = text {
        *flags |= 1 << bit;
        short(out, text);
    }
}

/// A short string, whose length fits a byte.
pub(super) fn short(out: &mut BytesMut, text: impl AsRef<[u8]>) {
    let text = text.as_ref();
    let length = u8::try_from(text.len()).unwrap_or(u8::MAX);
    out.put_u8(length);
    out.put_slice(&text[..length.into()]);
}

pub(super) fn long(out: &mut BytesMut, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

fn header_table(out: &mut BytesMut, headers: &HeaderTable) {
    sized(out, |out| {
        for (name, scalar) in headers.known() {
            short(out, name);
            match scalar {
                Scalar::Text(text) => text_value(out, text.as_bytes()),
                Scalar::I32(number) => value(out, &HeaderValue::I32(*number)),
                Scalar::I64(number) => value(out, &HeaderValue::I64(*number)),
            }
        }
        fields(out, headers.others());
    });
}

pub(super) fn table(out: &mut BytesMut, headers: &Headers) {
    sized(out, |out| fields(out, headers));
}

fn fields(out: &mut BytesMut, headers: &Headers) {
    for (name, item) in headers {
        short(out, name);
        value(out, item);
    }
}

/// RabbitMQ cannot parse short strings in tables, so text is long.
fn text_value(out: &mut BytesMut, text: &[u8]) {
    out.put_u8(b'S');
    long(out, text);
}

/// Writes a field with RabbitMQ's type tags.
fn value(out: &mut BytesMut, value: &HeaderValue) {
    match value {
        HeaderValue::Null => out.put_u8(b'V'),
        HeaderValue::Bool(value) => {
            out.put_u8(b't');
            out.put_u8((*value).into());
        }
        HeaderValue::I8(value) => {
            out.put_u8(b'b');
            out.put_i8(*value);
        }
        HeaderValue::U8(value) => {
            out.put_u8(b'B');
            out.put_u8(*value);
        }
        HeaderValue::I16(value) => {
            out.put_u8(b's');
            out.put_i16(*value);
        }
        HeaderValue::U16(value) => {
            out.put_u8(b'u');
            out.put_u16(*value);
        }
        HeaderValue::I32(value) => {
            out.put_u8(b'I');
            out.put_i32(*value);
        }
        HeaderValue::U32(value) => {
            out.put_u8(b'i');
            out.put_u32(*value);
        }
        HeaderValue::I64(value) => {
            out.put_u8(b'l');
            out.put_i64(*value);
        }
        HeaderValue::F32(value) => {
            out.put_u8(b'f');
            out.put_f32(*value);
        }
        HeaderValue::F64(value) => {
            out.put_u8(b'd');
            out.put_f64(*value);
        }
        HeaderValue::Decimal { scale, value } => {
            out.put_u8(b'D');
            out.put_u8(*scale);
            out.put_u32(*value);
        }
        HeaderValue::Text(text) => text_value(out, text.as_bytes()),
        HeaderValue::OpaqueText(bytes) => text_value(out, bytes),
        HeaderValue::Bytes(bytes) => {
            out.put_u8(b'x');
            long(out, bytes);
        }
        HeaderValue::Timestamp(seconds) => {
            out.put_u8(b'T');
            out.put_u64(*seconds);
        }
        HeaderValue::List(items) => {
            out.put_u8(b'A');
            sized(out, |out| items.iter().for_each(|item| self::value(out, item)));
        }
        HeaderValue::Table(headers) => {
            out.put_u8(b'F');
            table(out, headers);
        }
    }
}
