//! The calls that take a transaction, on a store that has none.

use acemq::{
    Envelope, OutboxRecord, Saga,
    outbox::MemoryOutboxStore,
    saga::{CancelOutcome, SagaBegun, SagaStatus},
    testing::MemoryBroker,
};

use super::*;

fn commands(outbox: &MemoryOutboxStore) -> Vec<String> {
    let describe = |record: &OutboxRecord| {
        let instance = record.headers()["x-acemq-correlation"].as_str().unwrap();
        format!("{} {instance}", record.routing_key())
    };
    outbox.records().iter().map(describe).collect()
}

#[tokio::test(start_paused = true)]
async fn message_step_is_begun_answered_and_cancelled_without_transaction() {
    let mq = acemq::connect(MemoryBroker::new().url()).await.unwrap();
    let command = |queue| {
        let publisher = mq.publisher::<u32>("", queue);
        async move |nights: u32, _: StepContext| anyhow::Ok([publisher.record(&nights).await?])
    };
    let outbox = MemoryOutboxStore::new();
    let store = MemorySagaStore::new().outbox(outbox.clone());
    let saga = Saga::durable("trip", store.clone())
        .message_step::<String>("room", command("book"), command("cancel"))
        .build()
        .unwrap();
    let _worker = saga.worker().start();
    for id in ["answered", "cancelled"] {
        assert_eq!(saga.begin(&mut (), id, &2).await.unwrap(), SagaBegun::New);
        saga.pass_time(Duration::ZERO).await.unwrap();
        assert_eq!(trip(&store, id).await.status, SagaStatus::Waiting);
    }
    assert_eq!(saga.begin(&mut (), "answered", &2).await.unwrap(), SagaBegun::AlreadyThere);

    let reply = Envelope::new("room.booked").with_correlation_id("trip/answered");
    saga.route_reply(&mut (), &reply, "room", Ok("101")).await.unwrap();
    let outcome = saga.cancel(&mut (), "cancelled", "plans changed").await.unwrap();
    assert_eq!(outcome, CancelOutcome::Accepted);
    saga.pass_time(Duration::ZERO).await.unwrap();

    assert_eq!(saga.run("answered", &2).await.unwrap().into_result().unwrap(), "101");
    assert_eq!(trip(&store, "cancelled").await.status, SagaStatus::Compensated);
    assert_eq!(
        commands(&outbox),
        ["book trip/answered", "book trip/cancelled", "cancel trip/cancelled"]
    );
}
