//! The helpers for applications' tests.

use std::time::Duration;

use acemq::{
    Client, HandlerError, Message, OutboxRelay, Queue,
    outbox::OutboxStore,
    testing::{Faults, MemoryBroker},
};
use acemq_sql::HandlerTransaction;

use super::{
    add,
    database::{self, Database, Db, Outbox},
    records,
};

const MINUTE: Duration = Duration::from_secs(60);

type Tx = HandlerTransaction<Db>;

/// Records a message for `bills`, and one for `timeouts` after as many minutes as the payload says.
async fn place(mq: &Client, outbox: &Outbox, n: u32, tx: &mut Tx) -> Result<(), HandlerError> {
    outbox.add(tx, &mq.publisher("", "timeouts").record(&n).after(n * MINUTE).await?).await?;
    outbox.add(tx, &mq.publisher("", "bills").record(&n).await?).await?;
    Ok(())
}

async fn payloads(broker: &MemoryBroker, queue: &str) -> Vec<u32> {
    let messages = broker.messages::<u32>(queue).await.unwrap();
    messages.iter().map(|message| *message.payload()).collect()
}

/// Places three orders and lets two time out. Returns the number of records.
async fn flow(database: &Database, broker: &MemoryBroker) -> usize {
    let (outbox, inbox) = (database.outbox().await, database.idempotency().await);
    let mq = acemq::connect(broker.url()).await.unwrap();
    for queue in ["orders", "bills", "timeouts"] {
        mq.declare_queue(&Queue::new(queue).dead_letters()).await.unwrap();
    }
    let state = (mq.clone(), outbox.clone());
    let handle = async move |message: Message<u32>, tx: &mut Tx| {
        let (mq, outbox) = state;
        place(&mq, &outbox, *message.payload(), tx).await
    };
    let _consumer = mq.consumer("orders").start_in_transaction(inbox, handle).await.unwrap();
    let _relay = OutboxRelay::builder(&mq, outbox.clone()).poll(Duration::from_millis(20)).start();
    broker.watch_outbox(outbox.clone());
    for n in [30, 10, 60_u32] {
        add(database, &outbox, &[mq.publisher("", "orders").record(&n).await.unwrap()]).await;
    }

    broker.wait_until_idle(MINUTE).await.unwrap();
    assert_eq!(outbox.counts().await.unwrap().scheduled, 3);
    outbox.fast_forward(5 * MINUTE).await.unwrap();
    broker.wait_until_idle(MINUTE).await.unwrap();
    assert!(payloads(broker, "timeouts").await.is_empty());
    outbox.fast_forward(25 * MINUTE).await.unwrap();
    broker.wait_until_idle(MINUTE).await.unwrap();
    assert_eq!(outbox.counts().await.unwrap().scheduled, 1);

    mq.close().await.unwrap();
    records(database, &outbox).await.len()
}

#[database::test]
async fn flow_with_transactions_and_timers_is_awaited() {
    let database = Database::create().await;
    let broker = MemoryBroker::new();
    assert_eq!(flow(&database, &broker).await, 9);
    assert_eq!(payloads(&broker, "bills").await, [30, 10, 60]);
    assert_eq!(payloads(&broker, "timeouts").await, [10, 30]);
}

#[database::test]
async fn transactional_flow_survives_faults() {
    let run = Faults::all().duplicates(0.5).crashes(0.5).seeds(0..2).run(async |broker| {
        let database = Database::create().await;
        assert_eq!(flow(&database, &broker).await, 9);
        Ok(())
    });
    run.await;
}

#[database::test]
async fn records_shows_what_uncommitted_handler_added() {
    let database = Database::create().await;
    let (outbox, mq) = (database.outbox().await, acemq::connect_lazy("memory://unused").unwrap());
    let mut tx = Tx::for_test(&database.pool).await.unwrap();
    place(&mq, &outbox, 30, &mut tx).await.unwrap();

    let [bill, timeout] = outbox.records(&mut tx).await.unwrap().try_into().unwrap();
    assert_eq!((bill.routing_key(), timeout.routing_key()), ("bills", "timeouts"));
    assert_eq!(*bill.to_message::<u32>().await.unwrap().payload(), 30);
    assert!(timeout.created_at() > bill.created_at() + 29 * MINUTE);
    drop(tx);
    database.pool.close().await;
}

#[database::test]
async fn fast_forward_by_exact_delay_makes_record_due() {
    let database = Database::create().await;
    let (outbox, mq) = (database.outbox().await, acemq::connect_lazy("memory://unused").unwrap());
    for (count, by) in (1..).zip([MINUTE; 20].into_iter().chain([Duration::MAX])) {
        let record = mq.publisher("", "timeouts").record(&count).after(MINUTE).await.unwrap();
        add(&database, &outbox, &[record]).await;
        outbox.fast_forward(by).await.unwrap();
        assert_eq!(outbox.counts().await.unwrap().waiting, count);
    }
}
