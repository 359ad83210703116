//! Steps with the presets of a subscription, state, any error type and consumer options.

use std::time::Duration;

use acemq::{
    ErrorKind, Exchange, Message, Queue, RetryPolicy, Topology,
    codec::{Json, Text},
    idempotency::MemoryIdempotencyStore,
    itinerary::Itinerary,
    pipeline::Pipeline,
};
use testkit::eventually;

use crate::{
    consumer::fixture::SOON,
    on_every_broker,
    pipeline::fixture::{Fixture, Seen},
    support::Broker,
};

async fn shout(text: Message<String>) -> anyhow::Result<Option<String>> {
    Ok(Some(text.payload().to_uppercase()))
}

async fn pass(_: Message<String>) -> anyhow::Result<bool> {
    Ok(true)
}

async fn note(seen: Seen, text: Message<String>) -> anyhow::Result<()> {
    seen.note(text.into_payload());
    Ok(())
}

async fn in_memory() -> (Fixture, Seen) {
    (Fixture::new(&Broker::memory(), &[]).await, Seen::default())
}

#[tokio::test(start_paused = true)]
async fn consumer_options_apply_to_their_step_only() {
    let (fixture, seen) = in_memory().await;
    let line = Pipeline::builder(&fixture.mq, &*fixture.name)
        .with_state(seen.clone())
        .step("a", shout)
        .consumer(|consumer| consumer.idempotent(MemoryIdempotencyStore::new()))
        .last("b", note)
        .consumer(|consumer| consumer.circuit_breaker(5, SOON))
        .start()
        .await
        .unwrap();
    for _ in 0..2 {
        line.send(&"x".to_owned()).id("m-1").through(["a", "a", "b"]).await.unwrap();
        line.send(&"y".to_owned()).id("m-2").through(["b"]).await.unwrap();
    }
    eventually("three complete", SOON, async || line.counters().completed == 3).await;
    let mut seen = seen.all();
    seen.sort();
    assert_eq!(seen, ["X", "y", "y"]);
    assert_eq!(line.step("a").unwrap().consumers().counters().duplicates, 1);
}

#[tokio::test(start_paused = true)]
async fn ordered_steps_keep_order_of_key_through_failure() {
    let (fixture, seen) = in_memory().await;
    let first_fails = async |text: Message<String>| {
        anyhow::ensure!(text.payload() != "1" || text.attempt() > 2, "unavailable");
        Ok(true)
    };
    let steps = Pipeline::builder(&fixture.mq, &*fixture.name).with_state(seen.clone());
    let steps = steps.filter("a", first_fails).ordered().concurrency(4).last("b", note).ordered();
    let line = steps.start().await.unwrap();
    for text in ["1", "2", "3"] {
        line.send(&text.to_owned()).ordering_key("k").await.unwrap();
    }
    seen.eventually(&["1", "2", "3"]).await;
}

#[tokio::test(start_paused = true)]
async fn ordered_step_after_unordered_one_is_refused() {
    let (fixture, seen) = in_memory().await;
    let steps = |name| Pipeline::<String>::builder(&fixture.mq, name).with_state(seen.clone());
    let safe = steps("safe").filter("a", pass).ordered().filter("b", pass).ordered();
    let _safe = safe.last("c", note).start().await.unwrap();

    let mixed = steps("mixed").filter("a", pass).ordered().filter("b", pass);
    let error = mixed.last("c", note).ordered().start().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    assert!(error.to_string().contains(r#""c" follows the unordered step "b""#), "{error}");
    assert!(!fixture.mq.exchange_exists("mixed").await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn contradictory_step_options_fail_before_declaring() {
    let (fixture, seen) = in_memory().await;
    let steps =
        || Pipeline::<String>::builder(&fixture.mq, &*fixture.name).with_state(seen.clone());
    let retry = RetryPolicy::fixed(2, Duration::from_secs(1));
    for (steps, why) in [
        (steps().last("a", note).consumer(|it| it.ordered_by_key()), "add `ordered`"),
        (steps().last("a", note).ordered().retry(retry), "cannot have a retry policy"),
        (steps().shared_with_family().last("a", note).ordered(), "shared_with_family"),
    ] {
        let error = steps.start().await.unwrap_err();
        assert!(error.kind() == ErrorKind::Config && error.to_string().contains(why), "{error}");
    }
    let error = steps().step("a", shout).last("b", note).join().await.unwrap_err();
    assert!(error.to_string().contains("`join` runs one step"), "{error}");
    assert!(!fixture.mq.exchange_exists(&fixture.name).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn filter_keeps_body_unless_codec_follows() {
    let (fixture, seen) = in_memory().await;
    let body = async |seen: Seen, text: Message<String>| {
        seen.note(String::from_utf8(text.body().to_vec())?);
        anyhow::Ok(true)
    };
    let steps = Pipeline::builder(&fixture.mq, &*fixture.name).with_state(seen.clone());
    let steps = steps.codec(Json).filter("a", pass).filter("b", body).codec(Text).filter("c", body);
    let _line = steps.last("d", note).start().await.unwrap();
    let raw = fixture.mq.publisher::<Vec<u8>>(&*fixture.name, "a").codec(Verbatim);
    raw.send(&br#" "x" "#.to_vec()).await.unwrap();
    seen.eventually(&[r#" "x" "#, "x", "x"]).await;
}

/// Publishes bytes as JSON.
struct Verbatim;

impl acemq::codec::Encode<Vec<u8>> for Verbatim {
    fn content_type(&self) -> &str {
        "application/json"
    }

    async fn encode(&self, payload: &Vec<u8>) -> acemq::Result<bytes::Bytes> {
        Ok(payload.clone().into())
    }
}

#[cfg(feature = "avro")]
#[tokio::test(start_paused = true)]
async fn step_reads_avro_without_writer_schema() {
    use acemq::{
        codec::{Avro, AvroReader},
        schema::MemorySchemaRegistry,
    };
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Note {
        text: String,
    }
    let schema = r#"{"type":"record","name":"Note","fields":[{"name":"text","type":"string"}]}"#;
    let unwrap = async |note: Message<Note>| anyhow::Ok(Some(note.into_payload().text));
    let ((fixture, seen), registry) = (in_memory().await, MemorySchemaRegistry::new());
    let steps = Pipeline::builder(&fixture.mq, &*fixture.name).with_state(seen.clone());
    let steps = steps.codec((Json, AvroReader::new(registry.clone()))).step("a", unwrap);
    let _line = steps.last("b", note).start().await.unwrap();
    let avro = Avro::registered(schema, registry).unwrap();
    let first = fixture.mq.publisher::<Note>(&*fixture.name, "a").codec(avro);
    first.send(&Note { text: "x".to_owned() }).await.unwrap();
    seen.eventually(&["x"]).await;
}

on_every_broker! {
    async fn presets_and_joined_steps_take_over_queues_declared_without_them(broker: Broker) {
        let (fixture, seen) = (Fixture::new(&broker, &["a", "b", "c"]).await, Seen::default());
        let (mut old, mut slip) = (Topology::from(Exchange::direct(&*fixture.name)), Itinerary::empty());
        for step in ["a", "b", "c"] {
            let queue = fixture.queue(step);
            old = old.queue(Queue::new(&*queue).dead_letters()).bind(queue, &*fixture.name, step);
            slip = slip.then(&*fixture.name, step, "");
        }
        fixture.mq.declare(&old).await.unwrap();
        let first = fixture.mq.publisher::<String>(&*fixture.name, "a");
        first.send(&"x".to_owned()).header(Itinerary::HEADER, slip.to_header()).await.unwrap();

        let steps = || Pipeline::<String>::builder(&fixture.mq, &*fixture.name).with_state(seen.clone());
        let new = steps().step("a", shout).last("b", note).start().await.unwrap();
        let joined = steps().last("c", note).join().await.unwrap();
        seen.eventually(&["X", "X"]).await;
        joined.close().await.unwrap();
        new.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }
}
