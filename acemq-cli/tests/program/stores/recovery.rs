//! Runs the commands of the disaster recovery page against a publisher and two subscribers.

#![expect(clippy::unwrap_used, reason = "the steps of one test")]

use std::{
    fs,
    time::{Duration, SystemTime},
};

use acemq::{
    Client, Consumer, Event, HandlerError, Message, OutboxRelay,
    consume::Router,
    outbox::{OutboxStore as _, RelayOrder},
};
use acemq_sql::{HandlerTransaction, PostgresOutbox, SqliteIdempotency};
use serde::{Deserialize, Serialize};
use sqlx::{PgPool, Sqlite, SqlitePool};
use testkit::{BrokerOptions, BrokerVersion, OwnBroker, PostgresDatabase, eventually};

use crate::{
    support::{Run as _, acemq},
    times::rfc3339,
};

const RUNBOOK: &str = include_str!("../../../../docs/operations/recovery.md");
const WAIT: Duration = Duration::from_secs(60);

#[derive(Deserialize, Serialize)]
struct OrderPlaced(i64);

impl Event for OrderPlaced {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.placed";
}

/// The ordering key of an order. Two customers take turns to place ten, and order 0 is a timer.
fn customer(order: i64) -> i64 {
    if order == 0 { 2 } else { (order - 1) / 10 % 2 }
}

struct System {
    broker: OwnBroker,
    shop: PostgresDatabase,
    pool: PgPool,
    /// Holds the subscribers' databases and the exported topology.
    folder: tempfile::TempDir,
    started_at: SystemTime,
    orders: i64,
}

/// An exactly-once consumer that appends each order to its own ledger.
struct Subscriber {
    mq: Client,
    pool: SqlitePool,
    _consumer: Consumer,
}

impl System {
    async fn start() -> Self {
        let shop = PostgresDatabase::create().await;
        let broker = OwnBroker::start_with(BrokerOptions {
            version: BrokerVersion::V4,
            plugins: vec!["rabbitmq_management"],
            ..BrokerOptions::default()
        })
        .await;
        let pool = PgPool::connect(shop.url()).await.unwrap();
        PostgresOutbox::new(pool.clone()).create_table_if_absent().await.unwrap();
        let folder = tempfile::tempdir().unwrap();
        Self { broker, shop, pool, folder, started_at: SystemTime::now(), orders: 0 }
    }

    async fn subscriber(&self, name: &str) -> Subscriber {
        let url = format!("sqlite:{}?mode=rwc", self.folder.path().join(name).display());
        let pool = SqlitePool::connect(&url).await.unwrap();
        sqlx::raw_sql("CREATE TABLE IF NOT EXISTS ledger (n INTEGER)")
            .execute(&pool)
            .await
            .unwrap();
        let inbox = SqliteIdempotency::new(pool.clone());
        inbox.create_table_if_absent().await.unwrap();

        let mq = acemq::connect(self.broker.url()).await.unwrap();
        let book = async |order: Message<OrderPlaced>, tx: &mut HandlerTransaction<Sqlite>| {
            let insert = sqlx::query("INSERT INTO ledger VALUES ($1)").bind(order.payload().0);
            insert.execute(&mut **tx).await?;
            Ok::<_, HandlerError>(())
        };
        let subscribe = mq.subscribe(name, Router::new().on_event(book));
        let subscribe = if name == "billing" { subscribe.ordered() } else { subscribe };
        let consumer = subscribe.in_transaction(inbox).await.unwrap();
        Subscriber { mq, pool, _consumer: consumer }
    }

    fn outbox(&self) -> PostgresOutbox {
        PostgresOutbox::new(self.pool.clone())
    }

    /// Starts the shop's relay.
    async fn start_shop(&self) -> (Client, OutboxRelay) {
        let mq = acemq::connect(self.broker.url()).await.unwrap();
        let relay = OutboxRelay::builder(&mq, self.outbox()).order(RelayOrder::PerOrderingKey);
        (mq, relay.start())
    }

    /// Commits ten orders.
    async fn place_orders(&mut self, mq: &Client) {
        let (outbox, mut transaction) = (self.outbox(), self.pool.begin().await.unwrap());
        for _ in 0..10 {
            self.orders += 1;
            let (order, key) = (OrderPlaced(self.orders), customer(self.orders).to_string());
            let record = mq.record(&order).ordering_key(key).await.unwrap();
            outbox.add(&mut transaction, &record).await.unwrap();
        }
        transaction.commit().await.unwrap();
    }

    async fn set_timer(&self, mq: &Client) {
        let record = mq.record(&OrderPlaced(0)).after(Duration::from_millis(1)).await.unwrap();
        let mut transaction = self.pool.begin().await.unwrap();
        self.outbox().set_timer(&mut transaction, "reminder", &record).await.unwrap();
        transaction.commit().await.unwrap();
    }

    /// Skips the nine minutes of backoff in which failing records use up their attempts.
    async fn wait_until_stuck(&self, records: u64) {
        let skip = "UPDATE acemq_outbox SET locked_until = now() \
                    WHERE attempts > 0 AND locked_until > now() AND locked_by IS NULL";
        eventually("the records are stuck", WAIT, async || {
            sqlx::raw_sql(skip).execute(&self.pool).await.unwrap();
            self.outbox().counts().await.unwrap().exhausted == records
        })
        .await;
    }

    /// Runs the commands under a heading of the runbook.
    fn follow(&self, heading: &str) {
        let section = RUNBOOK.split("\n## ").find(|it| it.starts_with(heading)).expect(heading);
        let since = rfc3339(self.started_at);
        for line in section.lines().filter_map(|line| line.trim().strip_prefix("acemq ")) {
            let (line, file) = line.split_once(" > ").unwrap_or((line, "output"));
            let ended = acemq([])
                .args(shlex::split(&line.replace("$SINCE", &since)).expect(line))
                .current_dir(&self.folder)
                .env("ACEMQ_URL", self.broker.url())
                .env("ACEMQ_MANAGEMENT_URL", self.broker.management_url())
                .env("ACEMQ_DATABASE_URL", self.shop.url())
                .ended();
            let code = if line.ends_with("# preview") { 2 } else { 0 };
            assert_eq!(ended.code, Some(code), "acemq {line}: {}{}", ended.text(), ended.stderr);
            fs::write(self.folder.path().join(file), ended.stdout).unwrap();
        }
    }

    /// Starts the shop, and expects each order once and in its customer's order. The new orders
    /// queue behind the duplicates.
    async fn verify(&mut self, subscribers: [&Subscriber; 2]) {
        let (mq, _relay) = self.start_shop().await;
        let is_drained = async || self.outbox().pending_count().await.unwrap() == 0;
        eventually("the outbox is drained", WAIT, is_drained).await;
        self.place_orders(&mq).await;
        let mut expected = Vec::from_iter(0..=self.orders);
        expected.sort_by_key(|order| customer(*order));
        for subscriber in subscribers {
            let mut ledger = subscriber.ledger_with(self.orders).await;
            ledger.sort_by_key(|order| customer(*order));
            assert_eq!(ledger, expected);
        }
        mq.close().await.unwrap();
    }
}

impl Subscriber {
    /// Waits for an order, and returns all that are booked.
    async fn ledger_with(&self, order: i64) -> Vec<i64> {
        let mut ledger = Vec::new();
        eventually("the order is booked", WAIT, async || {
            let booked = sqlx::query_scalar("SELECT n FROM ledger ORDER BY rowid");
            ledger = booked.fetch_all(&self.pool).await.unwrap();
            ledger.contains(&order)
        })
        .await;
        ledger
    }

    async fn stop(self) {
        self.mq.close().await.unwrap();
        self.pool.close().await;
    }
}

// promise: OB-36
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn runbook_recovers_wiped_broker_and_restored_database() {
    let mut system = System::start().await;
    let file = |system: &System, name| system.folder.path().join(name);
    let billing = system.subscriber("billing").await;
    let shipping = system.subscriber("shipping").await;
    system.follow("Prepare");
    let (shop, _relay) = system.start_shop().await;
    system.place_orders(&shop).await;
    billing.ledger_with(10).await;
    shipping.ledger_with(10).await;

    // All services keep running. The first of the next orders and a timer use up their attempts.
    system.broker.kill();
    fs::remove_dir_all(system.broker.folder().join("data")).unwrap();
    system.broker.restart().await;
    system.place_orders(&shop).await;
    system.set_timer(&shop).await;
    system.wait_until_stuck(2).await;
    let has_resubscribed = async || system.broker.log().contains("no queue 'shipping'");
    eventually("shipping has missed its queue", WAIT, has_resubscribed).await;

    // Only billing is restarted, so the next orders count as published but never reach shipping.
    billing.stop().await;
    fs::copy(file(&system, "billing"), file(&system, "backup")).unwrap();
    let billing = system.subscriber("billing").await;
    system.place_orders(&shop).await;
    billing.ledger_with(30).await;
    assert_eq!(shipping.ledger_with(10).await.len(), 10);

    shop.close().await.unwrap();
    system.follow("The broker lost its data");
    system.verify([&billing, &shipping]).await;

    billing.stop().await;
    fs::copy(file(&system, "backup"), file(&system, "billing")).unwrap();
    system.follow("A database was restored");
    let billing = system.subscriber("billing").await;
    system.verify([&billing, &shipping]).await;
}
