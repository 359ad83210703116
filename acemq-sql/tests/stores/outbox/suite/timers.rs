//! Named timers.

use std::time::Duration;

use acemq::{
    ErrorKind, HandlerError, Message, OutboxRelay, Queue, outbox::OutboxStore,
    testing::MemoryBroker,
};
use acemq_sql::HandlerTransaction;
use testkit::eventually;
use tokio::{task::JoinSet, time::timeout};

use super::{
    LEASE,
    database::{self, Database, Db, Outbox, Pool, RAILS},
    event, records,
};
use crate::support::{claim, needs_rerun, record};

const HOUR: Duration = Duration::from_secs(3_600);

async fn set(pool: &Pool, outbox: &Outbox, name: &str) -> String {
    let mut transaction = pool.begin().await.unwrap();
    let id = outbox.set_timer(&mut transaction, name, &record("a").after(HOUR)).await.unwrap();
    transaction.commit().await.unwrap();
    id
}

async fn waiting(outbox: &Outbox, name: &str) -> Vec<String> {
    outbox.waiting_timers(Some(name), 10).await.unwrap()
}

// promise: OB-34
#[database::test]
async fn timer_set_again_reaches_idempotent_handler() {
    let database = Database::create().await;
    let (outbox, broker) = (database.outbox().await, MemoryBroker::new());
    let mq = acemq::connect(broker.url()).await.unwrap();
    mq.declare_queue(&Queue::new("trials")).await.unwrap();
    let handler =
        async |_: Message<String>, _: &mut HandlerTransaction<Db>| Ok::<_, HandlerError>(());
    let inbox = database.idempotency().await;
    let _consumer = mq.consumer("trials").start_in_transaction(inbox, handler).await.unwrap();
    let relay = OutboxRelay::builder(&mq, outbox.clone()).build();

    let ended = event("7:trial", "", "trials", "ended").await.after(HOUR);
    for is_purged in [false, true, false] {
        let mut transaction = database.pool.begin().await.unwrap();
        let id = outbox.set_timer(&mut transaction, "7:trial", &ended).await.unwrap();
        transaction.commit().await.unwrap();
        assert_eq!(relay.drain().await.unwrap(), 0);

        outbox.fast_forward(HOUR).await.unwrap();
        assert_eq!(relay.drain().await.unwrap(), 1);
        let handled = format!("acemq_idempotency WHERE message_id = 'trials/{id}'");
        eventually("the handler commits", LEASE, async || database.count(&handled).await == 1)
            .await;
        if is_purged {
            outbox.purge_published(Duration::ZERO).await.unwrap();
        }
    }
    assert_eq!(database.count("acemq_idempotency").await, 3);
    mq.close().await.unwrap();
}

// promise: OB-35
#[database::test]
async fn concurrent_writers_of_adjacent_names_all_commit() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let mut writers = JoinSet::new();
    for writer in 0..4 {
        // A new outbox also inspects its table within the first transaction.
        let pool = database.pool.clone();
        let outbox = Outbox::new(pool.clone());
        writers.spawn(async move {
            for cart in (1_000 + writer..1_100).step_by(4) {
                set(&pool, &outbox, &format!("{cart}:idle")).await;
                set(&pool, &outbox, &format!("{cart}:idle")).await;
            }
        });
    }
    writers.join_all().await;
    assert_eq!(outbox.counts().await.unwrap().scheduled, 100);
}

// promise: OB-34, OB-35
#[database::server_test]
async fn racing_transaction_keeps_its_setting_and_blocks_no_other_name() {
    let database = Database::create().await;
    let (outbox, pool) = (database.outbox().await, &database.pool);
    set(pool, &outbox, "b").await;
    let mut slow = pool.begin().await.unwrap();
    assert!(!outbox.cancel_timer(&mut slow, "unknown").await.unwrap());
    // On MySQL, this deletes a row that `slow` still sees.
    set(pool, &outbox, "b").await;
    let timer = record("a").after(HOUR);
    let mut newest = outbox.set_timer(&mut slow, "b", &timer).await;
    if needs_rerun(&newest) {
        slow = pool.begin().await.unwrap();
        newest = outbox.set_timer(&mut slow, "b", &timer).await;
    }
    let newest = newest.unwrap();
    for name in ["a", "c", "z", "a"] {
        timeout(LEASE / 2, set(pool, &outbox, name)).await.expect("blocked by another name");
    }
    slow.commit().await.unwrap();
    assert!(waiting(&outbox, "b").await.contains(&newest));

    let next = set(pool, &outbox, "b").await;
    assert_eq!(waiting(&outbox, "b").await, [next]);
}

#[database::test]
async fn similar_names_are_distinct_under_rails_collation() {
    let database = Database::create().await;
    for statement in RAILS {
        database.execute(statement).await;
    }
    let outbox = Outbox::new(database.pool.clone());
    let long = ["n".repeat(254), "n".repeat(255)];
    let names = ["a", "A", "á", "a ", "a1", "a-1", "a%", "a'; --\\$1", "注文", &long[0], &long[1]];
    for name in names.iter().chain(&names) {
        assert!(set(&database.pool, &outbox, name).await.len() <= 64);
    }
    let records = records(&database, &outbox).await;
    assert_eq!(records.len(), names.len());
    for name in names {
        assert!(records.iter().any(|record| record.timer_name() == Some(name)), "{name}");
    }
}

#[database::test]
async fn invalid_name_or_record_fails_and_keeps_timer() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let id = set(&database.pool, &outbox, "a").await;
    let mut transaction = database.pool.begin().await.unwrap();
    for name in ["", "a\0", "a\n", &"é".repeat(128)] {
        let set = outbox.set_timer(&mut transaction, name, &record("a").after(HOUR)).await;
        let cancelled = outbox.cancel_timer(&mut transaction, name).await;
        for error in [set.unwrap_err(), cancelled.unwrap_err()] {
            assert_eq!(error.kind(), ErrorKind::Config);
            assert!(error.to_string().contains("1 to 255 bytes"), "{error}");
        }
    }
    let error = outbox.set_timer(&mut transaction, "a", &record("a")).await.unwrap_err();
    assert!(error.to_string().contains("no due time"), "{error}");
    transaction.commit().await.unwrap();
    assert_eq!(waiting(&outbox, "a").await, [id]);
}

#[database::test]
async fn timer_with_long_history_still_moves() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let mut transaction = database.pool.begin().await.unwrap();
    for _ in 0..150 {
        outbox.set_timer(&mut transaction, "a", &record("a").after(HOUR)).await.unwrap();
        let fire = "UPDATE acemq_outbox SET published_at = created_at WHERE published_at IS NULL";
        sqlx::raw_sql(fire).execute(&mut *transaction).await.unwrap();
    }
    transaction.commit().await.unwrap();
    for _ in 0..20 {
        set(&database.pool, &outbox, "a").await;
    }
    outbox.fast_forward(HOUR).await.unwrap();
    assert_eq!(claim(&outbox, 100).await.len(), 1);
}
