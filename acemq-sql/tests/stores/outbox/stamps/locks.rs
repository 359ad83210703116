//! The writers of one key take turns.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use acemq::{
    Message, Queue, Saga,
    outbox::RelayOrder::{PerOrderingKey, Strict},
    saga::{CancelOutcome, SagaStatus, StepContext},
};
use acemq_sql::HandlerTransaction;
use futures_util::future::join_all;
use testkit::{eventually, unique};
use tokio::{sync::Barrier, time::timeout};

use super::{
    HOUR, SOON, add, any_event,
    database::{self, Database, Db},
    event, publish,
};

const TIMEOUT: Duration = Duration::from_secs(1);

/// Polls a call for long enough to send its statement, which has to wait for a lock.
async fn assert_waits(call: impl Future) {
    assert!(timeout(Duration::from_millis(200), call).await.is_err(), "it did not wait");
}

// promise: OB-37
#[database::test]
async fn writers_that_add_before_their_update_are_published_in_commit_order() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    database.execute("CREATE TABLE orders (version INTEGER); INSERT INTO orders VALUES (0)").await;
    // With the row in place, no writer waits for another's insert.
    add(&database.pool, &outbox, &[event("placed", "a").await]).await;
    let writer = async |writer: usize| {
        let mut written = Vec::new();
        for round in 0..10 {
            let record = any_event("a");
            let batch = [any_event(&format!("other {writer}")), record.clone()];
            let mut transaction = database.pool.begin().await.unwrap();
            outbox.add_all(&mut transaction, &batch[round % 2..]).await.unwrap();
            // Some writers take longer to reach their update.
            for _ in 0..writer * 3 {
                sqlx::raw_sql("SELECT 1").execute(&mut *transaction).await.unwrap();
            }
            let update = sqlx::raw_sql("UPDATE orders SET version = version + 1");
            update.execute(&mut *transaction).await.unwrap();
            let version = sqlx::query_scalar::<_, i32>("SELECT version FROM orders");
            written.push((
                version.fetch_one(&mut *transaction).await.unwrap(),
                record.id().to_owned(),
            ));
            transaction.commit().await.unwrap();
        }
        written
    };
    let mut written = join_all((0..4).map(writer)).await.concat();
    written.sort();
    let committed: Vec<_> = written.into_iter().map(|(_, id)| id).collect();
    let mut published = publish(&outbox, PerOrderingKey).await;
    published.retain(|id| committed.contains(id));
    assert_eq!(published, committed);
}

#[database::server_test]
async fn open_transaction_blocks_only_its_own_keys() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let impatient = database.impatient_pool().await;
    add(&database.pool, &outbox, &["b", "d", "e"].map(any_event)).await;
    let mut open = database.pool.begin().await.unwrap();
    outbox.add_all(&mut open, &["b", "d", "g"].map(any_event)).await.unwrap();
    outbox.add(&mut open, &any_event("i")).await.unwrap();

    // New and known keys, in every gap between the locked ones.
    for key in ["a", "B", "c", "e", "f", "h", "j"] {
        add(&impatient, &outbox, &[any_event(key)]).await;
    }
    add(&impatient, &outbox, &["a", "c", "cc", "e", "z"].map(any_event)).await;
    let mut waiting = impatient.begin().await.unwrap();
    let error = outbox.add(&mut waiting, &any_event("b")).await.unwrap_err();
    assert!(error.is_transient(), "{error}");
}

#[database::server_test]
async fn add_all_in_opposite_orders_does_not_deadlock() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let writer = async |is_reversed: bool| {
        for _ in 0..5 {
            let mut records: Vec<_> = (0..50).map(|n| any_event(&n.to_string())).collect();
            // A delayed record splits the slice into several inserts.
            records.insert(25, any_event("timer").after(SOON));
            if is_reversed {
                records.reverse();
            }
            add(&database.pool, &outbox, &records).await;
        }
    };
    join_all([false, true, false, true].map(writer)).await;
    assert_eq!(database.count("acemq_outbox").await, 4 * 5 * 51);
}

#[database::server_test]
async fn add_leaves_snapshot_of_transaction_open() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    database.execute("CREATE TABLE orders (version INTEGER); INSERT INTO orders VALUES (0)").await;

    let mut transaction = database.pool.begin().await.unwrap();
    outbox.add(&mut transaction, &any_event("a")).await.unwrap();
    outbox.add_all(&mut transaction, &["a", "b"].map(any_event)).await.unwrap();
    database.execute("UPDATE orders SET version = 1").await;
    let version = sqlx::query_scalar::<_, i32>("SELECT version FROM orders");
    assert_eq!(version.fetch_one(&mut *transaction).await.unwrap(), 1);
}

#[database::server_test]
async fn handlers_that_deadlock_on_keys_are_rerun_without_an_attempt() {
    let database = Database::create().await;
    let (outbox, inbox) = (database.outbox().await, database.idempotency().await);
    let mq = acemq::connect(format!("memory://{}", unique("deadlock"))).await.unwrap();
    mq.declare_queue(&Queue::new("transfers").dead_letters()).await.unwrap();
    let (runs, both_hold_a_key) = (Arc::new(AtomicU32::new(0)), Arc::new(Barrier::new(2)));
    let counted = Arc::clone(&runs);
    let transfer = async move |keys: Message<[String; 2]>, tx: &mut HandlerTransaction<Db>| {
        let [from, to] = keys.payload();
        let is_first_run = counted.fetch_add(1, Ordering::Relaxed) < 2;
        outbox.add(tx, &any_event(from)).await?;
        if is_first_run {
            both_hold_a_key.wait().await;
        }
        outbox.add(tx, &any_event(to)).await?;
        anyhow::Ok(())
    };
    let consumer = mq.consumer::<[String; 2]>("transfers").concurrency(2);
    let consumer = consumer.start_in_transaction(inbox, transfer).await.unwrap();
    for keys in [["a", "b"], ["b", "a"]] {
        mq.send_to_queue("transfers", &keys).await.unwrap();
    }
    eventually("both are handled", SOON, async || consumer.counters().acknowledged == 2).await;
    assert!(runs.load(Ordering::Relaxed) > 2, "they did not deadlock");
    assert_eq!((consumer.counters().retried, consumer.counters().dead_lettered), (0, 0));
    assert_eq!(database.count("acemq_outbox").await, 4);
    mq.close().await.unwrap();
}

// promise: OB-12
#[database::server_test]
async fn add_all_keeps_slice_order_after_waiting_for_a_key() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let mut open = database.pool.begin().await.unwrap();
    outbox.add(&mut open, &event("5", "b").await).await.unwrap();
    let batch = [event("3", "b").await, event("2", "").await, event("1", "a").await];
    let mut waiting = pin!(add(&database.pool, &outbox, &batch));
    assert_waits(&mut waiting).await;
    outbox.add(&mut open, &event("4", "b").await).await.unwrap();
    open.commit().await.unwrap();
    waiting.await;
    assert_eq!(publish(&outbox, Strict).await, ["5", "4", "3", "2", "1"]);
}

// promise: ID-27
#[database::server_test]
async fn handler_that_waits_for_key_beyond_its_timeout_uses_no_attempt() {
    let database = Database::create().await;
    let (outbox, inbox) = (database.outbox().await, database.idempotency().await);
    let mut import = database.pool.begin().await.unwrap();
    outbox.add(&mut import, &any_event("held")).await.unwrap();
    let mq = acemq::connect(format!("memory://{}", unique("import"))).await.unwrap();
    mq.declare_queue(&Queue::new("orders").dead_letters()).await.unwrap();
    let handler = async move |keys: Message<Vec<String>>, tx: &mut HandlerTransaction<Db>| {
        outbox
            .add_all(tx, &Vec::from_iter(keys.payload().iter().map(|key| any_event(key))))
            .await?;
        if *keys.payload() == ["hangs"] {
            std::future::pending::<()>().await;
        }
        anyhow::Ok(())
    };
    let consumer = mq.consumer::<Vec<String>>("orders").concurrency(3).handler_timeout(TIMEOUT);
    let consumer = consumer.in_progress_wait(TIMEOUT / 10);
    let consumer = consumer.start_in_transaction(inbox, handler).await.unwrap();
    for keys in [vec!["held"], vec!["free", "held"], vec!["hangs"]] {
        mq.send_to_queue("orders", &keys).await.unwrap();
    }
    let stopped = async || consumer.counters().in_progress + consumer.counters().dead_lettered >= 3;
    eventually("all three are stopped", SOON, stopped).await;
    import.commit().await.unwrap();
    let ended = async || consumer.counters().acknowledged + consumer.counters().dead_lettered == 3;
    eventually("all three have ended", SOON, ended).await;
    assert_eq!((consumer.counters().acknowledged, consumer.counters().dead_lettered), (2, 1));
    mq.close().await.unwrap();
}

// promise: ID-27
#[database::server_test]
async fn step_that_waits_for_key_beyond_its_timeout_uses_no_attempt() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let mut import = database.pool.begin().await.unwrap();
    outbox.add(&mut import, &any_event("held")).await.unwrap();
    let runs = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&runs);
    let step = async move |(): (), _: StepContext, tx: &mut HandlerTransaction<Db>| {
        counted.fetch_add(1, Ordering::Relaxed);
        outbox.add(tx, &any_event("held")).await
    };
    let saga = Saga::durable("order", database.sagas().await).transactional_step("book", step);
    let saga = saga.timeout(TIMEOUT).build().unwrap();
    let _worker = saga.worker().start();
    let _ = saga.start("o-1", &()).await.unwrap();
    eventually("the step runs again", SOON, async || runs.load(Ordering::Relaxed) > 1).await;
    import.commit().await.unwrap();
    let instance = async || saga.instances().find("o-1").await.unwrap().unwrap();
    let is_complete = async || instance().await.status == SagaStatus::Completed;
    eventually("the saga completes", SOON, is_complete).await;
    assert_eq!(instance().await.steps[0].attempts.failed, 0);
}

/// The manual's order: records, then timers, then the saga. A deadlock would rerun the step or fail a call.
#[database::server_test]
async fn documented_lock_order_does_not_deadlock_with_a_step() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let mut earlier = database.pool.begin().await.unwrap();
    outbox.set_timer(&mut earlier, "overdue", &any_event("order").after(HOUR)).await.unwrap();
    earlier.commit().await.unwrap();
    let (runs, gate) = (Arc::new(AtomicU32::new(0)), Arc::new(Barrier::new(2)));
    let (counted, in_step, writer) = (Arc::clone(&runs), Arc::clone(&gate), outbox.clone());
    let step = async move |(): (), _: StepContext, tx: &mut HandlerTransaction<Db>| {
        writer.add(tx, &any_event("order")).await?;
        if counted.fetch_add(1, Ordering::Relaxed) == 0 {
            in_step.wait().await;
            in_step.wait().await;
        }
        writer.set_timer(tx, "overdue", &any_event("order").after(HOUR)).await.map(drop)
    };
    let saga = Saga::durable("order", database.sagas().await).transactional_step("book", step);
    let saga = saga.build().unwrap();
    let _worker = saga.worker().start();
    let _ = saga.start("o-1", &()).await.unwrap();
    gate.wait().await;

    let mut cancel = pin!(async {
        let mut transaction = database.pool.begin().await.unwrap();
        outbox.add(&mut transaction, &any_event("order")).await?;
        outbox.cancel_timer(&mut transaction, "overdue").await?;
        saga.cancel(&mut transaction, "o-1", "the customer asked").await
    });
    assert_waits(&mut cancel).await;
    gate.wait().await;
    let cancelled = cancel.await;
    if !crate::support::needs_rerun(&cancelled) {
        assert_eq!(cancelled.unwrap(), CancelOutcome::AlreadyCompleted);
    }
    assert_eq!(runs.load(Ordering::Relaxed), 1);
}
