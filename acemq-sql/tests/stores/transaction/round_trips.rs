//! The round trips that a message waits for.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use acemq::{
    consume::{BatchTransactionalStore as _, TransactionClaim, TransactionalStore as _},
    idempotency::TypedKey,
    saga::{
        SagaStatus,
        store::{NewSaga, SagaNext, SagaStore as _, SagaWrite, TransactionalSagaStore as _},
    },
};
use sqlx::pool::PoolOptions;
use testkit::{Proxy, eventually, unique};

use super::super::{
    database::{Db, Idempotency, Outbox, Pool, Sagas},
    suite::{MOMENT, SOON, Shop, execute},
};
use crate::support::{record, untyped};

const EFFECT: &str = "INSERT INTO effects (id) VALUES ('x')";

/// A pool of one connection behind a proxy.
struct Counted {
    proxy: Proxy,
    pool: Pool,
}

impl Counted {
    async fn new(shop: &Shop, options: PoolOptions<Db>) -> Self {
        let url = shop.database.url();
        let proxy = Proxy::in_front_of(&url).await;
        let pool = options.max_connections(1).connect(&proxy.url_for(&url)).await.unwrap();
        Self { proxy, pool }
    }

    /// The round trips of `work` once its statements are prepared, and those that follow in the
    /// background. On one thread, the latter start only after `work` has returned.
    async fn count(&self, work: impl AsyncFn()) -> (usize, usize) {
        for _ in 0..2 {
            work().await;
        }
        let before = self.requests_when_idle().await;
        work().await;
        let after = self.proxy.requests();
        (after - before, self.requests_when_idle().await - after)
    }

    async fn requests_when_idle(&self) -> usize {
        eventually("the connection is back", SOON, async || self.pool.num_idle() == 1).await;
        self.proxy.requests()
    }
}

async fn handle(store: &Idempotency, key: &str) {
    let claim = store.begin(&TypedKey::untyped(key), MOMENT).await.unwrap().unwrap();
    if let TransactionClaim::Owned(mut transaction) = claim {
        execute(&mut transaction, EFFECT).await.unwrap();
        store.commit(transaction).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn message_duplicate_batch_add_and_step_keep_their_round_trips() {
    let shop = Shop::open().await;
    let sagas = shop.database.sagas().await;
    for ping in [1, 0] {
        let net = Counted::new(&shop, PoolOptions::new().test_before_acquire(ping == 1)).await;
        let mut store = Idempotency::new(net.pool.clone());
        store.set_handler_timeout(SOON);
        let message = net.count(async || handle(&store, &unique("key")).await).await;
        assert_eq!(message, (ping + 4, 2));
        assert_eq!(net.count(async || handle(&store, "duplicate").await).await.0, ping + 4);

        let batch = async || {
            let (a, b, c) = (unique("a"), unique("b"), unique("c"));
            let mut claim = store.begin_batch(&untyped(&[&a, &b, &c]), MOMENT).await.unwrap();
            execute(&mut claim.transaction, EFFECT).await.unwrap();
            store.commit(claim.transaction).await.unwrap();
        };
        assert_eq!(net.count(batch).await, message);

        let outbox = Outbox::new(net.pool.clone());
        let add = async || {
            let mut transaction = net.pool.begin().await.unwrap();
            outbox.add(&mut transaction, &record(&unique("id"))).await.unwrap();
            transaction.commit().await.unwrap();
        };
        assert_eq!(net.count(add).await.0, ping + 3);

        let steps = Sagas::new(net.pool.clone());
        let new = NewSaga::new(format!("s/{ping}"), "s", "x", "{}");
        let held = sagas.insert(&new, SOON).await.unwrap().unwrap();
        // On PostgreSQL, the write also checks that the transaction is open.
        let check = usize::from(<Db as sqlx::Database>::NAME != "PostgreSQL");
        for statement in [EFFECT, "SELECT 1"] {
            let step = async || {
                let mut transaction = steps.begin(SOON).await.unwrap();
                execute(&mut transaction, statement).await.unwrap();
                let write = SagaWrite::new(SagaStatus::Running, "{}", SagaNext::Keep(SOON));
                assert!(steps.commit(transaction, &held.claim, &write).await.unwrap());
            };
            assert_eq!(net.count(step).await.0, ping + check + 4, "{statement}");
        }
    }
}

// This rules out `Pool::try_acquire`, which would save the ping.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn before_acquire_hook_runs_for_every_message() {
    let shop = Shop::open().await;
    let calls = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&calls);
    let options = PoolOptions::<Db>::new().before_acquire(move |_, _| {
        counter.fetch_add(1, Ordering::Relaxed);
        Box::pin(async { Ok(true) })
    });
    let net = Counted::new(&shop, options).await;
    let store = Idempotency::new(net.pool.clone());
    for message in 1..=3 {
        net.requests_when_idle().await;
        handle(&store, &unique("key")).await;
        assert_eq!(calls.load(Ordering::Relaxed), message);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn pool_without_ping_replaces_dead_connections() {
    let shop = Shop::open().await;
    let url = shop.database.url();
    let mut proxy = Proxy::in_front_of(&url).await;
    let options = PoolOptions::<Db>::new().test_before_acquire(false).max_connections(6);
    let pool = options.connect(&proxy.url_for(&url)).await.unwrap();
    let store = Idempotency::new(pool.clone());
    handle(&store, "o-1").await;
    shop.assert_no_open_transaction(&pool).await;
    eventually("all are idle", SOON, async || pool.num_idle() == 6).await;
    proxy.cut().await;
    proxy.restore().await;
    handle(&store, "o-2").await;
    assert_eq!(shop.effects().await, 2);
}
