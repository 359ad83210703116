//! Every operation of the driver contract.

use std::time::Duration;

use acemq::{
    Client, Exchange, HandlerError, Message, Queue, Topology, replay::QueuedMessage,
    topology::Overflow,
};
use serde_json::{Value, json};
use testkit::eventually;

use crate::driver::{Driver, SOON};

const MEMORY: &str = "memory://tck";

fn message(queue: &str, id: &str) -> Value {
    json!({ "exchange": "", "routingKey": queue, "body": { "id": id } })
}

fn consume(queue: &str) -> Value {
    json!({ "queue": queue, "handle": "h", "prefetch": 2 })
}

fn with(mut arguments: Value, name: &str, value: Value) -> Value {
    arguments[name] = value;
    arguments
}

/// Runs a test on the shared RabbitMQ 4 with a unique name, then deletes the objects that it is
/// known to create.
async fn on_broker(test: impl AsyncFnOnce(&mut Driver, &Client, &str)) {
    let url = testkit::amqp4_url();
    let (mq, name) = (acemq::connect(&*url).await.unwrap(), testkit::unique("tck"));
    let mut driver = Driver::begin(&url);
    test(&mut driver, &mq, &name).await;
    driver.finish();
    for queue in ["", ".a", ".b", ".c", ".tap", ".retry.35s"] {
        for suffix in ["", ".dlq", ".parked"] {
            mq.delete_queue(&format!("{name}{queue}{suffix}")).await.unwrap();
        }
    }
    mq.delete_exchange(&name).await.unwrap();
    mq.close().await.unwrap();
}

async fn first_of(mq: &Client, queue: &str) -> QueuedMessage {
    let is_there = async || mq.inspect_queue(queue).await.unwrap().unwrap().messages > 0;
    eventually(&format!("{queue} has a message"), SOON, is_there).await;
    mq.peek(queue).allow_requeue().messages().await.unwrap().remove(0)
}

fn full(name: &str) -> Queue {
    Queue::new(name).classic().max_length(0).overflow(Overflow::RejectPublish)
}

#[test]
fn driver_reports_bad_ops_and_allows_double_end() {
    let mut driver = Driver::start(MEMORY);
    let ops = driver.ok("hello", json!({}))["ops"].take();
    assert_eq!(ops.as_array().unwrap().len(), 16);
    assert_eq!(driver.kind("publish", message("q", "m")), "other");
    driver.ok("begin", json!({ "unknown": 1 }));
    assert_eq!(driver.kind("aiConsume", json!({})), "unsupported");
    assert_eq!(driver.kind("publish", message("nobody", "m")), "unroutable");
    driver.ok("publish", with(message("nobody", "m"), "mandatory", json!(false)));
    driver.ok("end", json!({}));
    driver.ok("end", json!({}));
    driver.finish();
}

#[tokio::test]
async fn consume_op_retries_deduplicates_and_has_metrics() {
    let mut driver = Driver::begin(MEMORY);
    let mut arguments = with(consume("q"), "retry", json!({ "maxAttempts": 3, "delayMs": 1 }));
    arguments["behaviour"] = json!({ "failFirst": { "m1": 2 }, "sleepMs": 1 });
    driver.ok("consume", with(arguments, "idempotent", json!(true)));
    let again = with(message("q", "m1"), "envelope", json!({ "id": "same" }));
    assert_eq!(driver.ok("publish", again.clone())["messageId"], "same");
    driver.handled(json!({ "m1": 3 })).await;
    driver.ok("publish", again);
    driver.ok("publish", message("q", "m2"));
    let tally = driver.handled(json!({ "m1": 3, "m2": 1 })).await;
    assert_eq!(
        [&tally["order"], &tally["redelivered"]],
        [&json!(["m1", "m1", "m1", "m2"]), &json!({})]
    );

    let metrics = driver.ok("metrics", json!({}));
    let is_retry =
        |it: &&Value| it["name"] == "acemq.consume.total" && it["tags"]["outcome"] == "retried";
    assert_eq!(metrics["samples"].as_array().unwrap().iter().filter(is_retry).count(), 2);
    assert!(metrics["names"].as_array().unwrap().contains(&json!("acemq.publish.duration")));
    driver.ok("begin", json!({}));
    // Only the new case's connections remain.
    assert_eq!(driver.ok("metrics", json!({}))["names"], json!(["acemq.connections"]));
    driver.finish();
}

#[tokio::test]
async fn schedule_outbox_and_claim_check_ops_reach_group() {
    let (mut driver, folder) = (Driver::begin(MEMORY), tempfile::tempdir().unwrap());
    let directory = folder.path().join("claims");
    driver.ok("claimCheck", json!({ "directory": directory, "thresholdBytes": 1 }));
    driver.ok("consumeGroup", with(consume("q"), "size", json!(2)));
    driver.ok("schedule", with(message("q", "later"), "delayMs", json!(100)));
    let record = with(message("q", "relayed"), "envelope", json!({ "id": "r-1" }));
    assert_eq!(driver.ok("outbox", record)["id"], "r-1");
    driver.ok("publish", message("q", "large"));
    driver.handled(json!({ "later": 1, "relayed": 1, "large": 1 })).await;
    let entries = std::fs::read_dir(directory).unwrap();
    assert_eq!(entries.filter(|entry| entry.as_ref().unwrap().path().is_file()).count(), 1);
    driver.finish();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn published_envelope_has_defaults_or_given_values() {
    on_broker(async |driver, mq, name| {
        let topology = Topology::from(Exchange::fanout(name)).queue(Queue::new(name).classic());
        mq.declare(&topology.bind(name, name, "")).await.unwrap();
        for (key, message_type) in [("order.placed", "order.placed"), ("", "message")] {
            let sent = driver.ok("publish", with(message(key, "m"), "exchange", json!(name)));
            let message = first_of(mq, name).await;
            let (envelope, properties) = (message.envelope(), message.properties());
            assert_eq!(sent["messageId"], envelope.id());
            assert_eq!(
                [properties.message_id().unwrap(), envelope.correlation_id()],
                [envelope.id(); 2]
            );
            assert_eq!(
                (envelope.attempt(), envelope.version(), envelope.causation_id()),
                (1, 1, None)
            );
            assert_eq!(envelope.message_type(), message_type);
            assert!(envelope.origin().unwrap().starts_with("tck@"));
            assert_eq!(properties.content_type(), Some("application/json"));
            assert_eq!(properties.delivery_mode(), Some(2));
            let is_purged = async || mq.purge_queue(name).await.unwrap() == 1;
            eventually("the peeked message is purged", SOON, is_purged).await;
        }
        let given = json!({
            "id": "m-1", "type": "t", "version": 3, "correlationId": "c-1", "causationId": "b-1",
            "headers": { "x-tenant": "acme" },
        });
        driver.ok("publish", with(message(name, "m"), "envelope", given.clone()));
        let message = first_of(mq, name).await;
        let envelope = message.envelope();
        let read = json!({
            "id": envelope.id(), "type": envelope.message_type(), "version": envelope.version(),
            "correlationId": envelope.correlation_id(), "causationId": envelope.causation_id(),
            "headers": { "x-tenant": envelope.headers()["x-tenant"].as_str() },
        });
        assert_eq!(read, given);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn nack_and_return_are_different_errors() {
    on_broker(async |driver, mq, name| {
        assert_eq!(driver.kind("publish", message(name, "m")), "unroutable");
        mq.declare_queue(&full(name)).await.unwrap();
        assert_eq!(driver.kind("publish", message(name, "m")), "nacked");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn refused_retry_repeats_only_its_message() {
    on_broker(async |driver, mq, name| {
        driver.ok("begin", json!({ "confirms": false }));
        let arguments =
            with(consume(name), "retry", json!({ "maxAttempts": 3, "delayMs": 35_000 }));
        driver.ok("consume", with(arguments, "behaviour", json!({ "failFirst": { "m1": 1 } })));
        let delay_queue = format!("{name}.retry.35s");
        mq.delete_queue(&delay_queue).await.unwrap();
        mq.declare_queue(&full(&delay_queue)).await.unwrap();
        for id in ["m1", "m2", "m3"] {
            driver.ok("publish", message(name, id));
        }
        let tally = driver.handled(json!({ "m1": 2, "m2": 1, "m3": 1 })).await;
        assert_eq!(tally["redelivered"], json!({}), "a failed copy must spend no delivery");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn refused_park_is_requeued() {
    on_broker(async |driver, mq, name| {
        driver.ok("consume", consume(name));
        let parked = format!("{name}.parked");
        mq.delete_queue(&parked).await.unwrap();
        mq.declare_queue(&full(&parked).max_length(1)).await.unwrap();
        mq.send_to_queue(&parked, "filler").await.unwrap();
        let publisher = mq.publisher::<&str>("", name).codec(acemq::codec::Text);
        let send_garbage = |id| publisher.send(&"garbage").content_encoding("zstd").id(id);
        send_garbage("m-1").await.unwrap();
        eventually("the park is refused", SOON, async || {
            driver.ok("metrics", json!({}))["names"].to_string().contains("set.aside.failed")
        })
        .await;
        // Deleting the queue instead would race with the next copy: RabbitMQ confirms and discards
        // a message that arrives during the deletion.
        assert_eq!(mq.purge_queue(&parked).await.unwrap(), 1);
        assert_eq!(first_of(mq, &parked).await.id(), "m-1");

        mq.delete_queue(&parked).await.unwrap();
        send_garbage("m-2").await.unwrap();
        let is_declared = async || mq.inspect_queue(&parked).await.unwrap().is_some();
        eventually("the consumer declares the queue again", SOON, is_declared).await;
        assert_eq!(first_of(mq, &parked).await.id(), "m-2");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn request_op_answers_fails_or_times_out_without_dlq() {
    on_broker(async |driver, mq, name| {
        mq.declare_queue(&Queue::new(name).classic()).await.unwrap();
        let request = |id, timeout: Duration| {
            with(message(name, id), "timeoutMs", json!(timeout.as_millis()))
        };
        let responder =
            mq.consumer(name).respond(
                async |request: Message<Value>| match request.payload()["id"].as_str() {
                    Some("fails") => Err(HandlerError::from(acemq::fatal("no such article"))),
                    _ => Ok(request.envelope().reply_to().map(str::to_owned)),
                },
            );
        let responder = responder.await.unwrap();
        let replies = driver.ok("request", request("works", SOON))["reply"].take();
        for suffix in [".dlq", ".parked"] {
            let queue = format!("{}{suffix}", replies.as_str().unwrap());
            assert_eq!(mq.inspect_queue(&queue).await.unwrap(), None);
        }
        assert_eq!(driver.kind("request", request("fails", SOON)), "responder");
        responder.close().await.unwrap();
        assert_eq!(driver.kind("request", request("late", Duration::from_secs(1))), "timeout");
        assert_eq!(first_of(mq, name).await.body(), r#"{"id":"late"}"#);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn filtered_replay_requeues_rest_before_answering() {
    on_broker(async |driver, mq, name| {
        driver.ok("consume", consume(name));
        let from = format!("{name}.dlq");
        for id in ["m1", "m2", "m3"] {
            driver.ok("publish", message(&from, id));
        }
        let replayed = driver.ok("replay", json!({ "from": from, "queue": name, "ids": ["m2"] }));
        assert_eq!(mq.inspect_queue(&from).await.unwrap().unwrap().messages, 2);
        assert_eq!(replayed["replayed"], 1);
        driver.handled(json!({ "m2": 1 })).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn stream_ops_declare_and_read() {
    on_broker(async |driver, _, name| {
        driver.ok("declareStream", json!({ "queue": name, "maxAgeMs": 3_600_000 }));
        driver.ok("publish", message(name, "m1"));
        driver.ok("readStream", json!({ "queue": name, "handle": "h", "offset": "first" }));
        driver.handled(json!({ "m1": 1 })).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn hop_is_new_message_and_failure_dead_letters_once() {
    on_broker(async |driver, mq, name| {
        let behaviour = json!({ "b": { "failFirst": { "m2": 9 } } });
        let steps = ["a", "b", "c"];
        driver.ok(
            "pipeline",
            json!({ "name": name, "steps": steps, "handle": "h", "behaviour": behaviour }),
        );
        let tap = format!("{name}.tap");
        mq.declare(&Topology::from(Queue::new(&*tap).classic()).bind(&*tap, name, "b"))
            .await
            .unwrap();
        let entry = mq.publisher::<Value>(name, "a");
        for id in ["m1", "m2"] {
            entry.send(&json!({ "id": id })).id(id).header("x-tenant", "acme").await.unwrap();
        }
        driver.handled(json!({ "m1": 3, "m2": 2 })).await;
        for (queue, cause) in [(tap, "m1"), (format!("{name}.b.dlq"), "m2")] {
            let hop = first_of(mq, &queue).await;
            let envelope = hop.envelope();
            assert_ne!(envelope.id(), cause);
            assert_eq!([envelope.causation_id().unwrap(), envelope.correlation_id()], [cause; 2]);
            assert_eq!((envelope.attempt(), envelope.route().unwrap().position), (1, 1));
            assert_eq!(envelope.headers()["x-tenant"], "acme".into());
        }
    })
    .await;
}
