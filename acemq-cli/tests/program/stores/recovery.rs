//! Runs the commands of the disaster recovery page against a publisher and two subscribers.

#![expect(clippy::unwrap_used, reason = "the steps of one test")]

use std::{
    fs,
    time::{Duration, SystemTime},
};

use acemq::{
    Client, Consumer, Exchange, HandlerError, Message, OutboxRelay, OutboxStore as _, Queue,
    RelayOrder, Topology,
};
use acemq_sql::{HandlerTransaction, PostgresOutbox, SqliteIdempotency};
use sqlx::{PgPool, Sqlite, SqlitePool};
use testkit::{BrokerOptions, BrokerVersion, OwnBroker, PostgresDatabase, eventually};

use crate::support::{Run as _, acemq};

const RUNBOOK: &str = include_str!("../../../../docs/operations/recovery.md");
const WAIT: Duration = Duration::from_secs(60);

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
    async fn start() -> Option<Self> {
        let shop = PostgresDatabase::create().await?;
        let broker = OwnBroker::start_with(BrokerOptions {
            version: BrokerVersion::V4,
            plugins: vec!["rabbitmq_management"],
            ..BrokerOptions::default()
        })
        .await?;
        let pool = PgPool::connect(shop.url()).await.unwrap();
        PostgresOutbox::new(pool.clone()).create_table_if_absent().await.unwrap();
        let folder = tempfile::tempdir().unwrap();
        Some(Self { broker, shop, pool, folder, started_at: SystemTime::now(), orders: 0 })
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
        let topology = Topology::new().exchange(Exchange::topic("orders"));
        let topology = topology.queue(Queue::new(name).dead_letters()).bind(name, "orders", "#");
        mq.declare(&topology).await.unwrap();
        let book = async |order: Message<i64>, mut tx: HandlerTransaction<Sqlite>| {
            let insert = sqlx::query("INSERT INTO ledger VALUES ($1)").bind(*order.payload());
            insert.execute(&mut *tx).await?;
            Ok::<_, HandlerError>(tx)
        };
        let consumer = mq.consumer(name).start_in_transaction(inbox, book).await.unwrap();
        Subscriber { mq, pool, _consumer: consumer }
    }

    /// Commits ten orders without publishing them.
    async fn place_orders(&mut self) {
        let publisher = acemq::connect_lazy("memory://shop").unwrap().publisher("orders", "placed");
        let outbox = PostgresOutbox::new(self.pool.clone());
        let mut transaction = self.pool.begin().await.unwrap();
        for _ in 0..10 {
            self.orders += 1;
            let record = publisher.record(&self.orders).ordering_key("customer").await.unwrap();
            outbox.add(&mut transaction, &record).await.unwrap();
        }
        transaction.commit().await.unwrap();
    }

    /// Commits ten orders, and runs the shop's own relay until they are published.
    async fn run_shop(&mut self) {
        self.place_orders().await;
        let mq = acemq::connect(self.broker.url()).await.unwrap();
        let outbox = PostgresOutbox::new(self.pool.clone());
        let relay = OutboxRelay::builder(&mq, outbox.clone()).order(RelayOrder::PerOrderingKey);
        let _relay = relay.start();
        let is_drained = async || outbox.pending_count().await.unwrap() == 0;
        eventually("the outbox is drained", WAIT, is_drained).await;
        mq.close().await.unwrap();
    }

    /// Runs the commands under a heading of the runbook.
    fn follow(&self, heading: &str) {
        let section = RUNBOOK.split("\n## ").find(|it| it.starts_with(heading)).expect(heading);
        let since = humantime::format_rfc3339(self.started_at).to_string();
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

    /// Restarts both subscribers, and expects each order once and in order. New orders queue behind
    /// all duplicates, so none is still on its way.
    async fn verify(&mut self) {
        self.run_shop().await;
        for name in ["billing", "shipping"] {
            let subscriber = self.subscriber(name).await;
            assert_eq!(subscriber.ledger_with(self.orders).await, Vec::from_iter(1..=self.orders));
            subscriber.stop().await;
        }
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
async fn runbook_recovers_wiped_broker_and_restored_database() {
    let Some(mut system) = System::start().await else { return };
    let file = |system: &System, name| system.folder.path().join(name);
    let billing = system.subscriber("billing").await;
    let shipping = system.subscriber("shipping").await;
    system.follow("Prepare");
    system.run_shop().await;
    billing.ledger_with(10).await;
    shipping.ledger_with(10).await;

    system.broker.kill();
    fs::remove_dir_all(system.broker.folder().join("data")).unwrap();
    system.broker.restart().await;
    // Only billing is restarted, so the next orders count as published but never reach shipping.
    billing.stop().await;
    fs::copy(file(&system, "billing"), file(&system, "backup")).unwrap();
    let billing = system.subscriber("billing").await;
    system.run_shop().await;
    system.place_orders().await;
    billing.ledger_with(20).await;
    assert_eq!(shipping.ledger_with(10).await.len(), 10);

    billing.stop().await;
    shipping.stop().await;
    system.follow("The broker lost its data");
    system.verify().await;

    fs::copy(file(&system, "backup"), file(&system, "billing")).unwrap();
    system.follow("A database was restored");
    system.verify().await;
}
