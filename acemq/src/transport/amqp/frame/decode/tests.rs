use std::assert_matches;

use bytes::BytesMut;
use proptest::prelude::*;

use super::*;
use crate::transport::{
    Outgoing,
    amqp::frame::{buffer::WriteBuffer, encode},
    properties_frame_len,
};

/// The frames that a message is written as.
fn frames(message: &Outgoing, frame_max: usize) -> Vec<(u8, Vec<u8>)> {
    let mut out = WriteBuffer::default();
    encode::publish(&mut out, 7, message, frame_max);
    let mut out = BytesMut::from(&out.to_vec()[..]);
    let mut frames = Vec::new();
    while !out.is_empty() {
        let size = u32::from_be_bytes(out[3..7].try_into().unwrap()) as usize;
        let frame = out.split_to(7 + size + 1);
        assert!(frame.len() <= frame_max);
        assert_eq!((frame[1], frame[2], frame[7 + size]), (0, 7, 0xCE));
        frames.push((frame[0], frame[7..7 + size].to_vec()));
    }
    frames
}

fn value() -> impl Strategy<Value = HeaderValue> {
    let leaf = prop_oneof![
        Just(HeaderValue::Null),
        any::<bool>().prop_map(HeaderValue::from),
        any::<i8>().prop_map(HeaderValue::from),
        any::<u8>().prop_map(HeaderValue::from),
        any::<i16>().prop_map(HeaderValue::from),
        any::<u16>().prop_map(HeaderValue::from),
        any::<i32>().prop_map(HeaderValue::from),
        any::<u32>().prop_map(HeaderValue::from),
        any::<i64>().prop_map(HeaderValue::from),
        (-1e6_f32..1e6).prop_map(HeaderValue::from),
        (-1e6_f64..1e6).prop_map(HeaderValue::from),
        (any::<u8>(), any::<u32>())
            .prop_map(|(scale, value)| HeaderValue::Decimal { scale, value }),
        any::<String>().prop_map(HeaderValue::from),
        prop::collection::vec(any::<u8>(), 0..20)
            .prop_map(|bytes| HeaderValue::Bytes(bytes.into())),
        any::<u64>().prop_map(HeaderValue::Timestamp),
    ];
    leaf.prop_recursive(3, 20, 4, |value| {
        prop_oneof![
            prop::collection::vec(value.clone(), 0..4).prop_map(HeaderValue::List),
            prop::collection::btree_map("[a-z]{0,9}", value, 0..4).prop_map(HeaderValue::Table),
        ]
    })
}

fn text() -> impl Strategy<Value = Option<String>> {
    prop::option::of("[a-zäß😀]{0,30}")
}

prop_compose! {
    pub(crate) fn properties()(
        texts in prop::array::uniform10(text()),
        headers in prop::collection::btree_map("[a-z-]{1,9}", value(), 0..5),
        (delivery_mode, priority) in any::<(Option<u8>, Option<u8>)>(),
        timestamp in any::<Option<u64>>(),
    ) -> Properties {
        let [content_type, content_encoding, correlation_id, reply_to, expiration, message_id,
            message_type, user_id, app_id, cluster_id] = texts;
        Properties {
            content_type: content_type.map(Into::into),
            headers: headers.into(),
            message_id: message_id.map(Into::into),
            content_encoding, delivery_mode, priority, correlation_id, reply_to, expiration,
            timestamp, message_type, user_id, app_id, cluster_id,
            binary_correlation_id: None,
        }
    }
}

proptest! {
    #[test]
    fn message_frames_round_trip(
        properties in properties(),
        body in (0..10_000_u32).prop_map(|n| (0..n).map(|i| (i % 251) as u8).collect::<Vec<_>>()),
    ) {
        let mut message =
            Outgoing::new(("".into(), "key".into()), "".into(), "".into(),
                Headers::new().into(), body.clone().into());
        message.properties = properties.clone();
        let frames = frames(&message, 4096);
        let size = body.len() as u64;
        prop_assert_eq!(read(frames[1].0, &frames[1].1), Some(Payload::Content { size, properties: properties.into() }));
        let bodies: Vec<u8> = frames[2..].iter().flat_map(|(_, part)| part.clone()).collect();
        prop_assert_eq!(bodies, body);
    }

    #[test]
    fn headers_of_any_type_survive_two_hops(
        headers in prop::collection::btree_map(
            "x-acemq-(id|type|attempt|first-seen|other)",
            prop_oneof![value(), Just(HeaderValue::OpaqueText(Bytes::from_static(b"\xff")))],
            0..5,
        ),
    ) {
        let to = ("".into(), "key".into());
        let mut message =
            Outgoing::new(to, "".into(), "".into(), headers.clone().into(), Bytes::new());
        for _hop in 0..2 {
            let (kind, frame) = &frames(&message, 65_536)[1];
            prop_assert_eq!(frame.len() + 8, properties_frame_len(&message.properties));
            let Some(Payload::Content { properties, .. }) = read(*kind, frame) else {
                panic!("no properties");
            };
            prop_assert_eq!(&*properties.headers, &headers);
            message.properties = *properties;
        }
    }

    #[test]
    fn arbitrary_frame_does_not_panic(
        kind in 0_u8..5,
        payload in prop::collection::vec(any::<u8>(), 0..200),
    ) {
        let _ = read(kind, &payload);
    }
}

#[test]
fn body_is_split_at_frame_max() {
    let body = Bytes::from((0..1000).map(|n| n as u8).collect::<Vec<u8>>());
    let message = Outgoing::new(
        ("exchange".into(), "key".into()),
        "m-1".into(),
        "text/plain".into(),
        Headers::new().into(),
        body.clone(),
    );
    let frames = frames(&message, 128);
    let bodies: Vec<&[u8]> =
        frames.iter().filter(|(kind, _)| *kind == 3).map(|(_, part)| &part[..]).collect();
    assert_eq!(bodies.len(), 9);
    assert_eq!(bodies.concat(), body);
}

#[test]
fn non_utf8_properties_stay_distinct_and_short() {
    let mut seen = std::collections::HashSet::new();
    for (length, byte) in (1..=u8::MAX).flat_map(|length| [(length, 0x80), (length, 0xFF)]) {
        let only_an_id = [vec![0, 1 << 7, length], vec![byte; length.into()]].concat();
        let id = Reader(&only_an_id).properties().unwrap().message_id.unwrap();
        assert!(id.len() <= 255 && seen.insert(String::from(id)), "{length} times {byte:x}");
    }
}

#[test]
fn slot_header_of_any_type_tag_reads_as_it_does_without_a_slot() {
    for tag in 0..=u8::MAX {
        let field = [tag, 0, 0, 0, 4, b'a', b'b', b'c', b'd'];
        let slot = Reader(&field).scalar().map(HeaderValue::from);
        let plain = Reader(&field).value(1).filter(|value| {
            matches!(value, HeaderValue::Text(_) | HeaderValue::I32(_) | HeaderValue::I64(_))
        });
        assert_eq!(slot, plain, "type {}", char::from(tag));
    }
}

#[test]
fn overly_nested_header_is_kept_as_bytes() {
    let nested = |depth: usize| {
        let mut value = Vec::new();
        for level in (0..depth).rev() {
            value.push(b'A');
            value.extend(u32::try_from(5 * level).unwrap().to_be_bytes());
        }
        value
    };
    let mut reader = nested(MAX_DEPTH - 1);
    reader.extend(b"V");
    let mut value = Reader(&reader).value(1).unwrap();
    let mut depth = 0;
    while let HeaderValue::List(mut items) = value {
        depth += 1;
        let Some(item) = items.pop() else { break };
        value = item;
    }
    assert_eq!(depth, MAX_DEPTH - 1);

    let deep = nested(26_000);
    let mut value = Reader(&deep).value(1).unwrap();
    while let HeaderValue::List(mut items) = value {
        value = items.pop().unwrap();
    }
    assert_matches!(value, HeaderValue::Bytes(_));
}
