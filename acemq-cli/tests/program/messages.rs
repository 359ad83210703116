//! The `publish`, `consume` and `request` commands.

use std::{fs, sync::Arc};

use acemq::{Message, Queue, codec::RawBytes};
use serde_json::{Value, json};

use crate::{
    broker::{Broker, on_every_broker},
    support::{Finish as _, Run as _},
};

const THREADS: &str = "a runtime that goes on while the program is waited for";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn publish_and_consume_keep_every_envelope_field() {
    on_every_broker("fields", async |broker: Arc<Broker>| {
        let queue = &*broker.queue;
        let ended = broker
            .acemq(["publish", "--queue", queue, "--json", "{\"n\": 12345678901234567890123}"])
            .args(["--id", "o-1", "--type", "order.placed", "--message-version", "3"])
            .args(["--correlation-id", "c-1", "--causation-id", "b-1", "--claim", "s3://x"])
            .args(["--ordering-key", "order-1"])
            .args(["--reply-to", "answers", "-H", "tenant=acme", "-H", "tries:=3"])
            .args(["-H", "when:={\"$timestamp\": 99}", "--priority", "4", "--expiration", "1h"])
            .ended()
            .done();
        let receipt = &ended.objects()[0];
        assert_eq!(
            *receipt,
            json!({ "id": "o-1", "exchange": "", "routing_key": queue, "confirmed": true })
        );
        let ended = broker.acemq(["consume", queue, "--json"]).ended().done();
        let text = ended.text();
        assert!(text.contains("\"body\":{\"n\": 12345678901234567890123}"), "{text}");
        let message = &ended.objects()[0];
        for (field, value) in [
            ("id", json!("o-1")),
            ("type", json!("order.placed")),
            ("version", json!(3)),
            ("correlation_id", json!("c-1")),
            ("causation_id", json!("b-1")),
            ("ordering_key", json!("order-1")),
            ("claim", json!("s3://x")),
            ("reply_to", json!("answers")),
            ("attempt", json!(1)),
            (
                "headers",
                json!({
                    "acemq-reply-to": "answers",
                    "tenant": "acme",
                    "tries": 3,
                    "when": { "$timestamp": 99 },
                }),
            ),
            ("queue", json!(queue)),
            ("exchange", json!("")),
            ("content_type", json!("application/json")),
        ] {
            assert_eq!(message[field], value, "{field}");
        }
        assert!(message["origin"].as_str().unwrap().starts_with("acemq-cli@"), "{message}");
        assert_eq!(broker.ready().await, 0);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn properties_and_compression_survive_pipe() {
    on_every_broker("properties", async |broker: Arc<Broker>| {
        let queue = &*broker.queue;
        broker
            .acemq(["publish", "--queue", queue, "[1]", "--id", "o-1", "--compress", "gzip"])
            .args(["-P", "app-id=shop", "-P", "type=OrderPlaced", "-P", "timestamp=99"])
            .args(["-P", "cluster-id=eu", "--correlation-id", "c-1", "--standard-properties"])
            .ended()
            .done();
        let mut expected = json!({
            "app_id": "shop", "cluster_id": "eu", "content_encoding": "gzip",
            "content_type": "application/json", "correlation_id": "c-1", "delivery_mode": 2,
            "message_id": "o-1", "timestamp": 99, "type": "OrderPlaced",
        });
        let consume = || broker.acemq(["consume", queue, "--json", "-n", "1"]).ended().done();
        let first = consume();
        assert_eq!(first.objects()[0]["properties"], expected);

        let republish = || broker.acemq(["publish", "--envelopes", "-P", "app-id=archive"]);
        republish().fed(&first.stdout).done();
        let second = &consume().objects()[0];
        expected["app_id"] = json!("archive");
        assert_eq!(second["properties"], expected);
        assert!(second["body_base64"].as_str().unwrap().starts_with("H4sI"), "{second}");
        assert_eq!(second["body_base64"], first.objects()[0]["body_base64"]);

        republish().fed(&first.stdout).done();
        let text = broker.acemq(["consume", queue, "-n", "1"]).ended().done().text();
        for line in ["content-encoding=gzip", "timestamp=99", "app-id=archive"] {
            assert!(text.contains(&format!("  property    {line}\n")), "{text}");
        }
        assert_eq!(republish().args(["--compress", "gzip"]).fed(&first.stdout).code, Some(2));
        for invalid in ["priority=3", "timestamp=soon", "type"] {
            let ended = broker.acemq(["publish", "--queue", queue, "1", "-P", invalid]).ended();
            assert_eq!(ended.code, Some(2), "{}", ended.stderr);
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn publish_reads_files_stdin_and_lines() {
    on_every_broker("bodies", async |broker: Arc<Broker>| {
        let folder = tempfile::tempdir().unwrap();
        let queue = &*broker.queue;
        let file = |name: &str, body: &[u8]| {
            let path = folder.path().join(name);
            fs::write(&path, body).unwrap();
            path.to_str().unwrap().to_owned()
        };
        let (xml, noise) = (file("a.xml", b"<a/>"), file("noise", b"\xff\x00\x1b[2J"));
        let publish = ["publish", "--queue", queue];
        broker.acemq(publish).args(["--file", &xml, "--file", &noise]).ended().done();
        broker.acemq(publish).fed("{\"from\": \"input\"}").done();
        let ended =
            broker.acemq(publish).arg("--lines").fed("1\n\n{\"two\": 2}\r\n\"three\"").done();
        assert_eq!(ended.text(), "published 3 messages\n");
        broker
            .acemq(publish)
            .args(["--lines", "--content-type", "text/plain"])
            .fed("a line\n")
            .done();
        let messages = broker.acemq(["consume", queue, "--json"]).ended().done().objects();
        let of = |message: &Value| {
            let body = ["body", "body_text", "body_base64"].map(|field| message[field].clone());
            let body = body.into_iter().find(|body| !body.is_null()).unwrap();
            (message["content_type"].as_str().unwrap().to_owned(), body)
        };
        let messages: Vec<_> = messages.iter().map(of).collect();
        let expected = [
            ("application/xml", json!("<a/>")),
            ("application/octet-stream", json!("/wAbWzJK")),
            ("application/json", json!({ "from": "input" })),
            ("application/json", json!(1)),
            ("application/json", json!({ "two": 2 })),
            ("application/json", json!("three")),
            ("text/plain", json!("a line")),
        ];
        let expected = expected.map(|(content_type, body)| (content_type.to_owned(), body));
        assert_eq!(messages, expected);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn invalid_line_stops_publish_and_is_named() {
    on_every_broker("lines", async |broker: Arc<Broker>| {
        let queue = &*broker.queue;
        let ended = broker.acemq(["publish", "--queue", queue, "--lines"]).fed("1\n2\nthree\n4\n");
        assert_eq!(ended.code, Some(2), "{ended:?}");
        assert!(ended.stderr.contains("line 3 is not JSON"), "{ended:?}");
        assert!(ended.stderr.contains("published 2 messages before the failure"), "{ended:?}");
        assert_eq!(broker.ready().await, 2);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn consumed_json_republishes_unchanged() {
    on_every_broker("again", async |broker: Arc<Broker>| {
        let queue = &*broker.queue;
        let publish = ["publish", "--queue", queue];
        broker.acemq(publish).args(["-H", "n:=[1,null]", "{\"a\":\n 1.10}"]).ended().done();
        broker.acemq(publish).args(["--content-type", "text/csv", "a;b"]).ended().done();
        broker.acemq(publish).fed(b"\xff\x00").done();
        broker.acemq(publish).args(["--ordering-key", "order-1", "null"]).ended().done();
        let first = broker.acemq(["consume", queue, "--json"]).ended().done();
        let ended = broker.acemq(["publish", "--envelopes"]).fed(first.text()).done();
        assert_eq!(ended.text(), "published 4 messages\n");
        let again = broker.acemq(["consume", queue, "--json"]).ended().done();
        let without_times = |mut messages: Vec<Value>| {
            messages.iter_mut().for_each(|message| message["first_seen"] = Value::Null);
            messages
        };
        assert_eq!(without_times(again.objects()), without_times(first.objects()));
        let line = first.text().lines().next().unwrap().to_owned();
        assert!(line.contains("1.10"), "a number is passed on as it was written: {line}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn consume_count_takes_exactly_that_many() {
    on_every_broker("count", async |broker: Arc<Broker>| {
        let queue = &*broker.queue;
        broker.acemq(["publish", "--queue", queue, "--lines"]).fed("1\n2\n3\n4\n5\n").done();
        let ended = broker.acemq(["consume", queue, "--count", "2", "--body-only"]).ended().done();
        assert_eq!(ended.text(), "1\n2\n");
        broker.becomes_ready(3).await;
        let rest = broker.acemq(["consume", queue, "--json"]).ended().done().objects();
        let bodies: Vec<_> = rest.iter().map(|message| &message["body"]).collect();
        assert_eq!(bodies, [3, 4, 5]);
        assert!(rest.iter().all(|message| message["redelivered"] == false), "{rest:?}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn consume_peek_leaves_messages_in_queue() {
    on_every_broker("peek", async |broker: Arc<Broker>| {
        let queue = &*broker.queue;
        broker.acemq(["publish", "--queue", queue, "--lines"]).fed("1\n2\n3\n").done();
        let peek = ["consume", queue, "--peek", "--force", "--body-only"];
        let two = broker.acemq(peek).args(["--count", "2"]).ended().done();
        assert_eq!(two.text(), "1\n2\n");
        broker.becomes_ready(3).await;
        // Requeued messages may be reordered.
        let all = broker.acemq(peek).ended().done().text();
        let mut all: Vec<_> = all.lines().collect();
        all.sort_unstable();
        assert_eq!(all, ["1", "2", "3"]);
        broker.becomes_ready(3).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn not_found_exits_5_and_refused_exits_4() {
    on_every_broker("missing", async |broker: Arc<Broker>| {
        let missing = testkit::unique("missing");
        for arguments in [
            &["consume", &*missing][..],
            &["consume", &missing, "--peek"],
            &["publish", "--queue", &missing, "x"],
            &["publish", "--exchange", &missing, "x"],
        ] {
            let ended = broker.acemq([]).args(arguments).ended();
            assert_eq!(ended.code, Some(5), "{arguments:?}: {ended:?}");
            assert!(ended.stderr.contains(&missing), "{arguments:?}: {ended:?}");
        }
        assert!(broker.mq.inspect_queue(&missing).await.unwrap().is_none(), "none was made");
        let (scheme, rest) = broker.url().split_once("://").unwrap();
        let host = rest.rsplit_once('@').map_or(rest, |(_, host)| host);
        let mut command = broker.acemq(["consume", &broker.queue]);
        let ended = command.env("ACEMQ_URL", format!("{scheme}://nobody:s3cret@{host}")).ended();
        assert_eq!(ended.code, Some(4), "{ended:?}");
        assert!(!ended.stderr.contains("s3cret"), "{ended:?}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn names_and_headers_are_escaped_for_terminal() {
    on_every_broker("Größe 漢字 \u{1b}[31m queue ", async |broker: Arc<Broker>| {
        let queue = &*broker.queue;
        let body = "a\x1b]0;title\x07b\u{9b}2J\u{202e}c\nd";
        broker
            .acemq(["publish", "--queue", queue, "--content-type", "text/plain", body])
            .args(["-H", "evil\x1b[2J=\x1b[31mred\u{202e}", "--type", "t\x1b[1m", "--id", "i\r\n"])
            .ended()
            .done();
        for form in ["--color=never", "--json", "--color=always"] {
            let ended = broker.acemq(["consume", queue, "--peek", "--force", form]).ended().done();
            let text =
                ended.text().replace("\x1b[1m", "").replace("\x1b[2m", "").replace("\x1b[0m", "");
            let acts = |c: char| (c.is_control() && c != '\n') || c == '\u{202e}';
            // With colour, the only escape sequences are the CLI's own.
            let text = if form == "--color=always" { text.replace('\x1b', "") } else { text };
            assert!(!text.contains(acts), "{form}: {text:?}");
        }
        let ended = broker.acemq(["consume", queue, "--json"]).ended().done();
        let message = &ended.objects()[0];
        assert_eq!(message["body_text"], body);
        assert_eq!(message["headers"]["evil\x1b[2J"], "\x1b[31mred\u{202e}");
        assert_eq!(message["queue"], queue);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn large_body_is_shown_truncated_and_sent_whole() {
    on_every_broker("large", async |broker: Arc<Broker>| {
        let queue = &*broker.queue;
        let body = format!("\"{}\"", "x".repeat(14 << 20));
        broker.acemq(["publish", "--queue", queue]).fed(&body).done();
        let text = broker.acemq(["consume", queue, "--peek", "--force"]).ended().done().text();
        assert!(text.len() < 10_000 && text.contains("14.0 MiB in total"), "{}", text.len());
        let bytes = broker.acemq(["consume", queue, "--body-only"]).ended().done().stdout;
        assert!(bytes == format!("{body}\n").as_bytes(), "{} bytes", bytes.len());
        let ended = broker.acemq(["publish", "--queue", queue]).fed(vec![0xff; 130 << 20]);
        assert_eq!(ended.code, Some(1), "{ended:?}");
        assert!(
            ended.stderr.contains("help: put the payload into a claim-check store"),
            "{ended:?}"
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn request_prints_reply_or_exits_6_on_timeout() {
    on_every_broker("ask", async |broker: Arc<Broker>| {
        let queue = &*broker.queue;
        let ended = broker.acemq(["request", "--queue", queue, "1", "--timeout", "500ms"]).ended();
        assert_eq!(ended.code, Some(6), "{ended:?}");
        assert!(ended.stderr.contains("--timeout"), "{ended:?}");
        broker.mq.purge_queue(queue).await.unwrap();
        let responder = broker
            .mq
            .consumer::<Value>(queue)
            .declare(false)
            .respond(async |question: Message<Value>| {
                Ok::<_, acemq::HandlerError>(json!({ "of": question.payload(), "at": question.header("shop").and_then(|shop| shop.as_str()) }))
            })
            .await
            .expect(THREADS);
        let request = ["request", "--queue", queue, "{\"sku\": 7}", "-H", "shop=north"];
        let ended = broker.acemq(request).arg("--body-only").ended().done();
        assert_eq!(ended.text(), "{\"at\":\"north\",\"of\":{\"sku\":7}}\n");
        let ended = broker.acemq(request).args(["--json", "--direct-reply-to"]).ended().done();
        assert_eq!(ended.objects()[0]["body"]["of"]["sku"], 7);
        responder.close().await.unwrap();
    })
    .await;
}

/// Published by another client, without an AceMQ envelope.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and Python"]
async fn consume_shows_third_party_messages() {
    let python = testkit::python();
    on_every_broker("pika", async |broker: Arc<Broker>| {
        let queue = &*broker.queue;
        let script = r#"
import sys, pika
from datetime import datetime, timezone
from decimal import Decimal
connection = pika.BlockingConnection(pika.URLParameters(sys.argv[1]))
channel = connection.channel()
channel.confirm_delivery()
send = lambda body, **properties: channel.basic_publish(
    "", sys.argv[2], body, pika.BasicProperties(**properties))
send(b'{"id": 1}', content_type="application/json", message_id="m-1", headers={
    "text": "a", "number": 2**40, "truth": True, "list": [1, "b"], "table": {"c": None},
    "refund": Decimal("-1.5"),
    "decimal": Decimal("1.5"), "time": datetime.fromtimestamp(60, timezone.utc)})
send(b"\xff\xfe", headers={"x-acemq-attempt": "nonsense"})
send(b"plain")
connection.close()
"#;
        let made = std::process::Command::new(&python)
            .args(["-c", script, broker.url(), queue])
            .output()
            .unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        broker.becomes_ready(3).await;
        let text = broker.acemq(["consume", queue, "--peek", "--force"]).ended().done().text();
        assert!(text.contains("text=a") && text.contains("ff fe"), "{text}");
        let mut messages = broker.acemq(["consume", queue, "--json"]).ended().done().objects();
        // The broker adds this header when a message is requeued.
        let is_4_3 = testkit::is_rabbitmq_4_3(broker.url()).await;
        let count = if is_4_3 { "x-acquired-count" } else { "x-delivery-count" };
        messages[0]["headers"].as_object_mut().unwrap().remove(count);
        assert_eq!(messages[0]["id"], "m-1");
        assert_eq!(messages[0]["body"], json!({ "id": 1 }));
        assert_eq!(
            messages[0]["headers"],
            json!({
                "text": "a", "number": 1_u64 << 40, "truth": true, "list": [1, "b"],
                "table": { "c": null }, "decimal": { "$decimal": "1.5" }, "time": { "$timestamp": 60 },
                "refund": { "$decimal": "-1.5" },
            })
        );
        assert_eq!(messages[1]["body_base64"], "//4=");
        assert_eq!(messages[2]["content_type"], Value::Null);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn message_text_output_matches_snapshot() {
    on_every_broker("block", async |broker: Arc<Broker>| {
        let publisher = broker
            .mq
            .publisher::<bytes::Bytes>("", &*broker.queue)
            .codec(RawBytes::of_type("application/json"));
        let body = bytes::Bytes::from_static(b"{\"id\": \"o-1\"}");
        let send = publisher.send(&body).id("o-1").message_type("order.placed");
        send.correlation_id("c-1").header("tenant", "acme").await.unwrap();
        let text = broker.acemq(["consume", &broker.queue]).ended().done().text();
        let text = text.replace(&*broker.queue, "QUEUE");
        let lines = text.lines().map(|line| match line.trim_start().split_once(' ') {
            Some((name @ "origin", _)) => format!("  {name}        CLIENT@HOST"),
            Some((name @ "first", _)) => format!("  {name} seen    TIME"),
            _ => line.to_owned(),
        });
        insta::assert_snapshot!("a-message", lines.collect::<Vec<_>>().join("\n"));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn consume_reads_classic_queue() {
    on_every_broker("classic", async |broker: Arc<Broker>| {
        let classic = format!("{}.classic", broker.queue);
        broker.mq.declare_queue(&Queue::new(&*classic).classic()).await.unwrap();
        broker.acemq(["publish", "--queue", &classic, "1"]).ended().done();
        let ended = broker.acemq(["consume", &classic, "--body-only"]).ended().done();
        assert_eq!(ended.text(), "1\n");
        broker.mq.delete_queue(&classic).await.unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and Python"]
async fn request_to_pika_responder_prints_reply() {
    const RESPONDER: &str = r#"
import json, sys, pika
connection = pika.BlockingConnection(pika.URLParameters(sys.argv[1]))
channel = connection.channel()
channel.confirm_delivery()
method, asked, body = next(channel.consume(sys.argv[2], inactivity_timeout=60))
reply = [json.loads(body), asked.message_id, asked.content_type, asked.headers["tries"]]
channel.basic_publish("", asked.reply_to, json.dumps(reply), pika.BasicProperties(
    content_type="application/json",
    headers={"x-acemq-correlation": asked.headers["x-acemq-correlation"]}))
channel.basic_ack(method.delivery_tag)
connection.close()
"#;
    let python = testkit::python();
    on_every_broker("pika", async |broker: Arc<Broker>| {
        let queue = &*broker.queue;
        let mut responder = std::process::Command::new(&python);
        let responder = responder.args(["-c", RESPONDER, broker.url(), queue]).spawn().unwrap();
        let request = ["request", "--queue", queue, "7", "--id=r-1", "-Htries:=3", "--body-only"];
        let reply = broker.acemq(request).ended().done().text();
        assert_eq!(reply, "[7, \"r-1\", \"application/json\", 3]\n");
        responder.finish().done();
    })
    .await;
}
