//! Invariants of the parsers for arbitrary input.
#![expect(clippy::expect_used, reason = "a panic is how a fuzzer is told")]

use bytes::Bytes;
use futures_util::FutureExt as _;

use super::{
    address::Address,
    connection::{handshake, token},
    error,
    frame::{
        FRAME_MIN,
        assembly::Assembly,
        buffer::WriteBuffer,
        decode::{self, Method, Payload},
        encode,
        split::Splitter,
    },
};
use crate::transport::{Delivery, Outgoing, Properties, check_texts, properties_frame_len};

/// A frame's type and payload.
type Frame = (u8, Vec<u8>);

/// Frames do not depend on the read size, which the first byte selects.
pub(crate) fn stream(input: &[u8]) {
    let Some((piece, bytes)) = input.split_first() else { return };
    let whole = split(bytes, usize::MAX);
    assert_eq!(split(bytes, usize::from(*piece) + 1), whole);
    let mut assembly = Assembly::default();
    for (kind, payload) in &whole.frames {
        match decode::read(*kind, payload) {
            Some(Payload::Method(method)) => assembly.begin(method),
            Some(Payload::Content { size, properties }) => {
                assembly.properties(size, properties);
            }
            Some(Payload::Body(part)) => {
                assembly.body(part);
            }
            None => assembly.clear(),
        }
    }
}

/// The handshake ends with usable limits or an error, and writes only whole frames.
pub(crate) fn handshake(input: &[u8]) {
    let address = Address::parse("amqp://host").expect("a valid URL");
    let mut socket = tokio::io::join(input, Vec::new());
    match handshake::run(&mut socket, &address, "fuzz").now_or_never().expect("no waiting") {
        Ok(negotiated) => {
            assert!((FRAME_MIN..=address.tuning.frame_max).contains(&negotiated.tuning.frame_max));
            assert_ne!(negotiated.tuning.channel_max, 0);
        }
        Err(failure) => drop(error::of_handshake(&address, None, failure)),
    }
    assert!(split(&socket.writer()[8..], usize::MAX).is_amqp);
}

/// Any close reason becomes an error, and decoded properties can be encoded again.
pub(crate) fn frame(input: &[u8]) {
    let Some((kind, payload)) = input.split_first() else { return };
    match decode::read(*kind, payload) {
        Some(Payload::Method(Method::Close { code, text })) => {
            assert!(error::of_reply("ask", code, &text).to_string().contains(&*text));
        }
        Some(Payload::Content { properties, .. }) => {
            let length = properties_frame_len(&properties);
            let once = written(*properties);
            assert_eq!(once.len() + 8, length, "the length that is checked before writing");
            assert_eq!(properties_of(&once).map(written), Some(once));
        }
        _ => {}
    }
}

/// No password appears in a formatted address or error.
pub(crate) fn address(text: &str) {
    const SECRET: &str = "s3cr3t";
    let shown = |address: &str| format!("{:?}", Address::parse(address));
    let with = |secret: &str| shown(&format!("amqp://user:{text}{secret}@host"));
    shown(text);
    token::expiry(text);
    assert!(!with(SECRET).contains(SECRET) || with("other").contains(SECRET));
}

/// A delivery whose header table has these fields.
pub(crate) fn delivery(fields: &[u8]) -> Option<Delivery> {
    const HEADERS_ONLY: [u8; 14] = [0, 60, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x20, 0];
    let length = u32::try_from(fields.len()).ok()?.to_be_bytes();
    let properties = properties_of(&[&HEADERS_ONLY[..], &length, fields].concat())?;
    let mut assembly = Assembly::default();
    let exchange = "".into();
    let routing_key = "queue".into();
    assembly.begin(Method::Deliver { tag: 1, redelivered: false, exchange, routing_key });
    assembly.properties(0, properties.into())
}

fn properties_of(content_header: &[u8]) -> Option<Properties> {
    match decode::read(2, content_header)? {
        Payload::Content { properties, .. } => Some(*properties),
        Payload::Method(_) | Payload::Body(_) => None,
    }
}

/// The content header of a message with these properties.
fn written(properties: Properties) -> Vec<u8> {
    let (exchange, routing_key) = Default::default();
    let body = Bytes::new();
    let message =
        Outgoing { exchange, routing_key, mandatory: true, is_copy: false, properties, body };
    check_texts(&message).expect("what came in a frame fits one");
    let mut out = WriteBuffer::default();
    encode::publish(&mut out, 1, &message, 4096);
    split(&out.to_vec(), usize::MAX).frames.remove(1).1
}

#[derive(Debug, PartialEq)]
struct Split {
    frames: Vec<Frame>,
    is_amqp: bool,
}

fn split(bytes: &[u8], piece: usize) -> Split {
    let mut splitter = Splitter::default();
    let mut frames = Vec::new();
    let is_amqp = bytes.chunks(piece).all(|piece| {
        splitter.feed(piece, |frame| frames.push((frame.kind, frame.payload.to_vec()))).is_ok()
    });
    Split { frames, is_amqp }
}
