//! Handlers that compete for rows and connections.

use std::{sync::Arc, time::Duration};

use acemq::{ConsumerBuilder, Message};
use testkit::eventually;
use tokio::sync::RwLock;

use super::{
    Db, Handled, Idempotency, SERIALIZABLE, SOON, Shop, Transaction, database, execute, handle,
    settled,
};

const UPDATE: &str = "UPDATE stock SET n = n + 1 WHERE id = 1";

impl Shop {
    /// A consumer with the default `in_progress_wait`.
    fn default_consumer(&self) -> ConsumerBuilder<String> {
        self.mq.consumer(&*self.queue)
    }

    async fn create_stock(&self) {
        self.database.execute("CREATE TABLE stock (id INT PRIMARY KEY, n INT NOT NULL)").await;
        self.database.execute("INSERT INTO stock VALUES (1, 0)").await;
    }

    /// Lets 15 handlers time out on a locked row, and checks that their statements stop.
    pub(crate) async fn assert_timeouts_stop_statements(&self, pool: super::Pool) {
        self.create_stock().await;
        let mut migration = self.database.pool.begin().await.unwrap();
        sqlx::raw_sql(UPDATE).execute(&mut *migration).await.unwrap();
        let handler = async |_: Message<String>, transaction: &mut Transaction| -> Handled {
            sqlx::raw_sql(UPDATE).execute(&mut **transaction).await?;
            Ok(())
        };
        let builder = self.default_consumer().concurrency(3);
        let builder = builder.handler_timeout(Duration::from_millis(300));
        let consumer = builder.start_in_transaction(Idempotency::new(pool), handler).await.unwrap();
        for n in 0..15 {
            self.send(&format!("o-{n}")).await;
        }
        let blocked = match <Db as sqlx::Database>::NAME {
            "PostgreSQL" => {
                "pg_stat_activity WHERE datname = current_database() AND state = 'active' \
                 AND query LIKE 'UPDATE stock%'"
            }
            _ => {
                "information_schema.processlist WHERE db = DATABASE() AND info LIKE 'UPDATE stock%'"
            }
        };
        let mut peak = 0;
        eventually("every handler has timed out", SOON, async || {
            peak = peak.max(self.database.count(blocked).await);
            consumer.counters().dead_lettered == 15
        })
        .await;
        assert!((1..=6).contains(&peak), "{peak} statements of 3 handlers");
        // The sessions' own lock timeout is 10 seconds.
        let stopped = async || self.database.count(blocked).await == 0;
        eventually("no statement is left", Duration::from_secs(5), stopped).await;
        migration.rollback().await.unwrap();
        self.send("later").await;
        settled(&consumer, 1).await;
        assert_eq!(self.database.text("n", "FROM stock").await.unwrap(), "1");
    }
}

// promise: ID-25
#[database::test(flavor = "multi_thread", worker_threads = 2)]
async fn handler_timeout_stops_running_statement() {
    let shop = Shop::open().await;
    let pool = shop.database.another_pool().await;
    if shop.database.allows_concurrent_writers() {
        shop.assert_timeouts_stop_statements(pool.clone()).await;
        return shop.assert_no_open_transaction(&pool).await;
    }
    // A single writer waits for no row, but keeps the write lock while its statement runs.
    const ENDLESS: &str =
        "WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n FROM r) SELECT max(n) FROM r";
    let handler = async |message: Message<String>, transaction: &mut Transaction| {
        if message.payload() == "endless" {
            execute(transaction, ENDLESS).await?;
        }
        handle(message, transaction).await
    };
    let builder = shop.default_consumer().handler_timeout(Duration::from_secs(1));
    let store = Idempotency::new(pool.clone());
    let consumer = builder.start_in_transaction(store, handler).await.unwrap();
    shop.send("endless").await;
    shop.send("later").await;
    settled(&consumer, 1).await;
    assert_eq!((consumer.counters().dead_lettered, shop.effects().await), (1, 1));
    shop.assert_no_open_transaction(&pool).await;
}

// promise: ID-27
#[database::test(flavor = "multi_thread", worker_threads = 2)]
async fn hot_row_under_serializable_commits_every_message() {
    const MESSAGES: u64 = 300;
    let shop = Shop::open().await;
    shop.create_stock().await;
    // Reading first makes MySQL deadlock where PostgreSQL fails to serialize.
    let handler = async |_: Message<String>, transaction: &mut Transaction| -> Handled {
        execute(transaction, "SELECT n FROM stock WHERE id = 1").await?;
        tokio::time::sleep(Duration::from_millis(5)).await;
        execute(transaction, UPDATE).await?;
        Ok(())
    };
    let mut replicas = Vec::new();
    for _ in 0..3 {
        let store = Idempotency::new(shop.database.pool_after(SERIALIZABLE).await);
        let builder = shop.default_consumer().concurrency(3);
        replicas.push(builder.start_in_transaction(store, handler).await.unwrap());
    }
    for n in 0..MESSAGES {
        shop.send(&format!("o-{n}")).await;
    }
    eventually("all are acknowledged", 2 * SOON, async || {
        let total: acemq::consume::ConsumerCounters = replicas.iter().map(|it| it.counters()).sum();
        assert_eq!((total.dead_lettered, total.retried), (0, 0));
        total.acknowledged == MESSAGES
    })
    .await;
    assert_eq!(shop.database.text("n", "FROM stock").await.unwrap(), MESSAGES.to_string());
}

// promise: ID-28
#[database::test]
async fn small_pool_warns_and_spares_second_connection() {
    let shop = Shop::open().await;
    let (log, _guard) = testkit::logs::of_this_thread();
    let pool = shop.database.another_pool().await;
    let handler =
        async |pool: super::Pool, message: Message<String>, transaction: &mut Transaction| {
            // Long enough for every handler to begin.
            tokio::time::sleep(Duration::from_millis(50)).await;
            sqlx::raw_sql("SELECT 1").execute(&pool).await?;
            handle(message, transaction).await
        };
    let builder = shop.default_consumer().concurrency(8).with_state(pool.clone());
    let consumer = builder.start_in_transaction(Idempotency::new(pool), handler).await.unwrap();
    for n in 0..16 {
        shop.send(&format!("o-{n}")).await;
    }
    settled(&consumer, 16).await;
    let warnings = log.lines_with(&["WARN", "pool is too small", "pool_size=4", "concurrency=8"]);
    assert_eq!(warnings.len(), usize::from(shop.database.allows_concurrent_writers()));
}

#[database::server_test]
async fn pool_too_small_for_all_consumers_together_warns_once() {
    let shop = Shop::open().await;
    let (log, _guard) = testkit::logs::of_this_thread();
    let warnings = || log.lines_with(&["WARN", "waiting for database connections", "pool_size=4"]);
    let pool = shop.database.another_pool().await;
    let gate = Arc::new(RwLock::new(()));
    let handler =
        async |gate: Arc<RwLock<()>>, message: Message<String>, transaction: &mut Transaction| {
            drop(gate.read().await);
            handle(message, transaction).await
        };
    let start = || {
        let builder = shop.default_consumer().concurrency(3).prefetch(3).handler_timeout(SOON);
        let store = Idempotency::new(pool.clone());
        builder.with_state(Arc::clone(&gate)).start_in_transaction(store, handler)
    };

    let first = start().await.unwrap();
    for n in 0..12 {
        shop.send(&format!("o-{n}")).await;
    }
    settled(&first, 12).await;
    assert_eq!(warnings().len(), 0, "three handlers fit");

    let _second = start().await.unwrap();
    let closed = gate.write().await;
    for n in 12..24 {
        shop.send(&format!("o-{n}")).await;
    }
    eventually("it warns", SOON, async || !warnings().is_empty()).await;
    drop(closed);
    eventually("all take effect", SOON, async || shop.effects().await == 24).await;
    assert_eq!(warnings().len(), 1);
}
