//! Tests that need a network between the consumer and the database.

use std::time::Duration;

use acemq::{IdempotencyStore as _, TransactionClaim, TransactionalStore as _};
use sqlx::pool::PoolOptions;
use testkit::{Proxy, eventually};

use super::{
    database::{Db, Idempotency, Pool},
    suite::{MOMENT, SOON, Shop, handle, settled},
};

// promise: BX-8
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_commit_response_applies_effect_once() {
    let Some(shop) = Shop::open().await else { return };
    let (proxy, pool) = shop.database.distant_pool().await;
    let mut proxy = proxy.unwrap();
    let store = Idempotency::new(pool);
    let consumer = shop.consumer().start_in_transaction(store, handle).await.unwrap();
    proxy.delay(Duration::from_millis(400));
    shop.send("o-1").await;
    // The commit is visible before the consumer receives the response.
    eventually("it is committed", SOON, async || shop.effects().await == 1).await;
    proxy.cut().await;
    eventually("its message goes back", SOON, async || consumer.counters().returned == 1).await;
    proxy.delay(Duration::ZERO);
    proxy.restore().await;
    settled(&consumer, 1).await;
    assert_eq!(consumer.counters().duplicates, 1);
    assert_eq!((shop.effects().await, shop.confirmed().await), (1, 1));
}

// promise: ID-26
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_transaction_ends_only_after_its_handler_timeout() {
    let Some(shop) = Shop::open().await else { return };
    let mut open = Vec::new();
    for (key, seconds) in [("unlimited", None), ("slow", Some(60)), ("frozen", Some(0))] {
        let mut store = shop.store.clone();
        if let Some(seconds) = seconds {
            store.set_handler_timeout(Duration::from_secs(seconds));
        }
        let begun = store.begin(&shop.key(key), MOMENT).await.unwrap();
        let TransactionClaim::Owned { transaction, hold } = begun else { panic!("a new key") };
        open.push((hold, transaction));
    }
    let store = Idempotency::new(shop.database.another_pool().await);
    let consumer = shop.consumer().start_in_transaction(store, handle).await.unwrap();
    shop.send("frozen").await;
    settled(&consumer, 1).await;
    let mut committed = Vec::new();
    for (hold, transaction) in open {
        committed.push(shop.store.commit(hold, transaction).await.is_ok());
    }
    assert_eq!(committed, [true, true, false]);
}

// promise: ID-26
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handler_timeout_limits_transaction_not_session() {
    let Some(shop) = Shop::open().await else { return };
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
    let handler = move |message: acemq::Message<String>,
                        mut transaction: super::suite::Transaction| {
        let sender = sender.clone();
        async move {
            match message.payload().as_str() {
                "fails" => return Err(acemq::HandlerError::fatal("on purpose")),
                "reads" => {
                    let read = sqlx::query_scalar::<_, String>(session);
                    sender.send(read.fetch_one(&mut *transaction).await?).unwrap();
                }
                _ => {}
            }
            Ok(transaction)
        }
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
#[tokio::test]
async fn silent_idle_connections_are_replaced_together() {
    let Some(shop) = Shop::open().await else { return };
    let network = Network::new(&shop, 4).await;
    network.silence(&shop);
    let store = Idempotency::new(network.pool.clone());
    // sqlx alone would spend its acquire timeout of 30 seconds on each.
    let claim = tokio::time::timeout(SOON / 2, store.begin("o-1", MOMENT)).await.unwrap();
    let Ok(TransactionClaim::Owned { transaction, hold }) = claim else { panic!("a new key") };
    store.commit(hold, transaction).await.unwrap();
    eventually("the silent ones are closed", SOON, async || network.pool.size() == 1).await;
}

// promise: ID-26
#[tokio::test]
async fn connection_silent_on_release_frees_its_slot() {
    let Some(shop) = Shop::open().await else { return };
    let network = Network::new(&shop, 1).await;
    let store = Idempotency::new(network.pool.clone());
    store.try_claim("o-1").await.unwrap();
    // On one thread, the task that pings the connection has not run yet.
    network.silence(&shop);
    tokio::time::timeout(SOON / 2, store.try_claim("o-2")).await.unwrap().unwrap();
}
