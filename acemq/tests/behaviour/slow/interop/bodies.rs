//! Compression, charsets and loose content types.

use std::time::Duration;

use acemq::{
    Consumer, HandlerError, Message, RetryPolicy,
    codec::{AnyFormat, Compression, Decode, Decompress, LenientJson},
    pipeline::Pipeline,
};
use serde_json::{Value, json};
use testkit::eventually;
use tokio::{
    sync::mpsc::{UnboundedReceiver, unbounded_channel},
    time::timeout,
};

use super::peer::Peer;
use crate::{
    consumer::fixture::{Fixture, SOON},
    on_every_broker, on_every_rabbitmq,
};

const ORDER: &str = r#"{"customer":"Söderström"}"#;

fn order() -> Value {
    serde_json::from_str(ORDER).unwrap()
}

/// Reports each payload at its second attempt, which proves that copies stay readable.
async fn consume(
    fixture: &Fixture,
    codec: impl Decode<Value>,
) -> (Consumer, UnboundedReceiver<Value>) {
    let (sender, payloads) = unbounded_channel();
    let handler = move |message: Message<Value>| {
        std::future::ready(match message.attempt() {
            1 => Err(HandlerError::from("again")),
            _ => sender.send(message.into_payload()).map_err(|error| acemq::fatal(error).into()),
        })
    };
    let consumer = fixture.mq.consumer(&*fixture.queue).codec(codec);
    let policy = RetryPolicy::fixed(2, Duration::from_millis(1));
    (consumer.retry(policy).start(handler).await.unwrap(), payloads)
}

async fn next(payloads: &mut UnboundedReceiver<Value>, what: &str) -> Value {
    timeout(SOON, payloads.recv()).await.expect(what).unwrap()
}

async fn parked_reason(fixture: &Fixture) -> String {
    fixture.take(&fixture.parked()).await.envelope().error().unwrap().to_owned()
}

on_every_rabbitmq! {
    // promise: IO-4
    async fn compressed_bodies_decode_or_park_naming_encoding(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let (_consumer, mut payloads) = consume(&fixture, Decompress::new(AnyFormat).limit(1 << 20)).await;
        for mut peer in Peer::all(&broker) {
            let (supported, unsupported, named) = match peer.name {
                "pika" => (&["gzip", "deflate"][..], "bzip2", "'bzip2'"),
                "kombu" => (&["gzip", "zlib"][..], "lzma", "'application/x-lzma'"),
                _ => (&["gzip", "deflate", "raw"][..], "br", "'br'"),
            };
            let message = |text: &str, how| json!({ "key": fixture.queue, "text": text, "compress": how });
            peer.ask("publish", message(ORDER, unsupported)).await;
            let reason = parked_reason(&fixture).await;
            assert!(reason.contains(&format!("{named} is not supported")), "{reason}");
            for &how in supported {
                peer.ask("publish", message(ORDER, how)).await;
                assert_eq!(next(&mut payloads, how).await, order());
                peer.ask("publish", message(&format!("{}1", " ".repeat(1 << 20)), how)).await;
                let reason = parked_reason(&fixture).await;
                assert!(reason.contains("expands to more than 1048576 bytes"), "{reason}");
            }
        }
        fixture.mq.close().await.unwrap();
    }

    async fn plain_clients_read_compressed_publishes(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let publisher = fixture.mq.publisher::<Value>("", &*fixture.queue);
        for mut peer in Peer::all(&broker) {
            let formats = match peer.name {
                "kombu" => &[Compression::Kombu][..],
                _ => &[Compression::Gzip, Compression::Deflate],
            };
            for &format in formats {
                publisher.send(&order()).compress(format).await.unwrap();
                assert_eq!(peer.get(&fixture.queue).await["value"], order(), "{}", peer.name);
            }
        }
        fixture.mq.close().await.unwrap();
    }

    // promise: IO-5
    async fn byte_order_marks_and_charsets_are_read_by_default(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let (_consumer, mut payloads) = consume(&fixture, AnyFormat).await;
        let marked = format!("\u{feff}{ORDER}");
        for mut peer in Peer::all(&broker) {
            for (text, charset, properties) in [
                (&*marked, "utf-8", json!({})),
                (&*marked, "utf-16le", json!({})),
                (ORDER, "latin1", json!({ "content_type": "application/json; charset=ISO-8859-1" })),
                (ORDER, "latin1", json!({ "content_encoding": "latin1" })),
                (ORDER, "utf-16le", json!({ "content_encoding": "UTF-16LE" })),
            ] {
                let message = json!({ "key": fixture.queue, "text": text, "charset": charset, "properties": properties });
                let what = format!("{message} from {}", peer.name);
                peer.ask("publish", message).await;
                assert_eq!(next(&mut payloads, &what).await, order(), "{what}");
            }
        }
        fixture.mq.close().await.unwrap();
    }

    async fn lenient_json_reads_json_labelled_as_text_or_bytes(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let (_consumer, mut payloads) = consume(&fixture, LenientJson).await;
        for mut peer in Peer::all(&broker) {
            for label in ["text/plain", "application/octet-stream"] {
                let properties = json!({ "content_type": label });
                peer.ask("publish", json!({ "key": fixture.queue, "text": ORDER, "properties": properties })).await;
                assert_eq!(next(&mut payloads, label).await, order());
            }
        }
        fixture.mq.close().await.unwrap();
    }

    async fn pipeline_step_drops_compression_label(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let mut kombu = Peer::all(&broker).into_iter().nth(1).unwrap();
        let name = broker.pipeline(&["a", "b"]);
        let line = Pipeline::<Value>::builder(&fixture.mq, &*name);
        let line = line.step("a", async |order: Message<Value>| anyhow::Ok(Some(order.into_payload())));
        let line = line.last("b", async |_: Message<Value>| anyhow::Ok(()));
        let line = line.start().await.unwrap();
        line.step("b").unwrap().close().await.unwrap();
        kombu.ask("publish", json!({ "exchange": name, "key": "a", "text": ORDER, "compress": "gzip" })).await;
        assert_eq!(kombu.get(&format!("{name}.b")).await["value"], order());
        fixture.mq.close().await.unwrap();
    }
}

on_every_broker! {
    async fn mixed_size_batch_is_compressed_in_order(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let bodies = [1 << 20, 1, 1 << 16, 0].map(|length| json!("x".repeat(length)));
        for format in [Compression::Gzip, Compression::Deflate, Compression::Kombu] {
            let publisher = fixture.mq.publisher::<Value>("", &*fixture.queue).compress(format);
            publisher.send_all(&bodies).await.unwrap();
        }
        let (sender, mut messages) = unbounded_channel();
        let handler = move |message: Message<Value>| {
            std::future::ready(sender.send(message).map_err(|_| HandlerError::from(acemq::fatal("closed"))))
        };
        let consumer = fixture.mq.consumer(&*fixture.queue).start(handler).await.unwrap();
        eventually("all are handled", SOON, async || consumer.counters().acknowledged == 12).await;
        for body in bodies.iter().cycle().take(12) {
            let message = messages.recv().await.unwrap();
            assert!(message.payload() == body && message.body().len() < 2_000);
        }
        fixture.mq.close().await.unwrap();
    }
}
