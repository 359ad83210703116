//! Subscriptions whose messages share transactions.

use std::sync::{Arc, Mutex};

use acemq::{Consumer, HandlerError, Message, consume::Router};
use sqlx::{AssertSqlSafe, Connection as _};
use testkit::eventually;
use tokio::sync::Semaphore;

use super::{
    COMMITS, Db, Idempotency, LOCK_WAIT, Pool, SOON, Shop, Transaction, database, settled,
};

const IS_POSTGRES: bool = matches!(<Db as sqlx::Database>::NAME.as_bytes(), b"PostgreSQL");
const IS_MYSQL: bool = matches!(<Db as sqlx::Database>::NAME.as_bytes(), b"MySQL");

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
        "fail" => return Err(HandlerError::from(acemq::fatal("on purpose"))),
        "commit" => run(COMMITS).await.map_err(acemq::fatal)?,
        "rollback" => run("ROLLBACK").await.map_err(acemq::fatal)?,
        "swallow" => drop(run("SELECT * FROM missing").await),
        "stock" => run("UPDATE stock SET n = n + 1 WHERE id = 1").await?,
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
    async fn start() -> Self {
        let shop = Shop::open().await;
        let pool = shop.database.pool.clone();
        Self::on(shop, pool).await
    }

    pub(in super::super) async fn on(mut shop: Shop, pool: Pool) -> Self {
        shop.queue.push_str(".shared");
        let state = Arc::new(State { calls: Mutex::default(), holds: Semaphore::new(0) });
        let router = Router::with_state(Arc::clone(&state)).on(&shop.queue, handle);
        let subscribe = shop.mq.subscribe(&shop.queue, router);
        let consumer = subscribe.in_shared_transaction(Idempotency::new(pool)).await.unwrap();
        Self { shop, state, consumer }
    }

    /// Handles one batch. On a busy machine a handler can exceed the time limit, so this repeats
    /// until none has.
    pub(in super::super) async fn in_time(
        start: impl AsyncFn() -> Self,
        orders: &str,
        (acknowledged, rejected): (u64, u64),
    ) -> Self {
        for _ in 0..50 {
            let (log, _logging) = testkit::logs::of_this_thread();
            let it = start().await;
            it.batch(orders).await;
            it.settled(acknowledged, rejected).await;
            if log.lines_with(&["a handler took longer"]).is_empty() {
                return it;
            }
        }
        panic!("no batch ran in time");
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
#[database::test]
async fn shared_transaction_commits_once_and_skips_duplicates() {
    let start = async || {
        let it = Sharing::start().await;
        it.shop.write_row("done", "CONFIRMED", database::FUTURE).await;
        it
    };
    let it = Sharing::in_time(start, "a done savepoint a b", (5, 0)).await;
    assert_eq!((it.calls(), it.effects().await), ("a savepoint b".into(), "a b savepoint".into()));
    assert_eq!(it.consumer.counters().duplicates, 2);
}

// promise: BX-13, BX-14
#[database::test]
async fn failed_shared_transaction_rolls_back_and_others_apply_once() {
    let it = Sharing::in_time(Sharing::start, "a fail b", (2, 1)).await;
    assert_eq!(it.calls(), if IS_MYSQL { "a fail b" } else { "a fail a fail b" });
    assert_eq!(it.effects().await, "a b");
}

// promise: BX-14
#[database::test]
async fn handler_cannot_commit_keys_of_other_messages() {
    let it = Sharing::in_time(Sharing::start, "a commit b", (2, 1)).await;
    assert_eq!(it.calls(), if IS_MYSQL { "a commit b" } else { "a commit a commit b" });
    // By itself it does commit, and is dead-lettered for that.
    assert_eq!(it.effects().await, "a b commit");
    assert_eq!(it.consumer.counters().duplicates, 0);
}

// promise: BX-14
#[database::test]
async fn own_rollback_in_shared_transaction_dead_letters_one_message() {
    let it = Sharing::in_time(Sharing::start, "a rollback b", (2, 1)).await;
    assert_eq!(it.effects().await, "a b");
    assert!(it.shop.dead_letter_reason().await.contains("has ended the transaction"));
}

#[database::test]
async fn only_mysql_warns_that_it_cannot_share() {
    let (log, _logging) = testkit::logs::of_this_thread();
    let it = Sharing::start().await;
    it.batch("a b").await;
    it.settled(2, 0).await;
    assert_eq!(log.lines_with(&["cannot share transactions"]).len(), usize::from(IS_MYSQL));
}

#[database::test]
async fn swallowed_error_in_shared_transaction_loses_no_other_write() {
    for orders in ["a b swallow", "a swallow b"] {
        let it = Sharing::start().await;
        it.batch(orders).await;
        // PostgreSQL aborts the transaction at the error.
        let expected = if IS_POSTGRES { "a b" } else { "a b swallow" };
        eventually("all have run, and their effects apply", SOON, async || {
            it.calls().contains("swallow") && it.effects().await == expected
        })
        .await;
        it.consumer.close().await.unwrap();
        assert_eq!(it.effects().await, expected);
    }
}

#[database::test]
async fn shared_transaction_leaves_session_unchanged() {
    for (orders, acknowledged, rejected) in [("a b", 2, 0), ("a fail", 1, 1)] {
        let shop = Shop::open().await;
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
