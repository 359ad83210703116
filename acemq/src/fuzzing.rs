//! The ways to the private parsers for the targets in `tools/fuzz/`; no part of the API.
//!
//! Each function takes any bytes and panics if something that must hold does not. The tests run
//! them on the kept corpus, so they are compiled whenever the parsers are.
#![expect(clippy::expect_used, reason = "a panic is how a fuzzer is told")]

use std::time::UNIX_EPOCH;

use crate::{
    Client,
    envelope::{self, ReadContext},
    handler::{Received, copies::for_queue},
    pipeline, saga, scheduler,
    transport::{check_texts, fuzzing as amqp},
    util::clock::Clock,
};

/// What a broker sends: frames, and the deliveries that they are parts of.
pub fn amqp_stream(input: &[u8]) {
    amqp::stream(input);
}

/// The broker's side of the opening handshake.
pub fn amqp_handshake(input: &[u8]) {
    amqp::handshake(input);
}

/// The type and the payload of one frame.
pub fn amqp_frame(input: &[u8]) {
    amqp::frame(input);
}

/// The broker's address, and a password within one.
pub fn amqp_address(input: &[u8]) {
    amqp::address(&String::from_utf8_lossy(input));
}

/// A header table: its envelope is the same on a copy, and the copy can be sent.
pub fn envelope(input: &[u8]) {
    let Some(received) = received(input) else { return };
    let _ = (received.envelope.age(UNIX_EPOCH), received.envelope.next_attempt());
    let mut properties = received.properties.clone();
    properties.headers = envelope::write(&received.envelope);
    let again = envelope::write(&envelope::read(&properties.headers, ReadContext::default()));
    // As text, in which a NaN is equal to itself.
    assert_eq!(format!("{again:?}"), format!("{:?}", properties.headers));
    let id = || received.envelope.id.clone();
    check_texts(&for_queue("queue", properties, id, received.body.clone())).expect("it fits");
}

/// A header table that arrives at a step of a pipeline.
pub fn routing_slip(client: &Client, input: &[u8]) {
    if let Some(received) = received(input) {
        pipeline::fuzzing::follow(client, received.envelope);
    }
}

/// A header table that arrives at a scheduler.
pub fn scheduled(input: &[u8]) {
    if let Some(received) = received(input) {
        scheduler::fuzzing::deliver(&received);
    }
}

/// The state of a durable saga, as its row has it.
pub fn saga_journal(input: &[u8]) {
    saga::fuzzing::resume(&String::from_utf8_lossy(input));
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
    async fn the_private_parsers_pass_their_kept_corpus() {
        let client = crate::connect("memory://fuzzing").await.unwrap();
        replay("amqp_stream", amqp_stream);
        replay("amqp_handshake", amqp_handshake);
        replay("amqp_frame", amqp_frame);
        replay("amqp_address", amqp_address);
        replay("envelope", envelope);
        replay("routing_slip", |input| routing_slip(&client, input));
        replay("scheduled", scheduled);
        replay("saga_journal", saga_journal);
    }
}
