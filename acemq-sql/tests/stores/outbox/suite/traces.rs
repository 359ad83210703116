//! A trace through the table.

use acemq::{Message, OutboxRelay, Queue, testing::MemoryBroker};
use testkit::traces::{Traces, assert_chain, traceparent};
use tracing::{Instrument as _, info_span};

use super::{add, database::Database};

// promise: TE-2
#[tokio::test]
async fn trace_spans_row_relay_handler_and_follow_up() {
    let Some(database) = Database::create().await else { return };
    let outbox = database.outbox().await;
    let memory = MemoryBroker::new();
    let mq = acemq::connect(testkit::amqp_url().unwrap_or_else(|| memory.url())).await.unwrap();
    let (orders, paid) = (testkit::unique("orders"), testkit::unique("paid"));
    mq.declare_queue(&Queue::new(&*orders).exclusive()).await.unwrap();
    let traces = Traces::of_this_thread();

    let placed = mq.publisher::<u32>("", &*orders);
    let record = placed.record(&7).into_future().instrument(info_span!("checkout")).await.unwrap();
    add(&database, &outbox, &[record]).await;
    let [create] = traces.named(&format!("{orders} create")).await;
    let row = database.text("headers", "FROM acemq_outbox").await.unwrap();
    assert!(row.contains(&traceparent(&create)), "{row}");

    let _relay = OutboxRelay::builder(&mq, outbox).start();
    let [relayed] = traces.named(&format!("{orders} publish")).await;
    let payments = mq.publisher::<u32>("", &*paid).allow_unroutable();
    let pay = move |order: Message<u32>| {
        let payments = payments.clone();
        async move { Ok(payments.send(order.payload()).await.map(drop)?) }
    };
    let _consumer = mq.consumer(&*orders).declare(false).start(pay).await.unwrap();

    let [checkout] = traces.named("checkout").await;
    let [process] = traces.named(&format!("{orders} process")).await;
    let [published] = traces.named(&format!("{paid} publish")).await;
    assert_chain(&[&checkout, &create, &relayed, &process, &published]);
    mq.close().await.unwrap();
}
