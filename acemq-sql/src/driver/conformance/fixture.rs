//! A temporary schema, with the stores and the driver under test.

use std::{sync::Arc, time::Duration};

use acemq::{BoxError, Envelope, OutboxRecord};
use parking_lot::Mutex;
use sqlx::{AssertSqlSafe, PgPool, Row as _, postgres::PgConnectOptions};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::proxy::Proxy;
use crate::{
    PostgresIdempotency, PostgresOutbox, PostgresSagaStore, PostgresStreamCheckpoints,
    database::{
        driver::{Driver, Execute},
        query::Query,
    },
    driver,
};

const DEADLINE: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(10);

/// The stores have custom table names, and use sqlx until a check gives them the driver.
pub(super) struct Fixture<D> {
    pub(super) driver: D,
    pub(super) proxy: Proxy,
    /// Bypasses the proxy.
    pub(super) pool: PgPool,
    pub(super) schema: String,
    pub(super) inbox: PostgresIdempotency,
    pub(super) outbox: PostgresOutbox,
    pub(super) sagas: PostgresSagaStore,
    pub(super) checkpoints: PostgresStreamCheckpoints,
    /// The server processes that have written an effect.
    sessions: Mutex<Vec<i64>>,
}

impl<D: Driver> Fixture<D> {
    pub(super) async fn open(
        url: &str,
        connect: &impl AsyncFn(&str) -> Checked<D>,
    ) -> Checked<Arc<Self>> {
        let options: PgConnectOptions = url.parse()?;
        let server = format!("{}:{}", options.get_host(), options.get_port());
        let (before, after) = url.rsplit_once(&server).ok_or("the URL needs a host and a port")?;
        let proxy = Proxy::start(server).await?;
        let driver = bounded(connect(&format!("{before}{}{after}", proxy.address))).await?;
        let pool = driver::connect(url).await?;
        let schema = format!("acemq_conformance_{}", Uuid::new_v4().simple());
        Ok(Arc::new(Self {
            inbox: PostgresIdempotency::new(pool.clone()).schema(&schema)?.table("keys")?,
            outbox: PostgresOutbox::new(pool.clone()).schema(&schema)?.table("records")?,
            sagas: PostgresSagaStore::new(pool.clone()).schema(&schema)?.table("sagas")?,
            checkpoints: PostgresStreamCheckpoints::new(pool.clone()).schema(&schema)?,
            driver,
            proxy,
            pool,
            schema,
            sessions: Mutex::default(),
        }))
    }

    pub(super) async fn create_tables(&self) -> Checked {
        let schema = &self.schema;
        let mut sql = vec![
            format!("CREATE SCHEMA {schema}"),
            format!("CREATE TABLE {schema}.effects (name text NOT NULL)"),
        ];
        sql.extend(self.inbox.schema_statements());
        sql.extend(self.outbox.schema_statements());
        sql.extend(self.sagas.schema_statements());
        sql.extend(self.checkpoints.schema_statements());
        self.execute(sql.join("; ")).await
    }

    pub(super) async fn close(&self) -> Checked {
        // First, because a faulty driver may still hold locks.
        self.proxy.stop();
        self.execute(format!("DROP SCHEMA IF EXISTS {} CASCADE", self.schema)).await
    }

    pub(super) async fn execute(&self, sql: String) -> Checked {
        sqlx::raw_sql(AssertSqlSafe(sql)).execute(&self.pool).await?;
        Ok(())
    }

    /// Counts committed rows. `from` is what follows `FROM`.
    pub(super) async fn count(&self, from: &str) -> Checked<i64> {
        let count = sqlx::raw_sql(AssertSqlSafe(format!("SELECT count(*) FROM {from}")));
        Ok(count.fetch_one(&self.pool).await?.try_get(0)?)
    }

    pub(super) async fn rows(&self, table: &str) -> Checked<i64> {
        self.count(&format!("{}.{table}", self.schema)).await
    }

    /// Waits until `from` has rows, or until it has none.
    pub(super) async fn wait_for(&self, has_rows: bool, from: &str) -> Checked {
        while (self.count(from).await? > 0) != has_rows {
            pause().await;
        }
        Ok(())
    }

    /// Writes an effect as a handler would, and returns the id of its server process.
    pub(super) async fn write(&self, transaction: &mut impl Execute, name: &str) -> Checked<i64> {
        let schema = &self.schema;
        let sql =
            format!("INSERT INTO {schema}.effects VALUES ($1) RETURNING pg_backend_pid()::bigint");
        let query = Query { sql: &sql, values: &[name.to_owned()], is_cacheable: false };
        let rows = transaction.fetch_rows(query).await?;
        let session = rows.first().and_then(|row| row.integer(0)).ok_or("cannot read a bigint")?;
        self.sessions.lock().push(session);
        Ok(session)
    }

    /// Waits until the driver has ended each of its transactions.
    pub(super) async fn transactions_end(&self) -> Checked {
        let sessions = self.sessions.lock().clone();
        let open = format!(
            "pg_stat_activity WHERE pid = ANY(ARRAY{sessions:?}::int[]) \
             AND pid <> pg_backend_pid() AND state <> 'idle'"
        );
        self.wait_for(false, &open).await
    }
}

/// A record whose body needs quoting.
pub(super) fn record(id: &str, routing_key: &str) -> acemq::Result<OutboxRecord> {
    let envelope = Envelope::new("order.placed").with_id(id);
    OutboxRecord::new("shop", routing_key, "text/plain", "it's $1, \\ \"é\"", &envelope)
}

pub(super) async fn pause() {
    sleep(POLL).await;
}

pub(super) async fn bounded<T>(work: impl Future<Output = Checked<T>>) -> Checked<T> {
    let hung = |_| format!("no result within {DEADLINE:?}; a transaction may have stayed open");
    timeout(DEADLINE, work).await.map_err(hung)?
}

pub(super) type Checked<T = ()> = Result<T, BoxError>;

pub(super) fn expect<T: PartialEq + std::fmt::Debug>(what: &str, found: T, expected: T) -> Checked {
    if found == expected {
        return Ok(());
    }
    Err(format!("{what}: expected {expected:?}, found {found:?}").into())
}
