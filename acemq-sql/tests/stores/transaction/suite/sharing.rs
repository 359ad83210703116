//! Subscriptions whose messages share transactions.

use std::sync::{Arc, Mutex};

use acemq::{Consumer, HandlerError, Message, consume::Router};
use sqlx::{AssertSqlSafe, Connection as _};
use testkit::eventually;
use tokio::sync::Semaphore;

use super::{COMMITS, Db, Idempotency, LOCK_WAIT, Pool, SOON, Shop, Transaction, settled};

const IS_POSTGRES: bool = matches!(<Db as sqlx::Database>::NAME.as_bytes(), b"PostgreSQL");

/// A subscription with one handler, which an order `hold` occupies while a batch arrives.
pub(in super::super) struct Sharing {
    shop: Shop,
    state: Arc<State>,
    consumer: Consumer,
}

struct State {
    calls: Mutex<Vec<String>>,
    holds: Semaphore,
}

/// The order says what to do besides its effect.
async fn handle(
    state: Arc<State>,
    order: Message<String>,
    tx: &mut Transaction,
) -> Result<(), HandlerError> {
    let name = order.payload().as_str();
    state.calls.lock().unwrap().push(name.to_owned());
    if name == "hold" {
        state.holds.acquire().await?.forget();
        return Ok(());
    }
    let mut run = async |sql: &str| {
        sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).execute(&mut **tx).await.map(drop)
    };
    run(&format!("INSERT INTO effects (id) VALUES ('{name}')")).await?;
    match name {
        "fail" => return Err(HandlerError::fatal("on purpose")),
        "commit" => run(COMMITS).await.map_err(HandlerError::fatal)?,
        "rollback" => run("ROLLBACK").await.map_err(HandlerError::fatal)?,
        "swallow" => drop(run("SELECT * FROM missing").await),
        "stock" => run("UPDATE stock SET n = n + 1 WHERE id = 1").await?,
        "deadlock" => drop(run("UPDATE stock SET n = 2 WHERE id = 200").await),
        "savepoint" => {
            let mut savepoint = tx.begin().await?;
            sqlx::raw_sql("DELETE FROM effects").execute(&mut *savepoint).await?;
            savepoint.rollback().await?;
        }
        _ => {}
    }
    Ok(())
}

impl Sharing {
    async fn start() -> Option<Self> {
        let shop = Shop::open().await?;
        let pool = shop.database.pool.clone();
        Some(Self::on(shop, pool).await)
    }

    pub(in super::super) async fn on(mut shop: Shop, pool: Pool) -> Self {
        shop.queue.push_str(".shared");
        let state = Arc::new(State { calls: Mutex::default(), holds: Semaphore::new(0) });
        let router = Router::with_state(Arc::clone(&state)).on(&shop.queue, handle);
        let subscribe = shop.mq.subscribe(&shop.queue, router);
        let consumer = subscribe.in_shared_transaction(Idempotency::new(pool)).await.unwrap();
        Self { shop, state, consumer }
    }

    /// Sends orders that the handler then finds waiting.
    pub(in super::super) async fn batch(&self, orders: &str) {
        self.shop.mq.send_to_queue(&self.shop.queue, "hold").await.unwrap();
        eventually("the handler is occupied", SOON, async || self.calls().ends_with("hold")).await;
        self.state.calls.lock().unwrap().clear();
        for order in orders.split(' ') {
            self.shop.send(order).await;
        }
        self.state.holds.add_permits(1);
    }

    pub(in super::super) fn calls(&self) -> String {
        self.state.calls.lock().unwrap().join(" ")
    }

    pub(in super::super) async fn settled(&self, acknowledged: u64, rejected: u64) {
        eventually("all are rejected", SOON, async || {
            self.consumer.counters().rejected == rejected
        })
        .await;
        settled(&self.consumer, acknowledged + 1).await;
    }

    pub(in super::super) async fn effects(&self) -> String {
        let select = sqlx::query_scalar("SELECT id FROM effects ORDER BY id");
        let ids: Vec<String> = select.fetch_all(&self.shop.database.pool).await.unwrap();
        ids.join(" ")
    }
}

// promise: BX-13
#[tokio::test]
async fn shared_transaction_commits_once_and_skips_duplicates() {
    let Some(it) = Sharing::start().await else { return };
    it.shop.write_row("done", "CONFIRMED", super::database::FUTURE).await;
    it.batch("a done savepoint a b").await;
    it.settled(5, 0).await;
    assert_eq!((it.calls(), it.effects().await), ("a savepoint b".into(), "a b savepoint".into()));
    assert_eq!(it.consumer.counters().duplicates, 2);
}

// promise: BX-13, BX-14
#[tokio::test]
async fn failed_shared_transaction_rolls_back_and_others_apply_once() {
    let Some(it) = Sharing::start().await else { return };
    it.batch("a fail b").await;
    it.settled(2, 1).await;
    assert_eq!((it.calls(), it.effects().await), ("a fail a fail b".into(), "a b".into()));
}

// promise: BX-14
#[tokio::test]
async fn handler_cannot_commit_keys_of_other_messages() {
    let Some(it) = Sharing::start().await else { return };
    it.batch("a commit b").await;
    it.settled(2, 1).await;
    // By itself it does commit, and is dead-lettered for that.
    assert_eq!(
        (it.calls(), it.effects().await),
        ("a commit a commit b".into(), "a b commit".into())
    );
    assert_eq!(it.consumer.counters().duplicates, 0);
}

#[tokio::test]
async fn own_rollback_in_shared_transaction_is_dead_lettered() {
    let Some(it) = Sharing::start().await else { return };
    it.batch("a rollback b").await;
    if IS_POSTGRES {
        it.settled(0, 3).await;
        assert_eq!(it.effects().await, "b");
        assert!(it.shop.dead_letter_reason().await.contains("may be committed"));
        return;
    }
    it.settled(2, 1).await;
    assert_eq!(it.effects().await, "a b");
}

#[tokio::test]
async fn swallowed_error_in_shared_transaction_loses_no_other_write() {
    for orders in ["a b swallow", "a swallow b"] {
        let Some(it) = Sharing::start().await else { return };
        it.batch(orders).await;
        let others = "effects WHERE id IN ('a', 'b')";
        eventually("the others apply", SOON, async || it.shop.database.count(others).await == 2)
            .await;
        it.consumer.close().await.unwrap();
        assert_eq!(it.effects().await, if IS_POSTGRES { "a b" } else { "a b swallow" });
    }
}

#[tokio::test]
async fn shared_transaction_gives_up_contended_lock() {
    let Some(it) = Sharing::start().await else { return };
    let database = &it.shop.database;
    if !database.allows_concurrent_writers() {
        return;
    }
    database.execute("CREATE TABLE stock (id INT PRIMARY KEY, n INT NOT NULL)").await;
    database.execute("INSERT INTO stock VALUES (1, 0)").await;
    it.consumer.close().await.unwrap();
    // Without its own limit, the batch would outlast the test.
    let patient = match IS_POSTGRES {
        true => "SET lock_timeout = 0",
        false => "SET innodb_lock_wait_timeout = 1000",
    };
    let pool = database.pool_after(patient).await;
    let it = Sharing::on(it.shop, pool).await;
    let mut other = it.shop.database.pool.begin().await.unwrap();
    sqlx::raw_sql("UPDATE stock SET n = 10").execute(&mut *other).await.unwrap();
    it.batch("a stock").await;
    eventually("the other order applies", SOON, async || it.effects().await == "a").await;
    other.commit().await.unwrap();
    it.settled(2, 0).await;
    assert_eq!(it.calls(), "a stock a stock");
    assert_eq!(it.shop.database.count("stock WHERE n = 11").await, 1);
}

/// InnoDB rolls back the smaller transaction, whose later statements must not commit by themselves.
#[tokio::test]
async fn swallowed_deadlock_in_shared_transaction_repeats_no_other_write() {
    let Some(it) = Sharing::start().await else { return };
    let database = &it.shop.database;
    if IS_POSTGRES || !database.allows_concurrent_writers() {
        return;
    }
    database.execute("CREATE TABLE stock (id INT PRIMARY KEY, n INT NOT NULL)").await;
    let rows = Vec::from_iter((1..=200).map(|id| format!("({id}, 0)"))).join(", ");
    database.execute(&format!("INSERT INTO stock VALUES {rows}")).await;
    let mut other = database.pool.begin().await.unwrap();
    sqlx::raw_sql("UPDATE stock SET n = 1 WHERE id > 100").execute(&mut *other).await.unwrap();
    it.batch("stock hold deadlock b").await;
    eventually("the batch holds its row", SOON, async || it.calls() == "stock hold").await;
    let close_cycle = sqlx::raw_sql("UPDATE stock SET n = n + 10 WHERE id = 1");
    it.state.holds.add_permits(2);
    close_cycle.execute(&mut *other).await.unwrap();
    other.commit().await.unwrap();
    it.settled(4, 0).await;
    assert_eq!(it.effects().await, "b deadlock stock");
    assert_eq!(database.count("stock WHERE id = 1 AND n = 11").await, 1);
}

#[tokio::test]
async fn shared_transaction_leaves_session_unchanged() {
    for (orders, acknowledged, rejected) in [("a b", 2, 0), ("a fail", 1, 1)] {
        let Some(shop) = Shop::open().await else { return };
        let pool = shop.database.pool_of_one().await;
        let it = Sharing::on(shop, pool.clone()).await;
        it.batch(orders).await;
        it.settled(acknowledged, rejected).await;
        if let Some((read, usual)) = LOCK_WAIT {
            let wait: String = sqlx::query_scalar(read).fetch_one(&pool).await.unwrap();
            assert_eq!(wait, usual);
        }
        it.shop.assert_no_open_transaction(&pool).await;
    }
}
