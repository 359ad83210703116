//! A trace through the table.

use std::{collections::HashSet, time::Duration};

use acemq::{Client, Message, OutboxRelay, Queue, consume::Router, testing::MemoryBroker};
use testkit::traces::{Traces, assert_chain, traceparent};
use tracing::{Instrument as _, info_span};

use super::{
    add,
    database::{self, Database, Outbox, Pool},
};

// promise: TE-2
#[database::test]
#[ignore = "needs RabbitMQ"]
async fn trace_spans_row_relay_handler_and_follow_up() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let mq = acemq::connect(testkit::amqp_url()).await.unwrap();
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

/// Sets the timer again, until `left` is 0.
async fn tick((mq, pool, outbox): (Client, Pool, Outbox), left: u32) -> anyhow::Result<()> {
    let Some(left) = left.checked_sub(1) else { return Ok(()) };
    let ticks = mq.publisher::<u32>("", "ticks");
    let record = ticks.record(&left).after(Duration::from_millis(1)).await?;
    let mut transaction = pool.begin().await?;
    outbox.set_timer(&mut transaction, "tick", &record).await?;
    Ok(transaction.commit().await?)
}

// promise: TE-13
#[database::test]
async fn timer_that_sets_itself_again_begins_linked_trace_each_time() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    let traces = Traces::of_this_thread();
    let state = (mq.clone(), database.pool.clone(), outbox.clone());
    let handler = async |state, left: Message<u32>| tick(state, *left.payload()).await;
    let router = Router::with_state(state.clone()).on("ticks", handler);
    let _consumer = mq.subscribe("ticks", router).await.unwrap();
    let _relay = OutboxRelay::builder(&mq, outbox).poll(Duration::from_millis(20)).start();
    tick(state, 3).instrument(info_span!("checkout")).await.unwrap();

    let handled: [_; 3] = traces.named("ticks process").await;
    let relayed: [_; 3] = traces.named("ticks publish").await;
    let created: [_; 3] = traces.named("ticks create").await;
    let [checkout] = traces.named("checkout").await;
    let callers = [&checkout, &handled[0], &handled[1]];
    let trace_ids = handled.iter().chain([&checkout]).map(|span| span.span_context.trace_id());
    assert_eq!(trace_ids.collect::<HashSet<_>>().len(), 4);
    for run in 0..3 {
        assert_chain(&[callers[run], &created[run]]);
        assert_chain(&[&relayed[run], &handled[run]]);
        let links = relayed[run].links.iter().map(|link| link.span_context.span_id());
        assert_eq!(Vec::from_iter(links), [created[run].span_context.span_id()]);
    }
    mq.close().await.unwrap();
}
