//! Runs replicas of the [shop](crate::shop) on a virtual host and a database server of their own.

use std::{
    ffi::OsStr,
    process::{Command, Stdio},
    time::Duration,
};

use acemq::{Client, outbox::OutboxStore as _};
use acemq_sql::{PostgresIdempotency, PostgresOutbox, PostgresSchemaRegistry};
use anyhow::{Context as _, Result, ensure};
use futures_util::future::try_join_all;
use sqlx::{PgPool, query_scalar};
use testkit::{BrokerVersion, Fleet, OwnPostgres, VirtualHost, eventually};

use crate::{
    DEADLINE,
    shop::{self, AddressChanged, ChangeAddress},
};

/// The orders whose addresses change. Two batches of a relay share some of them.
const ORDERS: i32 = 150;
/// The records of a killed relay wait for its lease of a minute, and a backlog waits behind them.
const SETTLING: Duration = Duration::from_mins(4);

pub(crate) struct Site {
    pub(crate) host: VirtualHost,
    pub(crate) mq: Client,
    pub(crate) pool: PgPool,
    pub(crate) replicas: Fleet,
    pub(crate) database: OwnPostgres,
    /// The number of address changes so far.
    changes: i32,
}

impl Site {
    pub(crate) async fn new() -> Result<Self> {
        let host = VirtualHost::create(BrokerVersion::V4).await;
        let database = OwnPostgres::start_with_own_clock().await;
        let pool = PgPool::connect(&database.url()).await?;
        let tables = "CREATE TABLE orders (id INT PRIMARY KEY, number INT); \
                      CREATE TABLE changes (position SERIAL, order_id INT, number INT); \
                      CREATE TABLE labels (position SERIAL, order_id INT, number INT); \
                      CREATE TABLE effects (what TEXT, order_id INT, sender TEXT, receiver TEXT)";
        sqlx::raw_sql(tables).execute(&pool).await?;
        PostgresOutbox::new(pool.clone()).create_table_if_absent().await?;
        PostgresIdempotency::new(pool.clone()).create_table_if_absent().await?;
        PostgresSchemaRegistry::new(pool.clone()).create_table_if_absent().await?;
        let (mq, replicas) = (acemq::connect(host.url()).await?, Fleet::new(DEADLINE));
        Ok(Self { host, mq, pool, replicas, database, changes: 0 })
    }

    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command
            .args(["--ignored", "--exact", "shop::on_demand::runs_until_sigterm", "--nocapture"])
            .env("ACEMQ_SHOP_BROKER", self.host.url())
            .env("ACEMQ_SHOP_DATABASE", self.database.url())
            .stdout(Stdio::null());
        command
    }

    /// Commits this many keyed events in one transaction. No replica may be changing addresses.
    pub(crate) async fn change_addresses(&mut self, count: i32) -> Result<()> {
        let mut transaction = self.pool.begin().await?;
        let mut records = Vec::new();
        for number in self.changes..self.changes + count {
            let changed = AddressChanged { order: number % ORDERS, number };
            shop::update(&mut transaction, &changed).await?;
            records.push(self.mq.record(&changed).await?);
        }
        self.changes += count;
        PostgresOutbox::new(self.pool.clone()).add_all(&mut transaction, &records).await?;
        Ok(transaction.commit().await?)
    }

    /// Has the replicas commit this many keyed events, each in its own transaction. A fifth are of
    /// one busy order. Consecutive requests mostly name the same order, so their writers race.
    pub(crate) async fn request_changes(&mut self, count: i32) -> Result<()> {
        let request = async |number: i32| {
            let order = if number % 5 == 0 { 0 } else { number / 5 % ORDERS };
            self.mq.send(&ChangeAddress(AddressChanged { order, number })).await
        };
        try_join_all((self.changes..self.changes + count).map(request)).await?;
        self.changes += count;
        Ok(())
    }

    /// Waits until the replicas have committed all but this many of the requested changes.
    pub(crate) async fn until_requests_left(&self, most: i32) {
        let has_enough = async || {
            let committed = self.count("SELECT count(*) FROM changes").await;
            committed.is_ok_and(|committed| committed >= i64::from(self.changes - most))
        };
        eventually("the replicas commit changes", SETTLING, has_enough).await;
    }

    pub(crate) async fn count(&self, sql: &'static str) -> Result<i64> {
        Ok(query_scalar(sql).fetch_one(&self.pool).await?)
    }

    pub(crate) async fn labels(&self) -> Result<i64> {
        self.count("SELECT count(*) FROM labels").await
    }

    pub(crate) async fn until_labels(&self, least: i64) {
        let what = format!("{least} events have taken effect");
        let has_enough = async || self.labels().await.is_ok_and(|labels| labels >= least);
        eventually(&what, SETTLING, has_enough).await;
    }

    /// The number of ready messages.
    pub(crate) async fn ready(&self, queue: &str) -> Result<u64> {
        Ok(self.mq.inspect_queue(queue).await?.with_context(|| format!("no {queue}"))?.messages)
    }

    /// Waits for the remaining work, stops the replicas, and checks that each address change has taken
    /// effect once, in the order in which the changes of its order were committed.
    pub(crate) async fn finish(&mut self) -> Result<()> {
        self.until_labels(self.changes.into()).await;
        let outbox = PostgresOutbox::new(self.pool.clone());
        eventually("the duplicates have arrived too", SETTLING, async || {
            outbox.pending_count().await.is_ok_and(|pending| pending == 0)
                && self.ready("shipping").await.is_ok_and(|ready| ready == 0)
        })
        .await;
        self.replicas.shut_down().await;
        let distinct = self.count("SELECT count(DISTINCT number) FROM labels").await?;
        let (labels, changes) = (self.labels().await?, i64::from(self.changes));
        ensure!([labels, distinct] == [changes; 2], "{labels} effects of {distinct} events");
        for queue in ["changes.dlq", "changes.parked", "shipping.dlq", "shipping.parked"] {
            ensure!(self.ready(queue).await? == 0, "{queue} is not empty");
        }
        let reordered = "SELECT count(*) FROM (\
            SELECT order_id, array_agg(number ORDER BY position) FROM changes GROUP BY order_id EXCEPT \
            SELECT order_id, array_agg(number ORDER BY position) FROM labels GROUP BY order_id) AS it";
        let reordered = self.count(reordered).await?;
        ensure!(reordered == 0, "the events of {reordered} orders are not in commit order");
        Ok(())
    }
}
