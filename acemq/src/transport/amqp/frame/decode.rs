//! Decodes channel frames (AMQP 0-9-1 section 4.2, with RabbitMQ's field types).

use std::borrow::Cow;

use bytes::Bytes;

use crate::{
    envelope::{HeaderTable, HeaderValue, Headers, KnownHeader, Scalar, escaped},
    transport::Properties,
    util::sha256_hex,
};

/// Deeper tables and lists stay raw bytes. A frame can nest 26,000, which would overflow the stack.
const MAX_DEPTH: usize = 64;

/// A channel method from the broker.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Method<'a> {
    SelectOk,
    QosOk,
    ConsumeOk,
    CancelOk {
        consumer_tag: Cow<'a, str>,
    },
    CloseOk,
    Ack {
        tag: u64,
        multiple: bool,
    },
    Nack {
        tag: u64,
        multiple: bool,
    },
    Return {
        code: u16,
        reason: Cow<'a, str>,
        exchange: Cow<'a, str>,
        routing_key: Cow<'a, str>,
    },
    Deliver {
        tag: u64,
        redelivered: bool,
        exchange: Cow<'a, str>,
        routing_key: Cow<'a, str>,
    },
    /// The broker ends a subscription.
    Cancel,
    /// The broker closes the channel.
    Close {
        code: u16,
        text: Cow<'a, str>,
    },
    /// A reply without arguments of interest.
    Done,
    /// `queue.declare-ok`.
    Queue {
        name: Cow<'a, str>,
        messages: u32,
        consumers: u32,
    },
    /// `queue.purge-ok`.
    Purged {
        messages: u32,
    },
    Other,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Payload<'a> {
    Method(Method<'a>),
    Content { size: u64, properties: Box<Properties> },
    Body(&'a [u8]),
}

/// Decodes a frame's payload, or returns `None` if it is malformed.
pub(crate) fn read(kind: u8, payload: &[u8]) -> Option<Payload<'_>> {
    let mut rest = Reader(payload);
    Some(match kind {
        1 => Payload::Method(rest.method()?),
        2 => {
            // Class and weight.
            rest.take(4)?;
            Payload::Content { size: rest.u64()?, properties: rest.properties()? }
        }
        3 => Payload::Body(payload),
        _ => return None,
    })
}

/// Whether a method is `channel.open-ok`.
pub(crate) fn is_channel_open_ok(method: &[u8]) -> bool {
    matches!(method, [0, 20, 0, 11, ..])
}

/// Whether a method is a `channel.close` caused by an expired OAuth 2 token.
pub(crate) fn reports_expired_token(method: &[u8]) -> bool {
    let [0, 20, 0, 40, arguments @ ..] = method else { return false };
    let mut rest = Reader(arguments);
    rest.u16() == Some(403)
        && rest.short().is_some_and(|text| text.contains("JWT token has expired"))
}

/// A cursor over a payload.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    fn method(&mut self) -> Option<Method<'a>> {
        Some(match (self.u16()?, self.u16()?) {
            (20, 40) => Method::Close { code: self.u16()?, text: self.short()? },
            (20, 41) => Method::CloseOk,
            // Exchanges declared, deleted, bound and unbound; queues bound, deleted and unbound.
            (40, 11 | 21 | 31 | 51) | (50, 21 | 41 | 51) => Method::Done,
            (50, 11) => {
                Method::Queue { name: self.short()?, messages: self.u32()?, consumers: self.u32()? }
            }
            (50, 31) => Method::Purged { messages: self.u32()? },
            (60, 11) => Method::QosOk,
            (60, 21) => Method::ConsumeOk,
            (60, 30) => Method::Cancel,
            (60, 31) => Method::CancelOk { consumer_tag: self.short()? },
            (60, 50) => Method::Return {
                code: self.u16()?,
                reason: self.short()?,
                exchange: self.short()?,
                routing_key: self.short()?,
            },
            (60, 60) => {
                // Skips the consumer tag: a channel serves only one subscription.
                self.short_bytes()?;
                Method::Deliver {
                    tag: self.u64()?,
                    redelivered: self.u8()? & 1 == 1,
                    exchange: self.short()?,
                    routing_key: self.short()?,
                }
            }
            (60, 80) => Method::Ack { tag: self.u64()?, multiple: self.u8()? & 1 == 1 },
            (60, 120) => Method::Nack { tag: self.u64()?, multiple: self.u8()? & 1 == 1 },
            (85, 11) => Method::SelectOk,
            _ => Method::Other,
        })
    }

    /// The properties in the order of their flags, from the highest bit down.
    fn properties(&mut self) -> Option<Box<Properties>> {
        let flags = self.u16()?;
        let has = |bit: u16| flags & (1 << bit) != 0;
        let mut properties = Box::<Properties>::default();
        macro_rules! read {
            ($($bit:literal $field:ident $read:ident)*) => {$(
                if has($bit) {
                    properties.$field = Some(self.$read()?);
                }
            )*};
        }
        read!(15 content_type text 14 content_encoding text);
        if has(13) {
            self.header_table(&mut properties.headers)?;
        }
        read!(12 delivery_mode u8 11 priority u8);
        if has(10) {
            let bytes = Self(self.0).short_bytes()?;
            properties.binary_correlation_id = str::from_utf8(bytes).is_err().then(|| bytes.into());
        }
        read!(
            10 correlation_id text 9 reply_to text 8 expiration text 7 message_id text
            6 timestamp u64 5 message_type text 4 user_id text 3 app_id text 2 cluster_id text
        );
        Some(properties)
    }

    fn header_table(&mut self, headers: &mut HeaderTable) -> Option<()> {
        let mut items = Self(self.long()?);
        while !items.0.is_empty() {
            let mut ahead = Self(items.0);
            if let Some(known) = KnownHeader::named(ahead.short_bytes()?)
                && let Some(value) = ahead.scalar()
            {
                headers.put(known, value);
                items = ahead;
            } else {
                headers.insert(items.text()?, items.value(1)?);
            }
        }
        Some(())
    }

    /// Also returns `None` for valid values of other types.
    fn scalar(&mut self) -> Option<Scalar> {
        Some(match self.u8()? {
            b'S' => Scalar::Text(str::from_utf8(self.long()?).ok()?.into()),
            b'I' => Scalar::I32(self.array().map(i32::from_be_bytes)?),
            b'l' | b'L' => Scalar::I64(self.array().map(i64::from_be_bytes)?),
            _ => return None,
        })
    }

    pub(super) fn table(&mut self, depth: usize) -> Option<Headers> {
        let mut items = Self(self.long()?);
        let mut headers = Headers::new();
        while !items.0.is_empty() {
            let name = items.text()?;
            headers.insert(name, items.value(depth)?);
        }
        Some(headers)
    }

    fn value(&mut self, depth: usize) -> Option<HeaderValue> {
        Some(match self.u8()? {
            b'V' => HeaderValue::Null,
            b't' => HeaderValue::Bool(self.u8()? != 0),
            b'b' => HeaderValue::I8(self.array().map(i8::from_be_bytes)?),
            b'B' => HeaderValue::U8(self.u8()?),
            b's' | b'U' => HeaderValue::I16(self.array().map(i16::from_be_bytes)?),
            b'u' => HeaderValue::U16(self.u16()?),
            b'I' => HeaderValue::I32(self.array().map(i32::from_be_bytes)?),
            b'i' => HeaderValue::U32(self.u32()?),
            b'l' | b'L' => HeaderValue::I64(self.array().map(i64::from_be_bytes)?),
            b'f' => HeaderValue::F32(self.array().map(f32::from_be_bytes)?),
            b'd' => HeaderValue::F64(self.array().map(f64::from_be_bytes)?),
            b'D' => HeaderValue::Decimal { scale: self.u8()?, value: self.u32()? },
            b'T' => HeaderValue::Timestamp(self.u64()?),
            b'S' => {
                let text = self.long()?;
                match std::str::from_utf8(text) {
                    Ok(text) => HeaderValue::Text(text.to_owned()),
                    Err(_) => HeaderValue::OpaqueText(Bytes::copy_from_slice(text)),
                }
            }
            b'x' => HeaderValue::Bytes(Bytes::copy_from_slice(self.long()?)),
            b'A' | b'F' if depth >= MAX_DEPTH => {
                HeaderValue::Bytes(Bytes::copy_from_slice(self.long()?))
            }
            b'A' => {
                let mut items = Self(self.long()?);
                let mut list = Vec::new();
                while !items.0.is_empty() {
                    list.push(items.value(depth + 1)?);
                }
                HeaderValue::List(list)
            }
            b'F' => HeaderValue::Table(self.table(depth + 1)?),
            _ => return None,
        })
    }

    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_be_bytes)
    }

    pub(super) fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_be_bytes)
    }

    pub(super) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    pub(super) fn long(&mut self) -> Option<&'a [u8]> {
        let length = self.u32()?;
        self.take(usize::try_from(length).ok()?)
    }

    fn short_bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.u8()?;
        self.take(length.into())
    }

    pub(super) fn short(&mut self) -> Option<Cow<'a, str>> {
        self.short_bytes().map(String::from_utf8_lossy)
    }

    /// Reads a property or header name. The result must fit a short string, or the message could
    /// not be retried or dead-lettered.
    fn text<T: for<'text> From<&'text str>>(&mut self) -> Option<T> {
        let bytes = self.short_bytes()?;
        let text = escaped(bytes);
        if text.len() > u8::MAX.into() {
            return Some(T::from(&sha256_hex(bytes)));
        }
        Some(T::from(&text))
    }
}

#[cfg(test)]
pub(super) mod tests;
