//! Checks every frame against amq-protocol, the codec of lapin.

use amq_protocol::{
    frame::{AMQPContentHeader, AMQPFrame, ProtocolVersion, WriteContext, gen_frame},
    protocol::{AMQPClass, BasicProperties, basic, channel, confirm, connection, exchange, queue},
    types::{AMQPValue, DecimalValue, FieldTable, ShortString},
};
use bytes::BytesMut;
use proptest::prelude::*;

use super::{
    control::{self, Control, Tuning},
    decode::{self, Method, Payload, tests::properties},
    encode,
    request::Request,
    split::Frame,
};
use crate::{
    envelope::{HeaderValue, Headers},
    transport::{
        BindTarget, BindingSpec, DIRECT_REPLY_TO, ExchangeSpec, ExchangeType, Outgoing, Properties,
        QueueSpec, Subscription,
    },
};

/// A method in the reference codec. Omitted arguments are zero.
macro_rules! method {
    ($class:ident :: $name:ident { $($field:ident: $value:expr),* $(,)? }) => {{
        #[allow(clippy::needless_update, reason = "some uses set every field")]
        let method = $class::$name { $($field: $value,)* ..Default::default() };
        class!($class)($class::AMQPMethod::$name(method))
    }};
}

macro_rules! class {
    (basic) => {
        AMQPClass::Basic
    };
    (channel) => {
        AMQPClass::Channel
    };
    (confirm) => {
        AMQPClass::Confirm
    };
    (connection) => {
        AMQPClass::Connection
    };
    (exchange) => {
        AMQPClass::Exchange
    };
    (queue) => {
        AMQPClass::Queue
    };
}

fn reference(frame: &AMQPFrame) -> Vec<u8> {
    gen_frame(frame)(WriteContext::from(Vec::new())).unwrap().write
}

fn encoded(encode: impl FnOnce(&mut BytesMut)) -> Vec<u8> {
    let mut out = BytesMut::new();
    encode(&mut out);
    out.into()
}

#[track_caller]
fn writes(channel: u16, encode: impl FnOnce(&mut BytesMut), method: AMQPClass) {
    assert_eq!(encoded(encode), reference(&AMQPFrame::Method(channel, method)));
}

#[track_caller]
fn reads(frame: &AMQPFrame, expected: Payload<'_>) {
    let bytes = reference(frame);
    let parsed = Frame::parse(&bytes).unwrap();
    assert_eq!(parsed.channel, frame.channel_id());
    assert_eq!(decode::read(parsed.kind, parsed.payload), Some(expected));
}

fn table(headers: &Headers) -> FieldTable {
    let mut table = FieldTable::default();
    for (name, item) in headers {
        table.insert(name.as_str().into(), value(item));
    }
    table
}

fn value(item: &HeaderValue) -> AMQPValue {
    match item.clone() {
        HeaderValue::Null => AMQPValue::Void,
        HeaderValue::Bool(flag) => AMQPValue::Boolean(flag),
        HeaderValue::I8(number) => AMQPValue::ShortShortInt(number),
        HeaderValue::U8(number) => AMQPValue::ShortShortUInt(number),
        HeaderValue::I16(number) => AMQPValue::ShortInt(number),
        HeaderValue::U16(number) => AMQPValue::ShortUInt(number),
        HeaderValue::I32(number) => AMQPValue::LongInt(number),
        HeaderValue::U32(number) => AMQPValue::LongUInt(number),
        HeaderValue::I64(number) => AMQPValue::LongLongInt(number),
        HeaderValue::F32(number) => AMQPValue::Float(number),
        HeaderValue::F64(number) => AMQPValue::Double(number),
        HeaderValue::Timestamp(number) => AMQPValue::Timestamp(number),

        HeaderValue::Decimal { scale, value } => {
            AMQPValue::DecimalValue(DecimalValue { scale, value })
        }
        HeaderValue::Text(text) => AMQPValue::LongString(text.into()),
        HeaderValue::OpaqueText(bytes) => AMQPValue::LongString(bytes.to_vec().into()),
        HeaderValue::Bytes(bytes) => AMQPValue::ByteArray(bytes.to_vec().into()),
        HeaderValue::List(items) => {
            AMQPValue::FieldArray(items.iter().map(value).collect::<Vec<_>>().into())
        }
        HeaderValue::Table(headers) => AMQPValue::FieldTable(table(&headers)),
    }
}

fn basic_properties(ours: &Properties) -> BasicProperties {
    let text = |text: Option<&str>| text.map(ShortString::from);
    let mut theirs = BasicProperties::default();
    macro_rules! set {
        ($setter:ident, $value:expr) => {
            if let Some(value) = $value {
                theirs = theirs.$setter(value);
            }
        };
    }
    set!(with_content_type, text(ours.content_type.as_deref()));
    set!(with_content_encoding, text(ours.content_encoding.as_deref()));
    set!(with_correlation_id, text(ours.correlation_id.as_deref()));
    set!(with_reply_to, text(ours.reply_to.as_deref()));
    set!(with_expiration, text(ours.expiration.as_deref()));
    set!(with_message_id, text(ours.message_id.as_deref()));
    set!(with_type, text(ours.message_type.as_deref()));
    set!(with_user_id, text(ours.user_id.as_deref()));
    set!(with_app_id, text(ours.app_id.as_deref()));
    set!(with_cluster_id, text(ours.cluster_id.as_deref()));
    set!(with_delivery_mode, ours.delivery_mode);
    set!(with_priority, ours.priority);
    set!(with_timestamp, ours.timestamp);
    set!(with_headers, (!ours.headers.is_empty()).then(|| table(&ours.headers)));
    theirs
}

/// Arbitrary arguments of each AMQP type.
#[derive(Debug)]
struct Arguments {
    channel: u16,
    texts: [String; 3],
    flags: [bool; 3],
    short: u16,
    long: u32,
    tag: u64,
    headers: Headers,
}

impl Arguments {
    fn texts(&self) -> [&str; 3] {
        self.texts.each_ref().map(String::as_str)
    }
}

prop_compose! {
    fn arguments()(
        channel in 1_u16..,
        texts in prop::array::uniform3("[a-z.ä😀]{0,63}|x{255}"),
        (flags, short, long, tag) in any::<([bool; 3], u16, u32, u64)>(),
        properties in properties(),
    ) -> Arguments {
        Arguments { channel, texts, flags, short, long, tag, headers: (*properties.headers).clone() }
    }
}

proptest! {
    #[test]
    fn methods_match_the_reference(arguments in arguments()) {
        connection_methods(&arguments);
        outgoing_channel_methods(&arguments);
        topology_methods(&arguments);
        incoming_channel_methods(&arguments);
    }

    #[test]
    fn messages_match_the_reference(
        arguments in arguments(),
        properties in properties(),
        body in prop::collection::vec(any::<u8>(), 0..400),
    ) {
        message(&arguments, properties, &body);
    }
}

#[test]
fn protocol_header_and_heartbeat_match_reference() {
    let header = AMQPFrame::ProtocolHeader(ProtocolVersion::amqp_0_9_1());
    assert_eq!(control::PROTOCOL_HEADER, reference(&header));
    let heartbeat = reference(&AMQPFrame::Heartbeat);
    assert_eq!(encoded(control::heartbeat), heartbeat);
    assert_eq!(control::read(Frame::parse(&heartbeat).unwrap()), Some(Control::Heartbeat));
}

fn connection_methods(arguments: &Arguments) {
    let Arguments { channel, short, long, ref headers, .. } = *arguments;
    let [a, b, _] = arguments.texts();
    let tuning = Tuning { channel_max: channel, frame_max: long, heartbeat: short };
    writes(
        0,
        |out| control::start_ok(out, headers, a, b),
        method!(connection::StartOk {
            client_properties: table(headers),
            mechanism: a.into(),
            response: b.into(),
            locale: "en_US".into()
        }),
    );
    writes(
        0,
        |out| control::tune_ok(out, tuning),
        method!(connection::TuneOk { channel_max: channel, frame_max: long, heartbeat: short }),
    );
    writes(0, |out| control::open(out, a), method!(connection::Open { virtual_host: a.into() }));
    writes(
        0,
        control::close,
        method!(connection::Close { reply_code: 200, reply_text: "OK".into() }),
    );
    writes(0, control::close_ok, method!(connection::CloseOk {}));
    writes(
        0,
        |out| control::update_secret(out, a),
        method!(connection::UpdateSecret { new_secret: a.into(), reason: "token renewal".into() }),
    );
    for (method, expected) in [
        (
            method!(connection::Start {
                version_minor: 9,
                server_properties: table(headers),
                mechanisms: a.into()
            }),
            Control::Start { properties: headers.clone(), mechanisms: a.into() },
        ),
        (method!(connection::Secure { challenge: a.into() }), Control::Secure),
        (
            method!(connection::Tune { channel_max: channel, frame_max: long, heartbeat: short }),
            Control::Tune(tuning),
        ),
        (method!(connection::OpenOk {}), Control::OpenOk),
        (
            method!(connection::Close { reply_code: short, reply_text: a.into() }),
            Control::Close { code: short, text: a.into() },
        ),
        (method!(connection::CloseOk {}), Control::CloseOk),
        (method!(connection::Blocked { reason: a.into() }), Control::Blocked(a.into())),
        (method!(connection::Unblocked {}), Control::Unblocked),
        (method!(connection::UpdateSecretOk {}), Control::UpdateSecretOk),
    ] {
        let bytes = reference(&AMQPFrame::Method(0, method));
        assert_eq!(control::read(Frame::parse(&bytes).unwrap()), Some(expected));
    }
}

fn outgoing_channel_methods(arguments: &Arguments) {
    let Arguments { channel: id, short, tag, flags: [flag, ..], .. } = *arguments;
    let [a, b, _] = arguments.texts();
    writes(id, |out| encode::channel_open(out, id), method!(channel::Open {}));
    writes(
        id,
        |out| encode::channel_close(out, id),
        method!(channel::Close { reply_code: 200, reply_text: "OK".into() }),
    );
    writes(id, |out| encode::channel_close_ok(out, id), method!(channel::CloseOk {}));
    writes(id, |out| encode::confirm_select(out, id), method!(confirm::Select {}));
    writes(
        id,
        |out| encode::basic_qos(out, id, short),
        method!(basic::Qos { prefetch_count: short }),
    );
    writes(
        id,
        |out| encode::basic_cancel(out, id, a),
        method!(basic::Cancel { consumer_tag: a.into() }),
    );
    writes(
        id,
        |out| encode::basic_ack(out, id, tag, flag),
        method!(basic::Ack { delivery_tag: tag, multiple: flag }),
    );
    writes(
        id,
        |out| encode::basic_nack(out, id, tag, flag),
        method!(basic::Nack { delivery_tag: tag, requeue: flag }),
    );
    writes(
        id,
        |out| encode::basic_nack_multiple(out, id, tag),
        method!(basic::Nack { delivery_tag: tag, multiple: true, requeue: true }),
    );
    writes(
        id,
        |out| encode::basic_reject(out, id, tag, flag),
        method!(basic::Reject { delivery_tag: tag, requeue: flag }),
    );
    writes(
        id,
        |out| encode::consume_replies(out, id, a),
        method!(basic::Consume {
            queue: DIRECT_REPLY_TO.into(),
            consumer_tag: a.into(),
            no_ack: true
        }),
    );
    let mut expected = table(&arguments.headers);
    expected.insert("x-priority".into(), AMQPValue::LongInt(0));
    let arguments = arguments.headers.clone();
    let subscription = Subscription { queue: b.into(), prefetch: 1, exclusive: flag, arguments };
    writes(
        id,
        |out| encode::basic_consume(out, id, a, &subscription),
        method!(basic::Consume {
            queue: b.into(),
            consumer_tag: a.into(),
            exclusive: flag,
            arguments: expected
        }),
    );
}

fn topology_methods(arguments: &Arguments) {
    let Arguments { channel, flags: [x, y, z], ref headers, .. } = *arguments;
    let [a, b, c] = arguments.texts();
    let exchange = ExchangeSpec {
        name: a.into(),
        kind: ExchangeType::Topic,
        durable: x,
        auto_delete: y,
        internal: z,
        arguments: headers.clone(),
    };
    let queue = QueueSpec {
        name: a.into(),
        durable: x,
        auto_delete: y,
        exclusive: z,
        arguments: headers.clone(),
    };
    let binding = BindingSpec {
        target: BindTarget::Queue(a.into()),
        exchange: b.into(),
        routing_key: c.into(),
        arguments: headers.clone(),
    };
    let of_exchange = BindingSpec { target: BindTarget::Exchange(a.into()), ..binding.clone() };
    for (request, method) in [
        (
            Request::bind(&of_exchange),
            method!(exchange::Bind {
                destination: a.into(),
                source: b.into(),
                routing_key: c.into(),
                arguments: table(headers)
            }),
        ),
        (
            Request::unbind(&of_exchange),
            method!(exchange::Unbind {
                destination: a.into(),
                source: b.into(),
                routing_key: c.into(),
                arguments: table(headers)
            }),
        ),
        (
            Request::declare_exchange(&exchange),
            method!(exchange::Declare {
                exchange: a.into(),
                kind: "topic".into(),
                durable: x,
                auto_delete: y,
                internal: z,
                arguments: table(headers)
            }),
        ),
        (
            Request::find_exchange(a),
            method!(exchange::Declare { exchange: a.into(), kind: "direct".into(), passive: true }),
        ),
        (Request::delete_exchange(a), method!(exchange::Delete { exchange: a.into() })),
        (
            Request::declare_queue(&queue),
            method!(queue::Declare {
                queue: a.into(),
                durable: x,
                auto_delete: y,
                exclusive: z,
                arguments: table(headers)
            }),
        ),
        (Request::find_queue(a), method!(queue::Declare { queue: a.into(), passive: true })),
        (
            Request::bind(&binding),
            method!(queue::Bind {
                queue: a.into(),
                exchange: b.into(),
                routing_key: c.into(),
                arguments: table(headers)
            }),
        ),
        (
            Request::unbind(&binding),
            method!(queue::Unbind {
                queue: a.into(),
                exchange: b.into(),
                routing_key: c.into(),
                arguments: table(headers)
            }),
        ),
        (Request::purge(a), method!(queue::Purge { queue: a.into() })),
        (Request::delete_queue(a), method!(queue::Delete { queue: a.into() })),
        (Request::ping(), method!(basic::Qos {})),
    ] {
        writes(channel, |out| request.write(out, channel), method);
    }
}

fn incoming_channel_methods(arguments: &Arguments) {
    let Arguments { channel, short, long, tag, flags: [x, y, _], .. } = *arguments;
    let [a, b, c] = arguments.texts();
    for (method, expected) in [
        (method!(channel::OpenOk {}), Method::Other),
        (
            method!(channel::Close { reply_code: short, reply_text: a.into() }),
            Method::Close { code: short, text: a.into() },
        ),
        (method!(channel::CloseOk {}), Method::CloseOk),
        (method!(confirm::SelectOk {}), Method::SelectOk),
        (method!(exchange::DeclareOk {}), Method::Done),
        (method!(exchange::DeleteOk {}), Method::Done),
        (method!(queue::BindOk {}), Method::Done),
        (method!(queue::UnbindOk {}), Method::Done),
        (method!(queue::DeleteOk { message_count: long }), Method::Done),
        (method!(queue::PurgeOk { message_count: long }), Method::Purged { messages: long }),
        (
            method!(queue::DeclareOk {
                queue: a.into(),
                message_count: long,
                consumer_count: !long
            }),
            Method::Queue { name: a.into(), messages: long, consumers: !long },
        ),
        (method!(basic::QosOk {}), Method::QosOk),
        (method!(basic::ConsumeOk { consumer_tag: a.into() }), Method::ConsumeOk),
        (method!(basic::Cancel { consumer_tag: a.into(), nowait: true }), Method::Cancel),
        (
            method!(basic::CancelOk { consumer_tag: a.into() }),
            Method::CancelOk { consumer_tag: a.into() },
        ),
        (method!(basic::Ack { delivery_tag: tag, multiple: x }), Method::Ack { tag, multiple: x }),
        (
            method!(basic::Nack { delivery_tag: tag, multiple: x, requeue: y }),
            Method::Nack { tag, multiple: x },
        ),
        (
            method!(basic::Return {
                reply_code: short,
                reply_text: a.into(),
                exchange: b.into(),
                routing_key: c.into()
            }),
            Method::Return {
                code: short,
                reason: a.into(),
                exchange: b.into(),
                routing_key: c.into(),
            },
        ),
        (
            method!(basic::Deliver {
                consumer_tag: a.into(),
                delivery_tag: tag,
                redelivered: x,
                exchange: b.into(),
                routing_key: c.into()
            }),
            Method::Deliver { tag, redelivered: x, exchange: b.into(), routing_key: c.into() },
        ),
    ] {
        reads(&AMQPFrame::Method(channel, method), Payload::Method(expected));
    }
}

fn message(arguments: &Arguments, properties: Properties, body: &[u8]) {
    let Arguments { channel, flags: [flag, ..], .. } = *arguments;
    let [a, b, _] = arguments.texts();
    let size = body.len() as u64;
    let publish =
        method!(basic::Publish { exchange: a.into(), routing_key: b.into(), mandatory: flag });
    let header = AMQPContentHeader {
        class_id: 60,
        body_size: size,
        properties: basic_properties(&properties),
    };
    let mut frames = vec![AMQPFrame::Method(channel, publish), AMQPFrame::Header(channel, header)];
    reads(&frames[1], Payload::Content { size, properties: properties.clone().into() });
    for part in body.chunks(120) {
        let frame = AMQPFrame::Body(channel, part.to_vec());
        reads(&frame, Payload::Body(part));
        frames.push(frame);
    }
    let body = body.to_vec().into();
    let message = Outgoing {
        exchange: a.into(),
        routing_key: b.into(),
        mandatory: flag,
        is_copy: false,
        properties,
        body,
    };
    let expected: Vec<u8> = frames.iter().flat_map(reference).collect();
    let mut out = super::buffer::WriteBuffer::default();
    encode::publish(&mut out, channel, &message, 128);
    assert_eq!(out.to_vec(), expected);
}
