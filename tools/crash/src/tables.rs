//! A run's application and acemq tables, on any supported database.

mod act;
mod place;

use std::{sync::Arc, time::Duration};

use acemq::{Client, idempotency::SharedIdempotencyStore, outbox::SharedOutboxStore};
use acemq_sql::{SqlDatabase, SqlIdempotency, SqlOutbox};
use anyhow::{Context as _, Result, bail};
use futures_util::future::BoxFuture;
use sqlx::{AssertSqlSafe, Database as _, Pool, Row as _, pool::PoolOptions};

use crate::{
    entities::Numbering,
    ledger::Ledger,
    names::Names,
    role::{Fuse, Handler, Running, Source},
    workload::Transaction,
};

/// A row of text; nulls are empty.
pub(crate) type Row = Vec<String>;

/// A run's database operations, independent of the dialect.
pub(crate) trait Tables: Send + Sync {
    fn create(&self) -> BoxFuture<'_, Result<()>>;

    fn remove(&self) -> BoxFuture<'_, Result<()>>;

    fn outbox(&self) -> SharedOutboxStore;

    fn idempotency(&self) -> SharedIdempotencyStore;

    /// Runs a writer's transaction.
    fn place<'a>(
        &'a self,
        transaction: &'a Transaction,
        mq: &'a Client,
        names: &'a Names,
        ledger: &'a Ledger,
        fuse: &'a Fuse,
    ) -> BoxFuture<'a, Result<()>>;

    /// Waits until each order's transaction has committed or rolled back.
    fn decide<'a>(&'a self, orders: &'a [String]) -> BoxFuture<'a, Result<()>>;

    /// Applies a handler's effect. Every call inserts a row.
    fn act<'a>(&'a self, order: &'a str, process: &'a str) -> BoxFuture<'a, Result<()>>;

    /// Starts a consumer whose handler has the same effect in the transaction of the claim.
    fn act_in_transactions(
        &self,
        source: Source,
        handler: Arc<Handler>,
    ) -> BoxFuture<'_, acemq::Result<Running>>;

    /// The rows of a table, as text.
    fn rows(&self, table: Table) -> BoxFuture<'_, Result<Vec<Row>>>;

    /// Counts the unpublished outbox records.
    fn backlog(&self) -> BoxFuture<'_, Result<usize>>;

    /// Counts the orders without an effect, provided that no effect is duplicated.
    fn unapplied(&self) -> BoxFuture<'_, Result<usize>>;
}

/// A run's table and the columns that are read. The checks use plain SQL, so that they do not rely
/// on the code under test.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Table {
    /// The order's id.
    Orders,
    /// The record's id, publication time, failed attempts and last error.
    Outbox,
    /// The key, and its state.
    Idempotency,
    /// The order's id and the consumer process that applied the effect.
    Effects,
    /// The entity, the stage and its last number.
    Counters,
    /// The order's id, its entity, the stage and its number there.
    Sequences,
}

impl Table {
    pub(crate) const ALL: [Self; 6] = [
        Self::Orders,
        Self::Outbox,
        Self::Idempotency,
        Self::Effects,
        Self::Counters,
        Self::Sequences,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Orders => "orders",
            Self::Outbox => "outbox",
            Self::Idempotency => "idempotency",
            Self::Effects => "effects",
            Self::Counters => "counters",
            Self::Sequences => "sequences",
        }
    }

    fn of(self, run: &str) -> String {
        format!("crash_{run}_{}", self.name())
    }

    fn columns(self) -> &'static [&'static str] {
        match self {
            Self::Orders => &["id"],
            Self::Outbox => &["id", "published_at", "attempts", "last_error"],
            Self::Idempotency => &["message_id", "state"],
            Self::Effects => &["order_id", "life"],
            Self::Counters => &["entity", "stage", "n"],
            Self::Sequences => &["order_id", "entity", "stage", "n"],
        }
    }
}

/// Selects a database by URL scheme. A macro, because sqlx's bounds can be met only for one
/// concrete database at a time.
macro_rules! databases {
    ($($($scheme:literal)|+ => $database:ty,)+) => {
        /// Opens a run's tables with a lazy pool.
        ///
        /// # Errors
        /// If the URL is invalid or its scheme is unsupported.
        pub(crate) fn open(url: &str, run: &str, lease: Duration) -> Result<Arc<dyn Tables>> {
            let (scheme, _) = url.split_once(':').unwrap_or_default();
            match scheme {
                $($($scheme)|+ => Ok(Arc::new(Sql::<$database>::open(url, run, lease)?)),)+
                _ => bail!(
                    "the database's URL must begin with one of {:?}",
                    [$($($scheme),+),+]
                ),
            }
        }

        $(impl Database for $database {
            async fn execute(connection: &mut Self::Connection, sql: String) -> sqlx::Result<()> {
                let query = sqlx::query::<Self>(AssertSqlSafe(sql)).persistent(false);
                query.execute(connection).await.map(drop)
            }

            async fn rows(
                connection: &mut Self::Connection,
                sql: String,
                columns: usize,
            ) -> sqlx::Result<Vec<Row>> {
                let query = sqlx::query::<Self>(AssertSqlSafe(sql)).persistent(false);
                let rows = query.fetch_all(connection).await?;
                let text = |row: &<Self as sqlx::Database>::Row, column: usize| {
                    let text: Option<String> = row.try_get_unchecked(column)?;
                    Ok(text.unwrap_or_default())
                };
                rows.iter().map(|row| (0..columns).map(|column| text(row, column)).collect()).collect()
            }
        })+
    };
}

databases! {
    "postgres" | "postgresql" => sqlx::Postgres,
    "sqlite" => sqlx::Sqlite,
    "mysql" | "mariadb" => sqlx::MySql,
}

/// Runs statements without bind parameters. The harness generates all their text itself.
trait Database: SqlDatabase {
    fn execute(
        connection: &mut Self::Connection,
        sql: String,
    ) -> impl Future<Output = sqlx::Result<()>> + Send;

    fn rows(
        connection: &mut Self::Connection,
        sql: String,
        columns: usize,
    ) -> impl Future<Output = sqlx::Result<Vec<Row>>> + Send;
}

struct Sql<DB: SqlDatabase> {
    pool: Pool<DB>,
    run: String,
    outbox: SqlOutbox<DB>,
    idempotency: SqlIdempotency<DB>,
    numbering: Numbering,
}

impl<DB: Database> Sql<DB> {
    fn open(url: &str, run: &str, lease: Duration) -> Result<Self> {
        // SQLite has one writer, and further connections would poll for its lock.
        let connections = if DB::NAME == sqlx::Sqlite::NAME { 1 } else { 8 };
        let pool = PoolOptions::new()
            .max_connections(connections)
            .acquire_timeout(Duration::from_secs(10))
            .connect_lazy(url)
            .context("read the database's URL")?;
        Ok(Self {
            outbox: SqlOutbox::new(pool.clone()).table(&Table::Outbox.of(run))?,
            idempotency: SqlIdempotency::new(pool.clone())
                .table(&Table::Idempotency.of(run))?
                .lease(lease),
            numbering: Numbering {
                counters: Table::Counters.of(run),
                sequences: Table::Sequences.of(run),
            },
            pool,
            run: run.to_owned(),
        })
    }

    async fn execute(&self, sql: String) -> Result<()> {
        Ok(DB::execute(&mut *self.pool.acquire().await?, sql).await?)
    }

    async fn select(&self, table: Table, columns: &[&str], only: &str) -> Result<Vec<Row>> {
        // `CONCAT` converts to text on every database.
        let texts: Vec<String> =
            columns.iter().map(|column| format!("CONCAT({column}, '')")).collect();
        let sql = format!("SELECT {} FROM {} {only}", texts.join(", "), table.of(&self.run));
        Ok(DB::rows(&mut *self.pool.acquire().await?, sql, columns.len()).await?)
    }
}

impl<DB: Database> Tables for Sql<DB> {
    fn create(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if DB::NAME == sqlx::Sqlite::NAME {
                self.execute("PRAGMA journal_mode = WAL".to_owned()).await?;
            }
            let (orders, effects) = (Table::Orders.of(&self.run), Table::Effects.of(&self.run));
            self.execute(format!("CREATE TABLE {orders} (id VARCHAR(64) PRIMARY KEY)")).await?;
            let columns = "order_id VARCHAR(64) NOT NULL, life VARCHAR(64) NOT NULL";
            self.execute(format!("CREATE TABLE {effects} ({columns})")).await?;
            for sql in self.numbering.create() {
                self.execute(sql).await?;
            }
            self.outbox.create_table_if_absent().await?;
            self.idempotency.create_table_if_absent().await?;
            Ok(())
        })
    }

    fn remove(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            for table in Table::ALL {
                self.execute(format!("DROP TABLE {}", table.of(&self.run))).await?;
            }
            self.execute(format!("DROP TABLE {}_keys", Table::Outbox.of(&self.run))).await?;
            Ok(())
        })
    }

    fn outbox(&self) -> SharedOutboxStore {
        SharedOutboxStore::new(self.outbox.clone())
    }

    fn idempotency(&self) -> SharedIdempotencyStore {
        SharedIdempotencyStore::new(self.idempotency.clone())
    }

    fn place<'a>(
        &'a self,
        transaction: &'a Transaction,
        mq: &'a Client,
        names: &'a Names,
        ledger: &'a Ledger,
        fuse: &'a Fuse,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(self.transact(transaction, mq, names, ledger, fuse))
    }

    fn decide<'a>(&'a self, orders: &'a [String]) -> BoxFuture<'a, Result<()>> {
        let table = Table::Orders.of(&self.run);
        Box::pin(async move {
            for id in orders {
                // An insert of the same key waits for the transaction that holds it.
                let mut transaction = self.pool.begin().await?;
                let sql = format!("INSERT INTO {table} (id) VALUES ('{id}')");
                match DB::execute(&mut transaction, sql).await {
                    Err(sqlx::Error::Database(error)) if error.is_unique_violation() => {}
                    tried => tried?,
                }
                transaction.rollback().await?;
            }
            Ok(())
        })
    }

    fn act<'a>(&'a self, order: &'a str, process: &'a str) -> BoxFuture<'a, Result<()>> {
        let effects = Table::Effects.of(&self.run);
        let sql = format!("INSERT INTO {effects} (order_id, life) VALUES ('{order}', '{process}')");
        Box::pin(self.execute(sql))
    }

    fn act_in_transactions(
        &self,
        source: Source,
        handler: Arc<Handler>,
    ) -> BoxFuture<'_, acemq::Result<Running>> {
        Box::pin(self.consume(source, handler))
    }

    fn rows(&self, table: Table) -> BoxFuture<'_, Result<Vec<Row>>> {
        Box::pin(self.select(table, table.columns(), ""))
    }

    fn backlog(&self) -> BoxFuture<'_, Result<usize>> {
        Box::pin(async move {
            let waiting = self.select(Table::Outbox, &["id"], "WHERE published_at IS NULL").await?;
            Ok(waiting.len())
        })
    }

    fn unapplied(&self) -> BoxFuture<'_, Result<usize>> {
        Box::pin(async move {
            let count =
                format!("COUNT(*) - (SELECT COUNT(*) FROM {})", Table::Effects.of(&self.run));
            let count: isize = self.select(Table::Orders, &[&count], "").await?[0][0].parse()?;
            Ok(count.try_into().unwrap_or(0))
        })
    }
}
