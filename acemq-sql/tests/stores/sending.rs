//! Direct sends from code that has a transaction, on RabbitMQ and PostgreSQL.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{
    Client, ErrorKind, Event, HandlerError, Message, Queue, Saga, consume::Router,
    outside_transaction, partition::PartitionedPublisher, pipeline::Pipeline, saga::StepContext,
    scheduler::Scheduler, streams::StreamOffset, testing::MemoryBroker, topology::Stream,
};
use acemq_sql::{PostgresOutbox, PostgresTx};
use testkit::{eventually, unique};

use crate::support::postgres::Database;

const SOON: Duration = Duration::from_secs(30);
const PLACED: &str = "order.placed";
const PARCELS: &str = "parcels";

/// Sends a parcel for each order, and keeps the results.
#[derive(Clone)]
struct Shipping {
    mq: Client,
    results: Arc<Mutex<Vec<acemq::Result<()>>>>,
}

impl Shipping {
    async fn open() -> (MemoryBroker, Self) {
        let broker = MemoryBroker::new();
        let mq = acemq::connect(broker.url()).await.unwrap();
        mq.declare_queue(&Queue::new(PARCELS).dead_letters()).await.unwrap();
        (broker, Self { mq, results: Arc::default() })
    }

    async fn send(&self) {
        self.keep(self.mq.send_to_queue(PARCELS, &1).await);
    }

    fn keep<T>(&self, result: acemq::Result<T>) {
        self.results.lock().unwrap().push(result.map(drop));
    }

    async fn parcels(&self) -> u64 {
        self.mq.inspect_queue(PARCELS).await.unwrap().unwrap().messages
    }

    async fn assert_refused(&self, place: &str, count: usize) {
        eventually(place, SOON, async || self.results.lock().unwrap().len() >= count).await;
        for result in std::mem::take(&mut *self.results.lock().unwrap()) {
            let error = result.expect_err(place);
            assert_eq!(error.kind(), ErrorKind::Config, "{place}: {error}");
            assert!(!error.may_have_been_published(), "{place}");
            let text = error.to_string();
            assert!(text.contains("record(") && text.contains("outside_transaction"), "{text}");
        }
        assert_eq!(self.parcels().await, 0, "{place}");
    }
}

async fn ship(shipping: Shipping, _: Message<u32>, _: &mut PostgresTx) -> anyhow::Result<()> {
    shipping.send().await;
    Ok(())
}

async fn ship_in_step(
    (): (),
    step: StepContext<Shipping>,
    _: &mut PostgresTx,
) -> anyhow::Result<()> {
    step.state().send().await;
    Ok(())
}

// promise: BX-21
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn send_in_any_transactional_handler_or_step_is_refused() {
    let database = Database::create().await;
    let (inbox, outbox) = (database.idempotency().await, database.outbox().await);
    let (_broker, shipping) = Shipping::open().await;
    let mq = &shipping.mq;
    let subscribe =
        |queue| mq.subscribe(queue, Router::with_state(shipping.clone()).on(PLACED, ship));

    let _own = subscribe("own").in_transaction(inbox.clone()).await.unwrap();
    let _shared = subscribe("shared").in_shared_transaction(inbox.clone()).await.unwrap();
    let _split = subscribe("split").partitions(2).in_transaction(inbox.clone()).await.unwrap();
    mq.declare_queue(&Queue::new("batches").dead_letters()).await.unwrap();
    let state = shipping.clone();
    let ship_batch = async move |orders: Vec<Message<u32>>, _: &mut PostgresTx| {
        for _ in orders {
            state.send().await;
        }
        Ok::<_, HandlerError>(())
    };
    let batches = mq.consumer("batches").batch(3, SOON);
    let _batches = batches.start_in_transaction(inbox.clone(), ship_batch).await.unwrap();
    for queue in ["own", "shared", "split", "batches"] {
        let orders = mq.publisher::<u32>("", queue).message_type(PLACED);
        orders.send_all(&[1, 2, 3]).await.unwrap();
        shipping.assert_refused(queue, 3).await;
    }

    let steps = Pipeline::builder(mq, "orders").with_state(shipping.clone());
    let pipeline = steps.with_inbox(inbox, outbox).last("ship", ship).start().await.unwrap();
    pipeline.send(&1).await.unwrap();
    shipping.assert_refused("a pipeline step", 1).await;

    let saga = Saga::durable("checkout", database.sagas().await).with_state(shipping.clone());
    let saga = saga.transactional_step("ship", ship_in_step).build().unwrap();
    let _ = saga.run("o-1", &()).await.unwrap();
    shipping.assert_refused("a saga step", 1).await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn send_in_transactional_stream_handler_is_refused() {
    let database = Database::create().await;
    let (_broker, shipping) = Shipping::open().await;
    let mq = acemq::connect(&*testkit::amqp4_url()).await.unwrap();
    let stream = unique("orders");
    mq.declare_stream(&Stream::new(&stream)).await.unwrap();
    mq.send_to_queue(&stream, &1).await.unwrap();
    let state = shipping.clone();
    let project = async move |_: Message<u32>, _: &mut PostgresTx| {
        state.send().await;
        Ok::<_, HandlerError>(())
    };
    let reader = mq.stream_consumer(&stream).from(StreamOffset::First).reader("shipping");
    let reader = reader.start_in_transaction(database.checkpoints().await, project).await.unwrap();
    shipping.assert_refused("a stream handler", 1).await;
    reader.close().await.unwrap();
    mq.delete_queue(&stream).await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn every_send_and_forward_is_refused_with_one_warning() {
    type State = (Shipping, Arc<(Scheduler, Pipeline<u32>)>);

    async fn send_all_ways(
        state: State,
        order: Message<u32>,
        _: &mut PostgresTx,
    ) -> anyhow::Result<()> {
        let (shipping, others) = state;
        let (scheduler, pipeline) = &*others;
        let parcels = shipping.mq.publisher::<u32>("", PARCELS);
        shipping.keep(parcels.send(&1).await);
        shipping.keep(order.send(&parcels, &1).without_confirm().await);
        shipping.keep(parcels.send_all(&[1, 2]).await.map_err(acemq::Error::from));
        shipping.keep(scheduler.after(Duration::ZERO, "", PARCELS, &1).await);
        shipping.keep(pipeline.send(&1).await);
        shipping.keep(shipping.mq.forward("", PARCELS, &order).await);
        Ok(())
    }

    let database = Database::create().await;
    let (_broker, shipping) = Shipping::open().await;
    let (log, _guard) = testkit::logs::of_this_thread();
    let mq = &shipping.mq;
    let steps =
        Pipeline::builder(mq, "labels").last("print", async |_: Message<u32>| anyhow::Ok(()));
    let others = Arc::new((mq.scheduler().await.unwrap(), steps.start().await.unwrap()));
    let router = Router::with_state((shipping.clone(), others)).on(PLACED, send_all_ways);
    let subscribe = mq.subscribe("billing", router);
    let _billing = subscribe.in_transaction(database.idempotency().await).await.unwrap();
    mq.send_to_queue("billing", &1).message_type(PLACED).await.unwrap();
    shipping.assert_refused("each call", 6).await;
    // The handler has ignored each error.
    assert_eq!(log.lines_with(&["WARN", "inside a transaction"]).len(), 1, "{log:?}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn deliberate_send_forward_request_and_external_step_are_allowed() {
    type Checkout = acemq::saga::DurableSaga<(), (), acemq_sql::PostgresSagaStore>;

    async fn book(
        state: (Shipping, Checkout),
        order: Message<u32>,
        _: &mut PostgresTx,
    ) -> anyhow::Result<()> {
        let (Shipping { mq, .. }, checkout) = state;
        outside_transaction(mq.send_to_queue(PARCELS, &1)).await?;
        outside_transaction(mq.forward("", PARCELS, &order)).await?;
        let requester = mq.requester().await?;
        assert_eq!(requester.to::<u32, u32>("", "prices").request(&1).await?, 2);
        let _ = checkout.run(order.id(), &()).await?;
        Ok(())
    }

    async fn ship_outside((): (), step: StepContext<Shipping>) -> anyhow::Result<()> {
        step.state().send().await;
        Ok(())
    }

    let database = Database::create().await;
    let (_broker, shipping) = Shipping::open().await;
    let mq = &shipping.mq;
    mq.declare_queue(&Queue::new("prices").dead_letters()).await.unwrap();
    let quote = async |_: Message<u32>| Ok::<_, HandlerError>(2);
    let _prices = mq.consumer("prices").respond(quote).await.unwrap();
    let saga = Saga::durable("checkout", database.sagas().await).with_state(shipping.clone());
    let checkout = saga.external_action("ship", ship_outside).pivot().build().unwrap();
    let router = Router::with_state((shipping.clone(), checkout)).on(PLACED, book);
    let subscribe = mq.subscribe("billing", router);
    let billing = subscribe.in_transaction(database.idempotency().await).await.unwrap();
    mq.send_to_queue("billing", &1).message_type(PLACED).await.unwrap();
    eventually("it is handled", SOON, async || billing.counters().acknowledged == 1).await;
    assert_eq!(shipping.parcels().await, 3);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn every_way_out_that_a_refusal_advises_works_in_handler() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Paid(u32);

    impl Event for Paid {
        const EXCHANGE: &str = "orders";
        const TYPE: &str = "order.paid";
    }

    struct Senders {
        mq: Client,
        outbox: PostgresOutbox,
        scheduler: Scheduler,
        pipeline: Pipeline<u32>,
        partitions: PartitionedPublisher<u32>,
    }

    async fn book(
        senders: Arc<Senders>,
        order: Message<u32>,
        tx: &mut PostgresTx,
    ) -> anyhow::Result<()> {
        let Senders { mq, outbox, scheduler, pipeline, partitions } = &*senders;
        let (parcels, events) = (mq.publisher::<u32>("", PARCELS), vec![1, 2]);
        outbox.add(tx, &mq.record(&Paid(1)).await?).await?;
        outbox.add(tx, &mq.record(&Paid(1)).after(SOON).await?).await?;
        outbox.add(tx, &parcels.record(&1).await?).await?;
        outbox.add(tx, &pipeline.record(&1).await?).await?;
        let keyed = |key| parcels.record(&1).ordering_key(key);
        outbox.add_all(tx, &[keyed("b").await?, keyed("a").await?]).await?;
        for statement in outbox.statements(&keyed("c").await?).await? {
            let query = sqlx::query(sqlx::AssertSqlSafe(statement.sql));
            let query = statement.values.into_iter().fold(query, |query, value| query.bind(value));
            query.execute(&mut **tx).await?;
        }

        outside_transaction(mq.send(&Paid(1))).await?;
        outside_transaction(order.send(&parcels, &1)).await?;
        outside_transaction(parcels.send_all(&events)).await?;
        outside_transaction(parcels.send_all(events.iter().rev())).await?;
        outside_transaction(partitions.send_all([("a", &1), ("b", &2)])).await?;
        outside_transaction(scheduler.after(Duration::ZERO, "", PARCELS, &1)).await?;
        outside_transaction(pipeline.send(&1)).await?;
        outside_transaction(mq.forward("", PARCELS, &order).header("audited", true)).await?;
        Ok(())
    }

    let database = Database::create().await;
    let (_broker, shipping) = Shipping::open().await;
    let mq = &shipping.mq;
    let accept = async |_: Message<Paid>| anyhow::Ok(());
    let _mail = mq.subscribe("mail", Router::new().on_event(accept)).await.unwrap();
    let steps =
        Pipeline::builder(mq, "labels").last("print", async |_: Message<u32>| anyhow::Ok(()));
    let senders = Senders {
        mq: mq.clone(),
        outbox: database.outbox().await,
        scheduler: mq.scheduler().await.unwrap(),
        pipeline: steps.start().await.unwrap(),
        partitions: mq.partitions("ledger", 2).await.unwrap().publisher(),
    };
    let subscribe = mq.subscribe("billing", Router::with_state(Arc::new(senders)).on(PLACED, book));
    let billing = subscribe.in_transaction(database.idempotency().await).await.unwrap();
    mq.send_to_queue("billing", &1).message_type(PLACED).await.unwrap();
    eventually("it is handled", SOON, async || billing.counters().acknowledged == 1).await;
    eventually("the parcels are sent", SOON, async || shipping.parcels().await == 7).await;
    assert_eq!(database.count("acemq_outbox").await, 7);
}
