//! Steps in the inbox's transaction, and runs that start from an outbox.

use std::time::Duration;

use acemq::{
    ErrorKind, Message, OutboxRelay, RetryPolicy,
    codec::Compression,
    itinerary::Itinerary,
    pipeline::Pipeline,
    testing::{Faults, MemoryBroker},
};
use lapin::{
    BasicProperties, Connection, ConnectionProperties,
    options::BasicPublishOptions,
    types::{AMQPValue, FieldTable},
};
use testkit::{
    eventually,
    stores::{Call, MemoryDatabase, Scripted, Tx},
};

use crate::{
    consumer::fixture::SOON,
    on_every_broker, on_every_rabbitmq,
    pipeline::fixture::{Fixture, Seen},
    support::{Broker, metrics::Metrics},
};

/// Fails once for the text "flaky", after its write.
async fn index(text: Message<String>, tx: &mut Tx) -> anyhow::Result<Option<String>> {
    tx.rows.push(text.payload().clone());
    anyhow::ensure!(text.payload() != "flaky" || text.attempt() > 1, "unavailable");
    Ok(Some(format!("{}+", text.payload())))
}

async fn check(_: Seen, text: Message<String>, _: &mut Tx) -> anyhow::Result<bool> {
    Ok(text.payload() != "rejected")
}

async fn note(seen: Seen, text: Message<String>) -> anyhow::Result<()> {
    seen.note(text.into_payload());
    Ok(())
}

struct Service {
    fixture: Fixture,
    database: MemoryDatabase,
    inbox: Scripted<MemoryDatabase>,
    seen: Seen,
    line: Pipeline<String>,
    _relay: OutboxRelay,
}

const DELAY: Duration = Duration::from_millis(100);

async fn start(broker: &Broker) -> Service {
    let fixture = Fixture::new(broker, &["check", "index", "note"]).await;
    broker.leaves(fixture.queue("index.retry.quorum.100ms"));
    let (database, seen) = (MemoryDatabase::default(), Seen::default());
    let inbox = Scripted::new(database.clone());
    let line = Pipeline::builder(&fixture.mq, &*fixture.name)
        .with_state(seen.clone())
        .with_inbox(inbox.clone(), database.clone())
        .filter("check", check)
        .retry(RetryPolicy::none())
        .step("index", index)
        .retry(RetryPolicy::fixed(2, DELAY).wait_in_broker_from(DELAY))
        .last("note", note)
        .retry(RetryPolicy::none())
        .start()
        .await
        .unwrap();
    let relay = OutboxRelay::builder(&fixture.mq, database.outbox.clone()).start();
    Service { fixture, database, inbox, seen, line, _relay: relay }
}

// promise: PL-17
#[tokio::test(start_paused = true)]
async fn output_survives_redelivery_after_commit() {
    let service = start(&Broker::memory()).await;
    service.inbox.lose_next_response(Call::Commit);
    service.line.send(&"x".to_owned()).through(["index", "note"]).await.unwrap();
    let step = service.line.step("index").unwrap();
    eventually("it is a duplicate", SOON, async || step.consumers().counters().duplicates == 1)
        .await;
    service.seen.eventually(&["x+"]).await;
    assert_eq!(service.database.rows(), ["x"]);
}

#[tokio::test(start_paused = true)]
async fn run_ends_once_although_its_step_reruns() {
    async fn last(calls: Seen, text: Message<String>, _: &mut Tx) -> anyhow::Result<()> {
        calls.note(text.into_payload());
        Ok(())
    }

    let metrics = Metrics::of_this_thread();
    let test = async |broker: MemoryBroker| {
        let mq = acemq::connect(broker.url()).await?;
        let database = MemoryDatabase::default();
        let calls = Seen::default();
        broker.watch_outbox(database.outbox.clone());
        let steps = Pipeline::builder(&mq, "intake").with_state(calls.clone());
        let steps = steps.with_inbox(database.clone(), database.clone());
        let line = steps.filter("check", check).last("last", last).start().await?;
        let _relay = OutboxRelay::builder(&mq, database.outbox.clone()).start();
        for text in ["rejected", "a"] {
            line.send(&text.to_owned()).await?;
        }
        broker.wait_until_idle(SOON).await?;
        assert!(calls.all().len() > 1, "the step has rerun");
        assert_eq!((line.counters().completed, line.counters().ended_early), (1, 1));
        Ok(())
    };
    Faults::none().reruns(1.0).seeds(0..1).run(test).await;
    assert_eq!(metrics.value("acemq.pipeline.run.total"), 2.0);
}

#[tokio::test(start_paused = true)]
async fn recorded_run_takes_declared_or_own_route() {
    let Service { fixture, database, seen, line, _relay, .. } = start(&Broker::memory()).await;
    let [rejected, a, b, c, d] = ["rejected", "a", "b", "c", "d"].map(str::to_owned);
    let slip =
        Itinerary::empty().then(&*fixture.name, "index", "").then(&*fixture.name, "note", "");
    let elsewhere = fixture.mq.publisher::<String>(&*fixture.name, "check");
    database.outbox.add(&line.record(&rejected).await.unwrap());
    for (record, expected) in [
        (line.record(&a), "a+"),
        (line.record(&b).through(["index", "index", "note"]), "b++"),
        (line.record(&c).along(slip), "c+"),
        (elsewhere.record(&d).through(["note"]), "d"),
    ] {
        database.outbox.add(&record.await.unwrap());
        eventually(expected, SOON, async || seen.all().last().is_some_and(|it| it == expected))
            .await;
    }
    assert_eq!(database.rows(), ["a", "b", "b+", "c"]);
    assert_eq!(line.counters().ended_early, 1);

    for record in [
        line.record(&a).through([""; 0]),
        line.record(&a).through(["a,b"]),
        line.record(&a).along(Itinerary::empty()),
    ] {
        assert_eq!(record.await.unwrap_err().kind(), ErrorKind::Config);
    }
}

#[tokio::test(start_paused = true)]
async fn compressed_input_stays_readable_after_filter_in_transaction() {
    let service = start(&Broker::memory()).await;
    let first = service.fixture.mq.publisher::<String>(&*service.fixture.name, "check");
    first.compress(Compression::Gzip).send(&"x".to_owned()).await.unwrap();
    service.seen.eventually(&["x+"]).await;
}

on_every_rabbitmq! {
    async fn step_in_transaction_forwards_properties(broker: Broker) {
        let service = start(&broker).await;
        let first = service.fixture.mq.publisher::<String>(&*service.fixture.name, "check");
        let first = first.priority(7).expiration(SOON).app_id("shop").standard_properties();
        first.send(&"x".to_owned()).correlation_id("checkout").await.unwrap();
        service.seen.eventually(&["x+"]).await;

        let last: Message<String> = service.database.outbox.records()[1].to_message().await.unwrap();
        let set = last.properties();
        assert_eq!(set.priority(), Some(7));
        assert_eq!(set.expiration(), None);
        assert!(service.database.outbox.records()[1].headers_json().contains("x-acemq-expires-at"));
        let texts = [set.app_id(), set.message_type(), set.correlation_id()];
        assert_eq!(texts, ["shop", "check", "checkout"].map(Some));
        assert!(set.timestamp().is_some());
        service.fixture.mq.close().await.unwrap();
    }

    // A `jsonb` column would refuse the record.
    async fn step_in_transaction_leaves_out_binary_properties(broker: Broker) {
        let service = start(&broker).await;
        let input = service.fixture.mq.publisher::<String>(&*service.fixture.name, "check");
        let payload = "x".to_owned();
        let send = input.send(&payload).id("a").correlation_id("checkout").priority(7);
        send.correlation_id_property("\0\0\0\x01").app_id("shop\0").await.unwrap();
        service.seen.eventually(&["x+"]).await;
        let headers = service.database.outbox.records()[0].headers_json();
        assert!(headers.contains("priority") && !headers.contains(r"\u0000"), "{headers}");
        service.fixture.mq.close().await.unwrap();
    }

    // A relay of 0.1.8 publishes the header instead of the property.
    async fn step_in_transaction_does_not_record_property_header_of_its_input(broker: Broker) {
        let service = start(&broker).await;
        let relay = Connection::connect(&broker.url, ConnectionProperties::default()).await.unwrap();
        let channel = relay.create_channel().await.unwrap();
        let mut headers = FieldTable::default();
        headers.insert("x-acemq-property-expiration".into(), AMQPValue::LongLongInt(60_000));
        let properties = BasicProperties::default().with_message_id("a".into()).with_headers(headers);
        let (exchange, step) = (service.fixture.name.as_str().into(), "check".into());
        let publish = channel.basic_publish(exchange, step, BasicPublishOptions::default(), br#""x""#, properties);
        publish.await.unwrap().await.unwrap();
        service.seen.eventually(&["x+"]).await;
        let headers = service.database.outbox.records()[0].headers_json();
        assert!(!headers.contains("expiration"), "{headers}");
        service.fixture.mq.close().await.unwrap();
    }
}

on_every_broker! {
    // The broker adds headers in the delay queue that an outbox cannot store.
    async fn failed_step_rolls_back_and_its_retry_is_forwarded(broker: Broker) {
        let service = start(&broker).await;
        service.line.send(&"flaky".to_owned()).await.unwrap();
        service.seen.eventually(&["flaky+"]).await;
        assert_eq!(service.database.rows(), ["flaky"]);
        assert_eq!(service.database.outbox.records().len(), 2);
        service.fixture.mq.close().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn output_for_event_with_another_codec_is_dead_lettered_not_recorded() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Indexed(String);
    impl acemq::Event for Indexed {
        const EXCHANGE: &str = "documents";
        const TYPE: &str = "document.indexed";
        const CUSTOM_CODEC: bool = true;
    }
    let (broker, database) = (MemoryBroker::new(), MemoryDatabase::default());
    let mq = acemq::connect(broker.url())
        .event_codec::<Indexed>(acemq::codec::Format::Text)
        .await
        .unwrap();
    let line = Pipeline::<String>::builder(&mq, "intake")
        .with_inbox(database.clone(), database.clone())
        .step("index", index)
        .last("unused", async |_: Message<String>| anyhow::Ok(()))
        .start()
        .await
        .unwrap();
    let route = Itinerary::empty().then("intake", "index", "index");
    let route = route.then("documents", "document.indexed", "event");
    line.send(&"a".to_owned()).along(route).await.unwrap();

    let letters = || broker.queue("intake.index.dlq").unwrap();
    eventually("the run is dead-lettered", SOON, async || letters().len() == 1).await;
    assert!(letters()[0].envelope().error().unwrap().contains("its codec writes"));
    assert!(database.commits().is_empty(), "nothing was committed");
}
