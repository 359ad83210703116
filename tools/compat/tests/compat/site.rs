//! Runs replicas of the [shop](crate::shop) on a virtual host and a database of their own.

use std::{collections::VecDeque, ffi::OsStr, process::Stdio, time::Duration};

use acemq::{Client, OutboxRecord, outbox::OutboxStore as _};
use acemq_sql::{PostgresIdempotency, PostgresOutbox, PostgresSchemaRegistry};
use anyhow::{Context as _, Result, ensure};
use sqlx::{PgPool, query_scalar};
use tempfile::TempDir;
use testkit::{BrokerVersion, PostgresDatabase, Signal, VirtualHost, eventually};
use tokio::{
    process::{Child, Command},
    time::timeout,
};

use crate::{DEADLINE, shop::AddressChanged};

/// The orders whose addresses change. Two batches of a relay share some of them.
const ORDERS: i32 = 150;
/// The records of a killed relay wait for its lease of a minute, and a backlog waits behind them.
const SETTLING: Duration = Duration::from_mins(4);

pub(crate) struct Site {
    pub(crate) host: VirtualHost,
    pub(crate) mq: Client,
    pub(crate) pool: PgPool,
    /// Oldest first.
    replicas: VecDeque<Child>,
    directory: TempDir,
    database: PostgresDatabase,
    /// The number of address changes so far.
    changes: i32,
}

impl Site {
    pub(crate) async fn new() -> Result<Self> {
        let host = VirtualHost::create(BrokerVersion::V4).await;
        let database = PostgresDatabase::create().await;
        let pool = PgPool::connect(database.url()).await?;
        let tables = "CREATE TABLE labels (position SERIAL, order_id INT, number INT); \
                      CREATE TABLE effects (what TEXT, order_id INT, sender TEXT, receiver TEXT)";
        sqlx::raw_sql(tables).execute(&pool).await?;
        PostgresOutbox::new(pool.clone()).create_table_if_absent().await?;
        PostgresIdempotency::new(pool.clone()).create_table_if_absent().await?;
        PostgresSchemaRegistry::new(pool.clone()).create_table_if_absent().await?;
        let (mq, directory) = (acemq::connect(host.url()).await?, tempfile::tempdir()?);
        Ok(Self { host, mq, pool, replicas: VecDeque::new(), directory, database, changes: 0 })
    }

    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command
            .args(["--ignored", "--exact", "shop::on_demand::runs_until_sigterm", "--nocapture"])
            .env("ACEMQ_SHOP_BROKER", self.host.url())
            .env("ACEMQ_SHOP_DATABASE", self.database.url())
            .current_dir(&self.directory)
            .stdout(Stdio::null())
            .kill_on_drop(true);
        command
    }

    /// Starts the replicas together, and waits until all of them run.
    pub(crate) async fn start(
        &mut self,
        commands: impl IntoIterator<Item = Command>,
    ) -> Result<()> {
        for mut command in commands {
            self.replicas.push_back(command.spawn()?);
        }
        for replica in &mut self.replicas {
            let id = replica.id().context("a replica has exited")?;
            let started = self.directory.path().join(id.to_string());
            let mut has_exited = false;
            eventually("a replica starts", DEADLINE, async || {
                has_exited = !matches!(replica.try_wait(), Ok(None));
                has_exited || started.exists()
            })
            .await;
            ensure!(!has_exited, "a replica has exited");
        }
        Ok(())
    }

    pub(crate) async fn stop_oldest(&mut self, signal: Signal) -> Result<()> {
        let mut replica = self.replicas.pop_front().context("no replica")?;
        testkit::signal(replica.id().context("the replica has exited")?, signal);
        let status = timeout(DEADLINE, replica.wait()).await??;
        ensure!(status.success() || signal == Signal::KILL, "a replica ended with {status}");
        Ok(())
    }

    pub(crate) async fn commit(&self, records: &[OutboxRecord]) -> Result<()> {
        let mut transaction = self.pool.begin().await?;
        PostgresOutbox::new(self.pool.clone()).add_all(&mut transaction, records).await?;
        Ok(transaction.commit().await?)
    }

    /// Commits this many keyed events.
    pub(crate) async fn change_addresses(&mut self, count: i32) -> Result<()> {
        let mut records = Vec::new();
        for number in self.changes..self.changes + count {
            let order = number % ORDERS;
            records.push(self.mq.record(&AddressChanged { order, number }).await?);
        }
        self.changes += count;
        self.commit(&records).await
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
    /// effect once. Returns how many of them came after a newer one of their order.
    pub(crate) async fn finish(&mut self) -> Result<i64> {
        self.until_labels(self.changes.into()).await;
        let outbox = PostgresOutbox::new(self.pool.clone());
        eventually("the duplicates have arrived too", SETTLING, async || {
            outbox.pending_count().await.is_ok_and(|pending| pending == 0)
                && self.ready("shipping").await.is_ok_and(|ready| ready == 0)
        })
        .await;
        while !self.replicas.is_empty() {
            self.stop_oldest(Signal::TERM).await?;
        }
        let distinct = self.count("SELECT count(DISTINCT number) FROM labels").await?;
        let (labels, changes) = (self.labels().await?, i64::from(self.changes));
        ensure!([labels, distinct] == [changes; 2], "{labels} effects of {distinct} events");
        for queue in ["shipping.dlq", "shipping.parked"] {
            ensure!(self.ready(queue).await? == 0, "{queue} is not empty");
        }
        self.count(
            "SELECT count(*) FROM (SELECT number, max(number) OVER \
             (PARTITION BY order_id ORDER BY position) AS newest FROM labels) AS applied \
             WHERE number < newest",
        )
        .await
    }
}
