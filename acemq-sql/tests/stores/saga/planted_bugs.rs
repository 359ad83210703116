//! `Faults` finds the usual mistakes in a billing service, and passes the correct one.

use std::{
    collections::HashSet,
    error::Error,
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{
    Client, HandlerError, Message, OutboxRelay, Queue, Saga,
    saga::{DurableSaga, StepContext},
    testing::{Faults, MemoryBroker},
};
use acemq_sql::HandlerTransaction;
use testkit::unique;

use crate::support::postgres::{Database, Db, Outbox, Pool, Sagas};

type Transaction = HandlerTransaction<Db>;

#[derive(Clone, Copy, PartialEq)]
enum Bug {
    None,
    NoDeduplication,
    DirectSend,
    CallWithoutKey,
    WriteOnPool,
    RandomSagaId,
    StepWithoutKey,
}

const INVOICE: &str = "INSERT INTO effects VALUES ('invoice')";

/// Another system, which deduplicates requests by their key.
#[derive(Clone, Default)]
struct Provider(Arc<Mutex<HashSet<String>>>);

impl Provider {
    fn call(&self, key: Option<String>) {
        self.0.lock().unwrap().insert(key.unwrap_or_else(|| unique("request")));
    }
}

#[derive(Clone)]
struct Billing {
    bug: Bug,
    mq: Client,
    pool: Pool,
    outbox: Outbox,
    provider: Provider,
    saga: DurableSaga<(), (), Sagas>,
}

async fn bill(
    billing: Billing,
    order: Message<u32>,
    tx: &mut Transaction,
) -> Result<(), HandlerError> {
    let Billing { bug, mq, pool, outbox, provider, saga } = billing;
    match bug {
        Bug::WriteOnPool => sqlx::query(INVOICE).execute(&pool).await?,
        _ => sqlx::query(INVOICE).execute(&mut **tx).await?,
    };
    provider.call((bug != Bug::CallWithoutKey).then(|| order.id().to_owned()));
    let id = if bug == Bug::RandomSagaId { unique("payment") } else { order.id().to_owned() };
    let _ = saga.start(&id, &()).await?;
    if bug == Bug::DirectSend {
        acemq::outside_transaction(mq.send_to_queue("receipts", order.payload())).await?;
    } else {
        let receipt = mq.publisher("", "receipts").record(order.payload()).await?;
        outbox.add(tx, &receipt).await?;
    }
    Ok(())
}

async fn bill_every_delivery(billing: Billing, _: Message<u32>) -> Result<(), HandlerError> {
    sqlx::query(INVOICE).execute(&billing.pool).await?;
    Ok(())
}

async fn book((): (), _: StepContext, tx: &mut Transaction) -> Result<(), HandlerError> {
    sqlx::query("INSERT INTO effects VALUES ('booking')").execute(&mut **tx).await?;
    Ok(())
}

/// Bills one order, and counts the invoices, provider calls, receipts and bookings.
async fn effects(
    database: &Database,
    broker: MemoryBroker,
    bug: Bug,
) -> Result<[u64; 4], Box<dyn Error + Send + Sync>> {
    let (mq, provider) = (acemq::connect(broker.url()).await?, Provider::default());
    let (inbox, outbox) = (database.idempotency().await, database.outbox().await);
    let bank = provider.clone();
    let charge = async move |(): (), step: StepContext| {
        bank.call((bug != Bug::StepWithoutKey).then(|| step.key()));
        anyhow::Ok(())
    };
    let saga = Saga::durable("payment", database.sagas().await)
        .external_step("charge", charge, async |(), _| anyhow::Ok(()))
        .transactional_step("book", book)
        .build()?;
    database.execute("TRUNCATE effects, acemq_saga").await;
    broker.watch_outbox(outbox.clone());
    broker.watch_saga(&saga);
    mq.declare_queue(&Queue::new("orders").dead_letters()).await?;
    mq.declare_queue(&Queue::new("receipts")).await?;
    let _worker = saga.worker().owned_by(&mq).start();
    let _relay = OutboxRelay::builder(&mq, outbox.clone()).start();
    let pool = database.pool.clone();
    let billing = Billing { bug, mq: mq.clone(), pool, outbox, provider: provider.clone(), saga };
    let consumer = mq.consumer::<u32>("orders").with_state(billing);
    let _consumer = match bug {
        Bug::NoDeduplication => consumer.start(bill_every_delivery).await?,
        _ => consumer.start_in_transaction(inbox, bill).await?,
    };

    mq.send_to_queue("orders", &7).await?;
    broker.wait_until_idle(Duration::from_secs(60)).await?;

    let invoices = database.count("effects WHERE id = 'invoice'").await;
    let bookings = database.count("effects WHERE id = 'booking'").await;
    let calls = provider.0.lock().unwrap().len();
    let receipts = broker.messages::<u32>("receipts").await?;
    let receipts = receipts.iter().map(Message::id).collect::<HashSet<_>>().len();
    mq.close().await?;
    Ok([invoices, calls as u64, receipts as u64, bookings])
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn service_shows_each_bug_under_faults() {
    const CORRECT: [u64; 4] = [1, 2, 1, 1];
    let database = Database::create().await;
    database.execute("CREATE TABLE effects (id TEXT)").await;
    // The effects without reruns, and with them.
    for (bug, without, with) in [
        (Bug::None, CORRECT, CORRECT),
        (Bug::NoDeduplication, [2, 0, 0, 0], [2, 0, 0, 0]),
        (Bug::DirectSend, CORRECT, [1, 2, 2, 1]),
        (Bug::CallWithoutKey, CORRECT, [1, 3, 1, 1]),
        (Bug::WriteOnPool, CORRECT, [2, 2, 1, 1]),
        (Bug::RandomSagaId, CORRECT, [1, 3, 1, 2]),
        (Bug::StepWithoutKey, CORRECT, [1, 3, 1, 1]),
    ] {
        let faults = Faults::none().duplicates(1.0).seeds(0..1);
        for (faults, expected) in [(faults.clone(), without), (faults.reruns(1.0), with)] {
            let test = faults.run(async |broker| {
                assert_eq!(effects(&database, broker, bug).await?, expected);
                Ok(())
            });
            test.await;
        }
    }
}
