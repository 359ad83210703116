//! With a backlog, the next message's transaction begins during a commit. No handler can tell.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use acemq::{
    Consumer, Message,
    consume::{ConsumerState, Router},
};
use sqlx::{Connection as _, Executor as _, PgConnection, postgres::PgPoolOptions};
use testkit::{eventually, unique};

use super::{
    database::{Idempotency, Pool},
    suite::{Handled, SOON, Shop, Transaction, settled, take_effect},
};

/// Decides how the commit of an order ends. A sequence survives a rollback, so it fails only once.
const AT_COMMIT: &str = "CREATE SEQUENCE commits; \
    CREATE FUNCTION at_commit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
        PERFORM pg_advisory_xact_lock(1) WHERE NEW.id LIKE 'slow%'; \
        IF NEW.id NOT SIMILAR TO '%(conflict|lost|refused)' THEN RETURN NULL; END IF; \
        IF nextval('commits') > 1 THEN RETURN NULL; END IF; \
        IF NEW.id = 'refused' THEN RAISE 'refused' USING ERRCODE = '23514'; END IF; \
        PERFORM pg_terminate_backend(pg_backend_pid()) WHERE NEW.id LIKE '%lost'; \
        RAISE 'conflict' USING ERRCODE = '40001'; \
    END $$; \
    CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON effects INITIALLY DEFERRED \
        FOR EACH ROW EXECUTE FUNCTION at_commit(); \
    ALTER TABLE effects ADD position serial, ADD began timestamptz DEFAULT now()";

const SPARE: &str = "pg_stat_activity WHERE datname = current_database() \
    AND state = 'idle in transaction' AND query LIKE 'BEGIN%'";

type Calls = Arc<Mutex<Vec<String>>>;

async fn book(calls: Calls, order: Message<String>, tx: &mut Transaction) -> Handled {
    calls.lock().unwrap().push(order.payload().clone());
    take_effect(tx, &order).await?;
    if order.payload() == "commits" {
        tx.execute("COMMIT").await?;
    }
    Ok(())
}

struct Backlog {
    shop: Shop,
    calls: Calls,
}

impl Backlog {
    async fn new() -> Self {
        let shop = Shop::open().await;
        shop.database.execute(AT_COMMIT).await;
        Self { shop, calls: Calls::default() }
    }

    async fn pool(&self, options: PgPoolOptions) -> Pool {
        options.connect(&self.shop.database.url()).await.unwrap()
    }

    /// Subscribes with default settings. All orders wait when the first one starts.
    async fn subscribe(&self, pool: &Pool, is_ordered: bool, orders: &str) -> Consumer {
        let (mq, queue) = (&self.shop.mq, unique("orders"));
        let router = Router::with_state(Arc::clone(&self.calls)).on(&queue, book);
        let subscribe = mq.subscribe(&queue, router);
        let subscribe = if is_ordered { subscribe.ordered() } else { subscribe };
        let consumer = subscribe.in_transaction(Idempotency::new(pool.clone())).await.unwrap();
        consumer.pause().await.unwrap();
        for order in orders.split(' ') {
            mq.send_to_queue(&queue, order).ordering_key("customer").await.unwrap();
        }
        consumer.resume().await.unwrap();
        consumer
    }

    /// The commits of slow orders wait until this connection closes.
    async fn hold_commits(&self) -> PgConnection {
        let mut gate = PgConnection::connect(&self.shop.database.url()).await.unwrap();
        gate.execute("SELECT pg_advisory_lock(1)").await.unwrap();
        gate
    }

    async fn wait_for_spares(&self, count: u64) {
        let what = format!("{count} transactions wait for their claim");
        eventually(&what, SOON, async || self.shop.database.count(SPARE).await == count).await;
    }

    fn calls(&self) -> String {
        self.calls.lock().unwrap().join(" ")
    }

    async fn effects(&self) -> String {
        let effects = "string_agg(id, ' ' ORDER BY position)";
        self.shop.database.text(effects, "FROM effects").await.unwrap_or_default()
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn next_transaction_begins_during_commit_and_its_handler_waits() {
    for is_ordered in [false, true] {
        let it = Backlog::new().await;
        let gate = it.hold_commits().await;
        let pool = it.pool(PgPoolOptions::new()).await;
        let consumer = it.subscribe(&pool, is_ordered, "slow b c").await;
        it.wait_for_spares(1).await;
        let began = it.shop.database.text("xact_start", &format!("FROM {SPARE}")).await.unwrap();
        assert_eq!((it.calls().as_str(), consumer.counters().in_flight), ("slow", 1));
        gate.close().await.unwrap();
        settled(&consumer, 3).await;
        assert_eq!(it.effects().await, "slow b c");
        assert_eq!(
            it.shop.database.text("began", "FROM effects WHERE id = 'b'").await,
            Some(began)
        );
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn backlog_is_handled_while_server_refuses_further_connections() {
    async fn succeed(_: Message<u32>, _: &mut Transaction) -> Handled {
        Ok(())
    }
    for (connections, concurrency) in [(1, 1), (2, 1), (2, 4)] {
        let database = testkit::PostgresDatabase::create().await;
        let pool = Pool::connect(database.url()).await.unwrap();
        let limit = format!(
            "DO $$ BEGIN EXECUTE format('ALTER DATABASE %I CONNECTION LIMIT {connections}', \
             current_database()); END $$"
        );
        pool.execute(sqlx::AssertSqlSafe(limit)).await.unwrap();
        let mq = acemq::connect(format!("memory://{}", unique("full"))).await.unwrap();
        // A stall would last for the pool's timeout of 30 seconds.
        let handled = tokio::time::timeout(SOON / 2, async {
            let inbox = Idempotency::new(pool);
            inbox.create_table_if_absent().await.unwrap();
            let subscribe = mq.subscribe("orders", Router::new().on("orders", succeed));
            let consumer = subscribe.concurrency(concurrency).in_transaction(inbox).await.unwrap();
            for order in 0..100 {
                mq.send_to_queue("orders", &order).await.unwrap();
            }
            settled(&consumer, 100).await;
        });
        assert!(handled.await.is_ok(), "{concurrency} handlers stall on {connections} connections");
        mq.close().await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn pool_hooks_run_once_for_each_message_of_backlog() {
    async fn leave_tenant(order: Message<String>, tx: &mut Transaction) -> Handled {
        let tenant = sqlx::query_scalar("SELECT current_setting('shop.tenant')");
        let tenant: String = tenant.fetch_one(&mut **tx).await?;
        if tenant == "none" {
            take_effect(tx, &order).await?;
        }
        tx.execute("SET shop.tenant = 'previous'").await?;
        Ok(())
    }
    let it = Backlog::new().await;
    let hooks = Arc::new(AtomicUsize::new(0));
    let (connects, acquires) = (Arc::clone(&hooks), Arc::clone(&hooks));
    let options = PgPoolOptions::new()
        .after_connect(move |connection, _| {
            connects.fetch_add(1, Relaxed);
            Box::pin(async { connection.execute("SET shop.tenant = 'none'").await.map(drop) })
        })
        .before_acquire(move |connection, _| {
            acquires.fetch_add(1, Relaxed);
            Box::pin(async { connection.execute("SET shop.tenant = 'none'").await.map(|_| true) })
        });
    let store = Idempotency::new(it.pool(options).await);
    let consumer = it.shop.consumer().start_in_transaction(store, leave_tenant).await.unwrap();
    consumer.pause().await.unwrap();
    for order in 0..30 {
        it.shop.send(&order.to_string()).await;
    }
    let before = hooks.load(Relaxed);
    consumer.resume().await.unwrap();
    settled(&consumer, 30).await;
    assert_eq!((it.shop.effects().await, hooks.load(Relaxed) - before), (30, 30));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn handler_sees_previous_rows_and_later_now_at_each_isolation_level() {
    async fn count_earlier(_: Message<String>, tx: &mut Transaction) -> Handled {
        let insert = "INSERT INTO effects (id, written) \
                      SELECT count(*), clock_timestamp() FROM effects WHERE written < now()";
        tx.execute(insert).await?;
        Ok(())
    }
    for level in [
        "SET default_transaction_isolation = 'read committed'",
        "SET default_transaction_isolation = 'repeatable read'",
        "SET default_transaction_isolation = 'serializable'",
    ] {
        let it = Backlog::new().await;
        it.shop.database.execute("ALTER TABLE effects ADD written timestamptz").await;
        for order in 0..30 {
            it.shop.send(&order.to_string()).await;
        }
        let store = Idempotency::new(it.shop.database.pool_after(level).await);
        let consumer = it.shop.consumer().start_in_transaction(store, count_earlier).await.unwrap();
        settled(&consumer, 30).await;
        let in_turn = it.shop.database.count("effects WHERE id::int = position - 1").await;
        assert_eq!(in_turn, 30, "{level}");
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn next_message_of_key_waits_for_rerun_after_failed_commit() {
    let it = Backlog::new().await;
    let gate = it.hold_commits().await;
    let pool = it.pool(PgPoolOptions::new()).await;
    let consumer = it.subscribe(&pool, true, "slow-conflict b").await;
    it.wait_for_spares(1).await;
    gate.close().await.unwrap();
    settled(&consumer, 2).await;
    assert_eq!(it.calls(), "slow-conflict slow-conflict b");
    it.wait_for_spares(0).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn pause_and_close_during_commit_leave_backlog_and_keep_connections() {
    for closes in [false, true] {
        let it = Backlog::new().await;
        let gate = it.hold_commits().await;
        let pool = it.pool(PgPoolOptions::new()).await;
        let consumer = it.subscribe(&pool, false, "slow b c").await;
        it.wait_for_spares(1).await;
        let connections = pool.size() as usize;
        if closes {
            let (closed, opened) = tokio::join!(consumer.close(), gate.close());
            closed.unwrap();
            opened.unwrap();
        } else {
            consumer.pause().await.unwrap();
            gate.close().await.unwrap();
        }
        settled(&consumer, 1).await;
        eventually("all connections are back", SOON, async || pool.num_idle() == connections).await;
        let queue = it.shop.mq.inspect_queue(consumer.queue()).await.unwrap().unwrap();
        assert_eq!((it.calls().as_str(), queue.messages), ("slow", 2));
        it.shop.assert_no_open_transaction(&pool).await;
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn next_transaction_lost_during_commit_costs_no_attempt() {
    let it = Backlog::new().await;
    let gate = it.hold_commits().await;
    let consumer = it.subscribe(&it.pool(PgPoolOptions::new()).await, false, "slow b").await;
    it.wait_for_spares(1).await;
    it.shop.database.execute(&format!("SELECT pg_terminate_backend(pid) FROM {SPARE}")).await;
    it.wait_for_spares(0).await;
    gate.close().await.unwrap();
    settled(&consumer, 2).await;
    assert_eq!((it.calls().as_str(), consumer.counters().retried), ("slow b", 0));
    assert_eq!(consumer.state(), ConsumerState::Receiving);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn next_transaction_gives_its_connection_to_another_consumer() {
    let it = Backlog::new().await;
    let gate = it.hold_commits().await;
    // The documented size for two handlers.
    let pool = it.pool(PgPoolOptions::new().max_connections(3)).await;
    let blocked = it.subscribe(&pool, false, "slow b").await;
    it.wait_for_spares(1).await;
    settled(&it.subscribe(&pool, false, "x y").await, 2).await;
    gate.close().await.unwrap();
    settled(&blocked, 2).await;
    assert_eq!(it.calls(), "slow x y b");
}

#[cfg(feature = "_all-tests")]
mod slow {
    use acemq::codec::{Decode, Json};
    use bytes::Bytes;
    use testkit::PgBouncer;

    use super::{super::suite::handle, *};

    impl Backlog {
        /// A pooler with one server connection, and a default pool in front of it.
        async fn full_pooler(&self) -> (PgBouncer, Pool) {
            let settings = [
                "pool_mode = transaction",
                "default_pool_size = 1",
                "ignore_startup_parameters = extra_float_digits",
            ];
            let pooler = PgBouncer::in_front_of(&self.shop.database.url(), &settings).await;
            let options: sqlx::postgres::PgConnectOptions = pooler.url().parse().unwrap();
            (pooler, Pool::connect_with(options.statement_cache_capacity(0)).await.unwrap())
        }
    }

    #[tokio::test]
    #[ignore = "needs PostgreSQL and PgBouncer"]
    async fn failed_commit_ends_alike_on_large_pool_pool_of_one_and_full_pooler() {
        for (orders, acknowledged, calls, effects) in [
            ("a b c", 3, "a b c", "a b c"),
            ("a conflict c", 3, "a conflict conflict c", "a conflict c"),
            ("a lost c", 3, "a lost lost c", "a lost c"),
            ("a refused c", 3, "a refused c refused", "a c refused"),
            ("a commits c", 2, "a commits c", "a commits c"),
        ] {
            for size in [Some(10), Some(1), None] {
                let it = Backlog::new().await;
                let (_pooler, pool) = match size {
                    Some(size) => (None, it.pool(PgPoolOptions::new().max_connections(size)).await),
                    None => {
                        let (pooler, pool) = it.full_pooler().await;
                        (Some(pooler), pool)
                    }
                };
                let consumer = it.subscribe(&pool, false, orders).await;
                settled(&consumer, acknowledged).await;
                assert_eq!(it.calls(), calls, "pool: {size:?}");
                assert_eq!(it.effects().await, effects, "pool: {size:?}");
                let counters = consumer.counters();
                let dead = counters.dead_lettered + counters.rejected;
                assert_eq!((dead, counters.duplicates), (3 - acknowledged, 0));
                assert_eq!(counters.retried, u64::from(orders.contains("refused")));
                let unfinished = "acemq_idempotency WHERE claimed_by = 'unfinished:'";
                assert_eq!(
                    it.shop.database.count(unfinished).await,
                    u64::from(orders.contains("commits"))
                );
            }
        }
    }

    /// Like a schema registry on the consumer's pool, it queries only for some messages.
    struct LooksUp(Pool);

    impl Decode<String> for LooksUp {
        fn accepts(&self, _: Option<&str>) -> bool {
            true
        }

        async fn decode(&self, body: Bytes, content_type: Option<&str>) -> acemq::Result<String> {
            let order: String = Json.decode(body, content_type).await?;
            if order == "new" {
                // The early transaction queues at the pooler during the first query, so the second follows it.
                self.0.execute("SELECT pg_sleep(0.2)").await.unwrap();
                self.0.execute("SELECT 1").await.unwrap();
            }
            Ok(order)
        }
    }

    #[tokio::test]
    #[ignore = "needs PostgreSQL and PgBouncer"]
    async fn codec_that_queries_gets_last_connection_of_pooler() {
        let it = Backlog::new().await;
        let (_pooler, pool) = it.full_pooler().await;
        for order in ["a", "b", "new", "d"] {
            it.shop.send(order).await;
        }
        let builder = it.shop.consumer().codec(LooksUp(pool.clone()));
        let consumer = builder.start_in_transaction(Idempotency::new(pool), handle).await.unwrap();
        settled(&consumer, 4).await;
        assert_eq!(it.effects().await, "a b new d");
    }
}
