//! Entry points to private parsers for the targets in `tools/fuzz/`. Not part of the API.
//!
//! Each function accepts arbitrary bytes and panics if an invariant is violated. The tests run them
//! on the saved corpus, so they are compiled whenever the parsers are.
#![expect(clippy::expect_used, reason = "a fuzz target reports failures by panicking")]

use std::time::UNIX_EPOCH;

use crate::{
    Client,
    envelope::{self, ReadContext},
    handler::{Received, copies::for_queue},
    pipeline, saga, scheduler,
    transport::{check_texts, fuzzing as amqp},
    util::clock::Clock,
};

/// Parses a stream of frames from the broker and assembles deliveries.
pub fn amqp_stream(input: &[u8]) {
    amqp::stream(input);
}

/// Parses the broker's side of the connection handshake.
pub fn amqp_handshake(input: &[u8]) {
    amqp::handshake(input);
}

/// Parses one frame from its type and payload.
pub fn amqp_frame(input: &[u8]) {
    amqp::frame(input);
}

/// Parses a broker URL, and a password within one.
pub fn amqp_address(input: &[u8]) {
    amqp::address(&String::from_utf8_lossy(input));
}

/// Parses a header table. Its envelope must round-trip, and a copy must be publishable.
pub fn envelope(input: &[u8]) {
    let Some(received) = received(input) else { return };
    let _ = (received.envelope.age(UNIX_EPOCH), received.envelope.next_attempt());
    let mut properties = received.properties.clone();
    properties.headers = envelope::write(&received.envelope);
    let again = envelope::write(&envelope::read(&properties.headers, ReadContext::default()));
    // Compared as text, because NaN is not equal to itself.
    assert_eq!(format!("{again:?}"), format!("{:?}", properties.headers));
    let id = || received.envelope.id.clone();
    check_texts(&for_queue("queue", *properties, id, received.body.clone())).expect("it fits");
}

/// Follows the routing slip in a header table.
pub fn routing_slip(client: &Client, input: &[u8]) {
    if let Some(received) = received(input) {
        pipeline::fuzzing::follow(client, received.envelope);
    }
}

/// Delivers a header table to the scheduler.
pub fn scheduled(input: &[u8]) {
    if let Some(received) = received(input) {
        scheduler::fuzzing::deliver(&received);
    }
}

/// Resumes a durable saga from its stored journal.
pub fn saga_journal(input: &[u8]) {
    saga::fuzzing::resume(&String::from_utf8_lossy(input));
}

/// Stores a body and a key as the portable stores do. Both must be recoverable, or the key hashed.
#[cfg(feature = "portable")]
pub fn portable_key(input: &[u8]) {
    use crate::portable::encoding;

    let text = encoding::text(input);
    assert!(text.bytes().all(|byte| matches!(byte, b' '..=b'~') && !b"'?\\".contains(&byte)));
    assert_eq!(encoding::to_bytes(&text), input);

    let key = String::from_utf8_lossy(input);
    assert!(encoding::to_bytes(&key).len() <= key.len());
    let stored = encoding::key(&key);
    assert!(stored.len() <= encoding::KEY_WIDTH);
    assert!(stored.bytes().all(|byte| byte.is_ascii_graphic() && !byte.is_ascii_uppercase()));
    match stored.strip_prefix("%h") {
        Some(hash) => assert_eq!(hash, crate::util::sha256_hex(key.as_bytes())),
        None => assert_eq!(encoding::to_bytes(&stored), key.as_bytes()),
    }
}

fn received(table: &[u8]) -> Option<Received> {
    Some(Received::read(amqp::delivery(table)?, "queue".into(), Clock::start()))
}

#[cfg(test)]
mod tests {
    use base64::{Engine as _, engine::general_purpose::STANDARD};

    use super::*;

    fn replay(target: &str, check: impl Fn(&[u8])) {
        let path = format!("{}/../tools/fuzz/seeds/{target}.base64", env!("CARGO_MANIFEST_DIR"));
        let seeds = std::fs::read_to_string(&path).unwrap();
        assert!(!seeds.is_empty(), "{path} is empty");
        seeds.lines().for_each(|line| check(&STANDARD.decode(line).unwrap()));
    }

    #[tokio::test]
    async fn private_parsers_pass_fuzz_corpus() {
        let client = crate::connect("memory://fuzzing").await.unwrap();
        replay("amqp_stream", amqp_stream);
        replay("amqp_handshake", amqp_handshake);
        replay("amqp_frame", amqp_frame);
        replay("amqp_address", amqp_address);
        replay("envelope", envelope);
        replay("routing_slip", |input| routing_slip(&client, input));
        replay("scheduled", scheduled);
        replay("saga_journal", saga_journal);
        #[cfg(feature = "portable")]
        replay("portable_key", portable_key);
    }
}
