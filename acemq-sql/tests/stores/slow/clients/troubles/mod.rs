//! Every inbox against the same troubles. A new store adds a test at the end of this file.

mod stores;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use acemq::{HandlerError, Message, RetryPolicy, consume::Router, testing::MemoryBroker};
use testkit::{MariaDbDatabase, MySqlDatabase, PostgresDatabase, Proxy, eventually};
use tokio::sync::Mutex;

use self::stores::{BuiltInMySql, Portable, Server, Store};
use super::{Handled, program::SOON, with_diesel};

/// Shorter than the slow statement.
const LIMIT: Duration = Duration::from_secs(1);
/// How often a busy machine may fail to cause a trouble.
const MAX_TRIES: u32 = 20;
const TROUBLED: &str = "troubled";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Trouble {
    /// The service starts during an outage, which ends before the migration has run.
    LateTable,
    OutageAtFirstUse,
    Switchover,
    SlowStatement,
    LostCommitResponse,
    OwnCommit,
    OwnCommitThenError,
    OwnCommitThenPanic,
}

/// What becomes of the message that meets the trouble.
#[derive(Debug, PartialEq)]
enum Outcome {
    Handled,
    HandledByRetry,
    DeadLettered,
    Parked,
    SkippedWithWarning,
    Lost,
}

/// The late table comes first, because the others need it.
fn table<S: Store>(server: &Server) -> [(Trouble, Outcome); 8] {
    // Autocommit stays off in a portable transaction, so the rest of the handler commits normally.
    let own_commit = if S::IS_PORTABLE { Outcome::Handled } else { Outcome::DeadLettered };
    // On PostgreSQL, only the connection knows of the commit, and a panic closes it.
    let own_commit_then_panic = match server {
        Server::Postgres(_) => Outcome::SkippedWithWarning,
        Server::MySql(_) => Outcome::Parked,
    };
    [
        (Trouble::LateTable, Outcome::Handled),
        (Trouble::OutageAtFirstUse, Outcome::Handled),
        (Trouble::SlowStatement, Outcome::HandledByRetry),
        (Trouble::LostCommitResponse, Outcome::Handled),
        (Trouble::OwnCommit, own_commit),
        (Trouble::OwnCommitThenError, Outcome::Parked),
        (Trouble::OwnCommitThenPanic, own_commit_then_panic),
        (Trouble::Switchover, Outcome::Handled),
    ]
}

struct Shop {
    trouble: Trouble,
    server: Server,
    network: Mutex<Proxy>,
    /// The runs of the troubled message's first attempt.
    runs: AtomicU32,
}

async fn book<S: Store>(shop: Arc<Shop>, order: Message<String>, tx: &mut S::Tx) -> Handled {
    let insert = format!("INSERT INTO effects VALUES ('{}', {})", order.payload(), order.attempt());
    if order.payload() != TROUBLED || order.attempt() > 1 {
        return S::execute(tx, &insert).await;
    }
    shop.runs.fetch_add(1, Ordering::SeqCst);
    match shop.trouble {
        Trouble::LateTable | Trouble::OutageAtFirstUse => {}
        Trouble::Switchover => S::execute(tx, shop.server.demote_sql()).await?,
        Trouble::SlowStatement => {
            S::execute(tx, shop.server.slow_sql()).await?;
            return Err(HandlerError::from("a busy machine has missed the limit"));
        }
        Trouble::LostCommitResponse => {
            S::execute(tx, &insert).await?;
            shop.network.lock().await.delay(Duration::from_millis(300));
            return Ok(());
        }
        Trouble::OwnCommit => S::execute(tx, shop.server.commit_sql()).await?,
        Trouble::OwnCommitThenError => {
            S::execute(tx, shop.server.commit_sql()).await?;
            S::execute(tx, "DELETE FROM missing").await?;
        }
        Trouble::OwnCommitThenPanic => {
            S::execute(tx, shop.server.commit_sql()).await?;
            panic!("on purpose");
        }
    }
    S::execute(tx, &insert).await
}

/// Returns `None` if a busy machine has let the commit's response through.
async fn meet<S: Store>(url: &str, server: &Server, trouble: Trouble) -> Option<Outcome> {
    let (log, _guard) = testkit::logs::of_this_thread();
    let has_logged = |text: &str| !log.lines_with(&[text]).is_empty();
    let effects = async || server.run("SELECT count(*) FROM effects").await.unwrap();
    let name = format!("{trouble:?}");
    server.run("DELETE FROM effects").await;

    let mut network = Proxy::in_front_of(url).await;
    let limit = (trouble == Trouble::SlowStatement).then_some(LIMIT);
    let (inbox, schema) = S::open(&network.url_for(url), limit).await;
    let starts_in_outage = matches!(trouble, Trouble::LateTable | Trouble::OutageAtFirstUse);
    if starts_in_outage {
        network.cut().await;
    }
    let network = Mutex::new(network);
    let shop = Arc::new(Shop { trouble, server: server.clone(), network, runs: AtomicU32::new(0) });

    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    let router = Router::with_state(Arc::clone(&shop)).on("orders", book::<S>);
    // On a busy machine, a healthy run can exceed the limit too.
    let retry = RetryPolicy::fixed(50, Duration::from_millis(10));
    let mut orders = mq.subscribe("orders", router).retry(retry);
    if let Some(limit) = limit.filter(|_| !S::IS_PORTABLE) {
        orders = orders.consumer(move |consumer| consumer.handler_timeout(limit));
    }
    let orders = orders.in_transaction(inbox).await.unwrap();
    mq.send_to_queue("orders", TROUBLED).await.unwrap();

    if starts_in_outage {
        eventually(&name, SOON, async || orders.counters().waiting_for_store > 0).await;
        shop.network.lock().await.restore().await;
    }
    if trouble == Trouble::LateTable {
        let advice = if S::IS_PORTABLE { "create_table_if_absent" } else { "CREATE TABLE" };
        eventually("the table is missed", SOON, async || has_logged(advice)).await;
        server.run(&schema.join("; ")).await;
    }
    if trouble == Trouble::LostCommitResponse {
        eventually(&name, SOON, async || effects().await > 0).await;
        let mut network = shop.network.lock().await;
        network.cut().await;
        network.delay(Duration::ZERO);
        network.restore().await;
    }
    broker.wait_until_idle(SOON).await.expect(&name);
    assert_eq!(shop.runs.load(Ordering::SeqCst), 1, "{name}");
    let before = effects().await;
    assert!(before <= 1, "{name}");
    let holds_it = |queue: &str| broker.queue(queue).is_some_and(|queue| queue.len() == 1);
    let outcome = match server.run("SELECT attempt FROM effects").await {
        _ if holds_it("orders.dlq") => Outcome::DeadLettered,
        _ if holds_it("orders.parked") => Outcome::Parked,
        Some(1) => Outcome::Handled,
        Some(_) => Outcome::HandledByRetry,
        None if has_logged("skipped the retry of a failed message") => Outcome::SkippedWithWarning,
        None => Outcome::Lost,
    };

    for _ in 0..4 {
        mq.send_to_queue("orders", "healthy").await.unwrap();
        broker.wait_until_idle(SOON).await.expect(&name);
    }
    assert_eq!(effects().await, before + 4, "{name}");
    mq.close().await.unwrap();
    (trouble != Trouble::LostCommitResponse || orders.counters().duplicates == 1).then_some(outcome)
}

async fn check<S: Store>(url: &str) {
    let server = Server::connect(url).await;
    server.run("CREATE TABLE effects (id VARCHAR(64), attempt BIGINT)").await;
    server.run("CREATE TABLE scratch (id INT)").await;
    for (trouble, expected) in table::<S>(&server) {
        let mut outcome = None;
        for _ in 0..MAX_TRIES {
            outcome = Box::pin(meet::<S>(url, &server, trouble)).await;
            if outcome.is_some() {
                break;
            }
        }
        assert_eq!(outcome, Some(expected), "{trouble:?}");
    }
}

// promise: BX-8, BX-19
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn postgres_inbox_meets_each_trouble() {
    let database = PostgresDatabase::create().await;
    check::<sqlx::PgPool>(database.url()).await;
}

// promise: BX-8, BX-19
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn deadpool_inbox_meets_each_trouble() {
    let database = PostgresDatabase::create().await;
    check::<deadpool_postgres::Pool>(database.url()).await;
}

// promise: BX-8, BX-19
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn diesel_inbox_meets_each_trouble() {
    let database = PostgresDatabase::create().await;
    check::<with_diesel::Pool>(database.url()).await;
}

// promise: BX-8, BX-19
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn sea_orm_inbox_meets_each_trouble() {
    let database = PostgresDatabase::create().await;
    check::<sea_orm::DatabaseConnection>(database.url()).await;
}

// promise: BX-8, BX-19
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn sqlx_0_8_inbox_meets_each_trouble() {
    let database = PostgresDatabase::create().await;
    check::<sqlx_postgres_0_8::PgPool>(database.url()).await;
}

// promise: BX-8, BX-19
#[tokio::test]
#[ignore = "needs MariaDB"]
async fn mariadb_inbox_meets_each_trouble() {
    let database = MariaDbDatabase::create().await;
    check::<BuiltInMySql>(database.url()).await;
}

// promise: BX-8, BX-19
#[tokio::test]
#[ignore = "needs MySQL"]
async fn mysql_inbox_meets_each_trouble() {
    let database = MySqlDatabase::create().await;
    check::<BuiltInMySql>(database.url()).await;
}

// promise: BX-17, BX-19
#[tokio::test]
#[ignore = "needs MariaDB"]
async fn portable_inbox_meets_each_trouble() {
    let database = MariaDbDatabase::create().await;
    check::<Portable>(database.url()).await;
}
