//! Tests that need a network between the consumer and the database.

#[path = "round_trips.rs"]
mod round_trips;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use acemq::{
    consume::{TransactionClaim, Transactional as _, TransactionalStore as _},
    idempotency::{IdempotencyStore as _, TypedKey},
};
use sqlx::pool::PoolOptions;
use testkit::{Proxy, eventually};

use super::{
    database::{self, Db, Idempotency, KILL, Pool},
    suite::{Handled, MOMENT, SOON, Shop, Transaction, execute, handle, settled},
};

// promise: BX-8
#[database::test]
async fn connection_lost_at_every_commit_fails_attempt_unless_committed() {
    let (shop, kill) = (Shop::open().await, KILL.unwrap());
    let runs = Arc::new(AtomicU32::new(1));
    let handler = async move |message: acemq::Message<String>, transaction: &mut Transaction| {
        let run = runs.fetch_add(1, Ordering::Relaxed);
        handle(message, transaction).await?;
        // To the consumer, this is a commit whose response is lost on the last run of `o-2`.
        if run == 10 {
            execute(transaction, "UPDATE acemq_idempotency SET claimed_by = NULL").await?;
            execute(transaction, "COMMIT").await?;
        }
        let _ = execute(transaction, kill).await;
        Ok::<_, acemq::HandlerError>(())
    };
    let builder = shop.consumer().in_progress_wait(SOON);
    let consumer = builder.start_in_transaction(shop.store.clone(), handler).await.unwrap();
    shop.send("o-1").await;
    shop.send("o-2").await;
    settled(&consumer, 1).await;
    assert_eq!((consumer.counters().dead_lettered, consumer.counters().duplicates), (1, 1));
    assert_eq!((shop.effects().await, shop.confirmed().await), (1, 1));
}

// promise: ID-26
#[database::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_transaction_ends_only_after_its_handler_timeout() {
    let shop = Shop::open().await;
    let mut open = Vec::new();
    for (key, seconds) in [("unlimited", None), ("slow", Some(60)), ("frozen", Some(0))] {
        let mut store = shop.store.clone();
        if let Some(seconds) = seconds {
            store.set_handler_timeout(Duration::from_secs(seconds));
        }
        let begun = store.begin(&TypedKey::untyped(shop.key(key)), MOMENT).await.unwrap().unwrap();
        let TransactionClaim::Owned(transaction) = begun else { panic!("a new key") };
        open.push(transaction);
    }
    let store = Idempotency::new(shop.database.another_pool().await);
    let consumer = shop.consumer().start_in_transaction(store, handle).await.unwrap();
    shop.send("frozen").await;
    settled(&consumer, 1).await;
    let mut committed = Vec::new();
    for transaction in open {
        committed.push(shop.store.commit(transaction).await.is_ok());
    }
    assert_eq!(committed, [true, true, false]);
}

// promise: ID-26
#[database::test(flavor = "multi_thread", worker_threads = 2)]
async fn handler_timeout_limits_transaction_not_session() {
    let shop = Shop::open().await;
    // The limit in seconds, the session's id, and any other state that could leak.
    let session = match <Db as sqlx::Database>::NAME {
        "PostgreSQL" => {
            "SELECT concat_ws(' ', current_setting('idle_in_transaction_session_timeout'), \
             pg_backend_pid(), current_setting('tcp_keepalives_idle'))"
        }
        _ => {
            "SELECT CAST(concat_ws(' ', @@wait_timeout, CONNECTION_ID(), @acemq_wait_timeout, \
             RELEASE_ALL_LOCKS()) AS CHAR)"
        }
    };
    let pool = shop.database.pool_of_one().await;
    let before: String = sqlx::query_scalar(session).fetch_one(&pool).await.unwrap();
    let (sender, mut inside) = tokio::sync::mpsc::unbounded_channel();
    let handler =
        async move |message: acemq::Message<String>, transaction: &mut Transaction| -> Handled {
            match message.payload().as_str() {
                "fails" => return Err(acemq::HandlerError::from(acemq::fatal("on purpose"))),
                "reads" => {
                    let read = sqlx::query_scalar::<_, String>(session);
                    sender.send(read.fetch_one(&mut **transaction).await?).unwrap();
                }
                _ => {}
            }
            Ok(())
        };
    let builder = shop.consumer().handler_timeout(Duration::from_secs(40));
    let store = Idempotency::new(pool.clone());
    let consumer = builder.start_in_transaction(store, handler).await.unwrap();
    for (id, settled) in ["reads", "fails", "commits", "commits"].into_iter().zip(1..) {
        shop.send(id).await;
        let counters = || consumer.counters();
        eventually(id, SOON, async || counters().acknowledged + counters().rejected == settled)
            .await;
        let after: String = sqlx::query_scalar(session).fetch_one(&pool).await.unwrap();
        assert_eq!(after, before, "{id}");
    }
    let inside = inside.recv().await.unwrap();
    assert!(inside.starts_with("45"), "{inside}");
}

/// Makes the server raise an error: a SQLSTATE, and for MySQL also a number.
async fn raise(connection: &mut <Db as sqlx::Database>::Connection, code: &str) -> sqlx::Error {
    let sql = match code.split_once('/') {
        Some((state, number)) => format!("SIGNAL SQLSTATE '{state}' SET MYSQL_ERRNO = {number}"),
        None => format!("DO $$ BEGIN RAISE SQLSTATE '{code}'; END $$"),
    };
    sqlx::raw_sql(sqlx::AssertSqlSafe(sql)).execute(connection).await.unwrap_err()
}

/// The errors that defer a message, those that only rerun it, and those that fail its attempt.
fn error_codes() -> [&'static str; 3] {
    match <Db as sqlx::Database>::NAME {
        "PostgreSQL" => [
            "53100 53000 53300 57P03 58000 58030 40000 40001 40P01 55P03",
            "08006 25006 25P03 40003 53200 57P01 57P04 72000",
            "22012 23505 40002 42601 53400 54000 57014 P0001",
        ],
        _ => [
            "08S01/1047 HY000/1021 HY000/1114 08004/1040 42000/1226 HY000/1637 HY000/3032 \
             40001/1213 HY000/1412 HY000/3572",
            "HY000/1180 HY000/3100 08S01/1158 HY001/1037 HY000/1615 HY000/3169 HY000/3989",
            "23000/1062 22001/1406 42000/1064 08S01/1153 HY000/1197 HY000/3024 45000/1644",
        ],
    }
}

// promise: ID-27
#[database::test]
async fn server_errors_are_classified_by_cause() {
    let shop = Shop::open().await;
    let mut connection = shop.database.pool.acquire().await.unwrap();
    let mut wrong = Vec::new();
    let classes = [(true, true), (true, false), (false, false)];
    for (codes, expected) in error_codes().into_iter().zip(classes) {
        for code in codes.split(' ') {
            let error = raise(&mut connection, code).await;
            if (shop.store.is_conflict(&error), shop.store.is_contention(&error)) != expected {
                wrong.push(code);
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}

// promise: ID-27
#[database::test]
async fn lost_quorum_or_full_disk_uses_no_attempt() {
    let shop = Shop::open().await;
    let code = error_codes()[0].split(' ').next().unwrap();
    let runs = Arc::new(AtomicU32::new(0));
    let handler = async move |message: acemq::Message<String>, transaction: &mut Transaction| {
        // More runs than one delivery gets.
        let is_failing = runs.fetch_add(1, Ordering::Relaxed) < 7;
        if is_failing {
            return Err(raise(transaction, code).await.into());
        }
        handle(message, transaction).await
    };
    let consumer = shop.consumer().start_in_transaction(shop.store.clone(), handler).await.unwrap();
    shop.send("o-1").await;
    let ends = async || (shop.effects().await, shop.ready(".dlq").await);
    eventually("it is settled", SOON, async || ends().await != (0, 0)).await;
    assert_eq!(ends().await, (1, 0));
    consumer.close().await.unwrap();
}

/// A full pool whose open connections can be silenced while new ones work.
struct Network {
    pool: Pool,
    front: Proxy,
    back: Proxy,
}

impl Network {
    async fn new(shop: &Shop, connections: u32) -> Self {
        let url = shop.database.url();
        let back = Proxy::in_front_of(&url).await;
        let front = Proxy::in_front_of(&back.url_for(&url)).await;
        let options = PoolOptions::new().max_connections(connections);
        let pool = options.connect(&front.url_for(&url)).await.unwrap();
        shop.assert_no_open_transaction(&pool).await;
        eventually("all are idle", SOON, async || pool.num_idle() == connections as usize).await;
        Self { pool, front, back }
    }

    fn silence(&self, shop: &Shop) {
        self.back.stall();
        self.front.redirect(&shop.database.url());
    }
}

// promise: ID-26
#[database::test]
async fn silent_idle_connections_are_replaced_together() {
    let shop = Shop::open().await;
    let network = Network::new(&shop, 4).await;
    network.silence(&shop);
    let store = Idempotency::new(network.pool.clone());
    // sqlx alone would spend its acquire timeout of 30 seconds on each.
    let key = TypedKey::untyped("o-1");
    let claim = tokio::time::timeout(SOON / 2, store.begin(&key, MOMENT)).await.unwrap();
    let Ok(Ok(TransactionClaim::Owned(transaction))) = claim else { panic!("a new key") };
    store.commit(transaction).await.unwrap();
    eventually("the silent ones are closed", SOON, async || network.pool.size() == 1).await;
}

// promise: ID-26
#[database::test]
async fn connection_silent_on_release_frees_its_slot() {
    let shop = Shop::open().await;
    let network = Network::new(&shop, 1).await;
    let store = Idempotency::new(network.pool.clone());
    store.try_claim("o-1").await.unwrap();
    // On one thread, the task that pings the connection has not run yet.
    network.silence(&shop);
    tokio::time::timeout(SOON / 2, store.try_claim("o-2")).await.unwrap().unwrap();
}
