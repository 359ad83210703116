//! A relay on the table, with database faults.

use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use acemq::{
    Client, Envelope, OutboxRecord, OutboxRelay, Queue,
    outbox::{
        OutboxStore,
        RelayOrder::{self, PerOrderingKey, Relaxed, Strict},
    },
    testing::MemoryBroker,
};
use testkit::eventually;

use super::{
    add,
    database::{self, Database, Outbox, PAST},
};

const SOON: Duration = Duration::from_secs(60);
const QUEUES: [&str; 3] = ["one", "two", "three"];

async fn connected(broker: &MemoryBroker) -> Client {
    let mq = acemq::connect(broker.url()).await.unwrap();
    for queue in QUEUES {
        mq.declare_queue(&Queue::new(queue)).await.unwrap();
    }
    mq
}

fn to(queue: &str, body: &str) -> OutboxRecord {
    OutboxRecord::new("", queue, "text/plain", body.to_owned(), &Envelope::new("placed")).unwrap()
}

/// Like [`to`], with the queue as its ordering key.
fn in_order_to(queue: &str, body: &str) -> OutboxRecord {
    let envelope = Envelope::new("placed").with_ordering_key(queue).unwrap();
    OutboxRecord::new("", queue, "text/plain", body.to_owned(), &envelope).unwrap()
}

/// A queue's messages, without duplicates.
fn firsts(broker: &MemoryBroker, queue: &str) -> Vec<String> {
    let mut seen = HashSet::new();
    let messages = broker.queue(queue).unwrap();
    let bodies = messages.iter().map(|m| String::from_utf8(m.body().to_vec()).unwrap());
    bodies.filter(|body| seen.insert(body.clone())).collect()
}

fn sent(broker: &MemoryBroker) -> usize {
    QUEUES.iter().map(|queue| broker.queue(queue).unwrap().len()).sum()
}

// promise: BX-5
#[database::test(flavor = "multi_thread", worker_threads = 2)]
async fn relays_losing_sessions_keep_records_and_order() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    for order in [PerOrderingKey, Strict] {
        let broker = MemoryBroker::new();
        let mq = connected(&broker).await;
        let records: Vec<_> =
            (0..300).map(|n| in_order_to(QUEUES[n % 3], &format!("{n:04}"))).collect();
        add(&database, &outbox, &records).await;
        let relays = [(); 2].map(|()| {
            OutboxRelay::builder(&mq, outbox.clone())
                .order(order)
                .batch(10)
                .poll(Duration::from_millis(50))
                .lease(Duration::from_secs(1))
                .start()
        });
        for goal in [30, 90, 180] {
            eventually("some is out", SOON, async || sent(&broker) >= goal).await;
            if !database.end_other_sessions().await {
                break;
            }
        }
        let pending = async || outbox.pending_count().await.is_ok_and(|pending| pending == 0);
        eventually("all is out", SOON, pending).await;
        for queue in QUEUES {
            let firsts = firsts(&broker, queue);
            assert_eq!(firsts.len(), 100);
            assert!(firsts.is_sorted(), "{order:?}: {firsts:?}");
        }
        for relay in relays {
            relay.close().await.unwrap();
        }
        mq.close().await.unwrap();
    }
}

// promise: OB-22
#[database::test(flavor = "multi_thread", worker_threads = 2)]
async fn mark_lock_timeout_is_retried_without_duplicate() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let broker = MemoryBroker::new();
    let mq = connected(&broker).await;
    let record = to("one", "o-1");
    add(&database, &outbox, std::slice::from_ref(&record)).await;
    // Written, and confirmed once the broker unblocks.
    broker.block("low on memory");
    let impatient = Outbox::new(database.impatient_pool().await);
    let failures = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&failures);
    let relay = OutboxRelay::builder(&mq, impatient)
        .poll(Duration::from_millis(50))
        .on_error(move |_| _ = counted.fetch_add(1, Ordering::SeqCst))
        .start();
    let is_claimed = async || outbox.counts().await.unwrap().claimed == 1;
    eventually("it is claimed", SOON, is_claimed).await;
    let mut lock = database.pool.begin().await.unwrap();
    let update =
        format!("UPDATE acemq_outbox SET last_error = 'held' WHERE id = '{}'", record.id());
    sqlx::query(sqlx::AssertSqlSafe(update)).execute(&mut *lock).await.unwrap();
    broker.unblock();
    eventually("it is published", SOON, async || relay.published() == 1).await;
    let several = failures.load(Ordering::SeqCst) + 3;
    let failed = async || failures.load(Ordering::SeqCst) >= several;
    eventually("several marks have failed", SOON, failed).await;
    lock.rollback().await.unwrap();

    eventually("it is marked", SOON, async || outbox.pending_count().await.unwrap() == 0).await;
    assert_eq!((relay.published(), sent(&broker)), (1, 1));
    relay.close().await.unwrap();
    mq.close().await.unwrap();
}

// promise: OB-10
#[database::test]
async fn mixed_batch_publishes_good_and_explains_bad() {
    let database = Database::create().await;
    for order in [Relaxed, PerOrderingKey] {
        let outbox = database.outbox().await.max_attempts(1);
        let broker = MemoryBroker::new();
        let mq = connected(&broker).await;
        let too_large = Envelope::new("placed").with_header("x-note", "n".repeat(200_000)).unwrap();
        let too_large = OutboxRecord::new("", "two", "text/plain", "o", &too_large).unwrap();
        let unreadable = to("three", "o");
        let unroutable = in_order_to("nobody", "o");
        let records = [
            in_order_to("one", "1"),
            unroutable.clone(),
            in_order_to("one", "2"),
            too_large.clone(),
            unreadable.clone(),
            in_order_to("one", "3"),
        ];
        add(&database, &outbox, &records).await;
        let spoil =
            format!("UPDATE acemq_outbox SET headers = 'no JSON' WHERE id = '{}'", unreadable.id());
        assert_eq!(database.execute(&spoil).await, 1);

        let relay = OutboxRelay::builder(&mq, outbox.clone()).order(order).build();
        assert_eq!(relay.drain().await.unwrap(), 3, "{order:?}");
        assert_eq!((relay.failed(), firsts(&broker, "one").len()), (3, 3));
        let reason = |record: &OutboxRecord| {
            let (outbox, id) = (outbox.clone(), record.id().to_owned());
            async move {
                let stuck = outbox.stuck(10).await.unwrap();
                stuck.into_iter().find(|stuck| stuck.id == id).unwrap().last_error.unwrap()
            }
        };
        for (record, said) in
            [(&unroutable, "reached no queue"), (&too_large, "header"), (&unreadable, "not JSON")]
        {
            let reason = reason(record).await;
            assert!(reason.contains(said), "{reason} does not say {said}");
        }
        database.execute("DELETE FROM acemq_outbox").await;
        mq.close().await.unwrap();
    }
}

#[database::test]
async fn two_tables_have_independent_relays() {
    let database = Database::create().await;
    let outboxes = ["first_outbox", "second_outbox"]
        .map(|name| Outbox::new(database.pool.clone()).table(name).unwrap());
    let broker = MemoryBroker::new();
    let mq = connected(&broker).await;
    let mut relays = Vec::new();
    for (outbox, queue) in outboxes.iter().zip(QUEUES) {
        outbox.create_table_if_absent().await.unwrap();
        let records: Vec<_> = (0..50).map(|n| to(queue, &format!("{n:04}"))).collect();
        add(&database, outbox, &records).await;
        relays.push(OutboxRelay::builder(&mq, outbox.clone()).order(Strict).start());
    }
    for outbox in &outboxes {
        eventually("all is out", SOON, async || outbox.pending_count().await.unwrap() == 0).await;
    }
    for relay in relays {
        assert_eq!(relay.published(), 50);
        relay.close().await.unwrap();
    }
    mq.close().await.unwrap();
}

#[database::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_connection_pool_serves_every_relay_order() {
    let database = Database::create().await;
    database.outbox().await;
    let outbox = Outbox::new(database.pool_of_one().await);
    for order in [Relaxed, PerOrderingKey, Strict] {
        let broker = MemoryBroker::new();
        let mq = connected(&broker).await;
        let relay = start(&mq, &outbox, order);
        let records: Vec<_> = (0..40).map(|n| in_order_to("one", &format!("{n:04}"))).collect();
        add(&database, &outbox, &records).await;
        eventually("all is out", SOON, async || relay.published() == 40).await;
        assert!(firsts(&broker, "one").is_sorted());
        relay.close().await.unwrap();
        mq.close().await.unwrap();
    }
    let published = format!("FROM acemq_outbox WHERE published_at > {PAST}");
    assert_eq!(database.text("count(*)", &published).await.unwrap(), "120");
}

fn start(mq: &Client, outbox: &Outbox, order: RelayOrder) -> OutboxRelay {
    OutboxRelay::builder(mq, outbox.clone()).order(order).poll(Duration::from_millis(50)).start()
}

#[database::test]
async fn allow_unroutable_record_is_marked_published() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let mq = acemq::connect(format!("memory://{}", testkit::unique("sql"))).await.unwrap();
    mq.declare_queue(&Queue::new("orders")).await.unwrap();
    let unheard = mq.publisher::<u32>("", "nobody").allow_unroutable().record(&1).await.unwrap();
    let heard = mq.publisher::<u32>("", "orders").record(&2).await.unwrap();
    add(&database, &outbox, &[unheard, heard]).await;
    let relay = OutboxRelay::builder(&mq, outbox.clone()).order(Strict).build();
    assert_eq!(relay.drain().await.unwrap(), 2);
    assert_eq!(outbox.pending_count().await.unwrap(), 0);
    mq.close().await.unwrap();
}

// promise: OB-19
#[database::test]
async fn record_and_timer_keep_priority_expiration_and_properties() {
    let database = Database::create().await;
    let (outbox, broker) = (database.outbox().await, MemoryBroker::new());
    let mq = acemq::connect(broker.url()).await.unwrap();
    mq.declare_queue(&Queue::new("orders").classic()).await.unwrap();
    let orders = mq.publisher::<u32>("", "orders").priority(7).expiration(SOON).app_id("Zoë's");
    let record = orders.standard_properties().record(&1).correlation_id("checkout").await.unwrap();
    let mut transaction = database.pool.begin().await.unwrap();
    outbox.add(&mut transaction, &record).await.unwrap();
    outbox.set_timer(&mut transaction, "reminder", &record.after(SOON)).await.unwrap();
    transaction.commit().await.unwrap();
    outbox.fast_forward(SOON).await.unwrap();

    assert_eq!(OutboxRelay::builder(&mq, outbox).build().drain().await.unwrap(), 2);
    for message in broker.published() {
        let set = message.properties();
        assert_eq!(set.priority(), Some(7));
        assert!((SOON / 2..=SOON).contains(&set.expiration().unwrap()), "{set:?}");
        let texts = [set.app_id(), set.message_type(), set.correlation_id()];
        assert_eq!(texts, ["Zoë's", "orders", "checkout"].map(Some));
        assert!(set.timestamp().is_some());
    }
}

#[database::test]
async fn time_in_outbox_counts_towards_expiration() {
    let database = Database::create().await;
    let (outbox, broker) = (database.outbox().await, MemoryBroker::new());
    let mq = acemq::connect(broker.url()).await.unwrap();
    mq.declare_queue(&Queue::new("orders").classic()).await.unwrap();
    for minutes in [30, 90] {
        let orders = mq.publisher::<u64>("", "orders").expiration(Duration::from_mins(minutes));
        add(&database, &outbox, &[orders.record(&minutes).id(minutes.to_string()).await.unwrap()])
            .await;
    }
    database.execute(&format!("UPDATE acemq_outbox SET created_at = {PAST}")).await;

    assert_eq!(OutboxRelay::builder(&mq, outbox).build().drain().await.unwrap(), 2);
    let left = broker.published().into_iter().map(|it| it.properties().expiration().unwrap());
    let [late, in_time] = Vec::from_iter(left).try_into().unwrap();
    assert_eq!(late, Duration::from_millis(1));
    assert!((Duration::from_mins(25)..=Duration::from_mins(30)).contains(&in_time), "{in_time:?}");
}
