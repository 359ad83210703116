//! Handshakes that a default RabbitMQ does not produce.

use super::peer::method;
use crate::{
    error::{ErrorKind, Result},
    transport::{
        Transport as _,
        amqp::{address::Address, connection::handshake, error},
    },
};

fn start(mechanisms: &str) -> Vec<u8> {
    let prefix = [0, 9, 0, 0, 0, 0, 0, 0, 0, mechanisms.len() as u8];
    method(0, (10, 10), &[&prefix, mechanisms.as_bytes(), &[0; 4]].concat())
}

fn accept((channel_max, frame_max, heartbeat): (u16, u32, u16)) -> Vec<u8> {
    let tune = [&channel_max.to_be_bytes()[..], &frame_max.to_be_bytes(), &heartbeat.to_be_bytes()];
    [start("AMQPLAIN PLAIN"), method(0, (10, 30), &tune.concat()), method(0, (10, 41), &[0])]
        .concat()
}

async fn negotiate(query: &str, script: &[u8]) -> Result<(u16, u32, u16)> {
    let address = Address::parse(&format!("amqp://ada:hush@broker?{query}"))?;
    let result = handshake::run(&mut tokio::io::join(script, Vec::new()), &address, "test").await;
    let tuning = result.map_err(|failure| error::of_handshake(&address, None, failure))?.tuning;
    Ok((tuning.channel_max, tuning.frame_max, tuning.heartbeat))
}

#[tokio::test]
async fn tuning_takes_lower_limit_and_zero_defers() {
    for (query, broker, expected) in [
        ("", (2047, 8192, 60), (2047, 8192, 10)),
        ("", (0, 0, 0), (u16::MAX, 131_072, 10)),
        ("heartbeat=0&frame_max=0", (0, 0, 0), (u16::MAX, 1 << 20, 0)),
        ("heartbeat=0&channel_max=7&frame_max=4096", (2047, 8192, 60), (7, 4096, 60)),
    ] {
        assert_eq!(negotiate(query, &accept(broker)).await.unwrap(), expected, "{query}");
    }
}

#[tokio::test]
async fn handshake_failure_names_cause() {
    let challenge = [start("PLAIN"), method(0, (10, 20), &[0; 4])].concat();
    for (script, kind, cause) in [
        (challenge, ErrorKind::Authentication, "SASL challenge"),
        (start("AMQPLAIN"), ErrorKind::Authentication, "AMQPLAIN"),
        (start("PLAIN"), ErrorKind::Connect, "closed the connection"),
        (accept((1, 8, 0)), ErrorKind::Connect, "does not speak AMQP"),
        (b"HTTP/1.1 400".to_vec(), ErrorKind::Connect, "does not speak AMQP"),
        (vec![21, 3, 3, 0, 2, 2, 10], ErrorKind::Tls, "amqps://"),
    ] {
        let error = negotiate("", &script).await.unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
        assert!(error.to_string().contains(cause), "{error}");
        assert!(!format!("{error:?}").contains("hush"), "{error:?}");
    }
    let error = negotiate("frame_max=4096", &start("PLAIN")).await.unwrap_err();
    assert!(error.to_string().contains("frame_max is below 8192"), "{error}");
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn oversized_token_names_initial_frame_max() {
    let token = "t".repeat(9_000);
    for (_, url) in testkit::brokers() {
        let (_, host) = url.rsplit_once('@').unwrap();
        let transport = super::AmqpTransport::new(&format!("amqp://ada:{token}@{host}")).unwrap();
        let error = transport.dial(super::options()).await.unwrap_err().to_string();
        assert!(error.contains("initial_frame_max") && !error.contains("tttt"), "{error}");
    }
}

#[cfg(feature = "_management")]
#[test]
fn corrupted_handshakes_keep_the_fuzz_invariants() {
    let valid = accept((2047, 131_072, 60));
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..20_000 {
        let mut script = valid.clone();
        for _ in 0..random.usize(1..4) {
            script[random.usize(..valid.len())] = random.u8(..) >> random.u8(..8);
        }
        script.truncate(random.usize(..valid.len() * 4));
        crate::transport::fuzzing::handshake(&script);
    }
}
