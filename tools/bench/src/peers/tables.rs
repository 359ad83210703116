//! The tables of one sample. They have a private schema, because ruststream-sqlx fixes a table's name
//! at compile time.

use acemq::Client;
use acemq_sql::SqlOutbox;
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use contest::Job;
use sqlx::{AssertSqlSafe, PgPool, Postgres};

use crate::{bench::publisher, raw::Content};

/// The outbox table, with acemq's columns or the minimum that ruststream-sqlx needs.
pub(super) const EVENTS: &str = "events";

pub(super) struct Tables {
    /// With the schema as its search path.
    pub(super) url: String,
    schema: String,
    pool: PgPool,
    content: Content,
}

pub(super) fn outbox(pool: &PgPool) -> Result<SqlOutbox<Postgres>> {
    Ok(SqlOutbox::new(pool.clone()).table(EVENTS)?)
}

impl Tables {
    pub(super) async fn create(postgres: &str, schema: &str, content: Content) -> Result<Self> {
        let separator = if postgres.contains('?') { '&' } else { '?' };
        // The peers' sqlx is built without TLS, so it is disabled for all.
        let url = format!("{postgres}{separator}sslmode=disable&options[search_path]={schema}");
        let pool = PgPool::connect(&url).await.context("connect to PostgreSQL")?;
        let tables = Self { url, schema: schema.to_owned(), pool, content };
        let id = "id BIGSERIAL PRIMARY KEY";
        tables.run(format!("CREATE SCHEMA {schema}")).await?;
        tables.run(format!("CREATE TABLE orders ({id}, item TEXT NOT NULL)")).await?;
        match content {
            Content::SameAsAcemq => outbox(&tables.pool)?.create_table_if_absent().await?,
            Content::Bare => {
                tables.run(format!("CREATE TABLE {EVENTS} ({id}, payload BYTEA NOT NULL)")).await?;
            }
        }
        Ok(tables)
    }

    /// Adds the table of effects, and timestamps for the latency.
    pub(super) async fn create_effects(&self) -> Result<()> {
        let time = "TIMESTAMPTZ NOT NULL DEFAULT clock_timestamp()";
        self.run(format!("ALTER TABLE orders ADD placed_at {time}")).await?;
        self.run(format!("CREATE TABLE effects (order_id BIGINT NOT NULL, applied_at {time})"))
            .await
    }

    pub(super) async fn effects(&self) -> Result<u64> {
        self.count("effects").await
    }

    /// Checks that each of `orders` orders has exactly one effect.
    pub(super) async fn verify_effects(&self, orders: usize) -> Result<()> {
        let applied = self.count("orders WHERE id IN (SELECT order_id FROM effects)").await?;
        let found = [self.orders().await?, applied, self.effects().await?];
        ensure!(found == [orders as u64; 3], "orders, applied orders and effects are {found:?}");
        Ok(())
    }

    /// The p50 and p99 from an order to its effect, in milliseconds. The first fifth of the orders
    /// is a warm-up, in which each connection prepares its statements.
    pub(super) async fn latency(&self) -> Result<[f64; 2]> {
        let select = "SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY millis), \
            percentile_cont(0.99) WITHIN GROUP (ORDER BY millis) \
            FROM (SELECT extract(epoch FROM applied_at - placed_at)::float8 * 1000 AS millis \
            FROM orders JOIN effects ON order_id = id \
            WHERE id > (SELECT count(*) / 5 FROM orders)) AS latencies";
        Ok(sqlx::query_as::<_, (f64, f64)>(select).fetch_one(&self.pool).await?.into())
    }

    pub(super) async fn fill(&self, mq: &Client, job: &Job) -> Result<()> {
        let mut transaction = self.pool.begin().await?;
        let body = Bytes::from(job.body.clone());
        match self.content {
            Content::SameAsAcemq => {
                let (publisher, mut records) = (publisher(mq, job.queue.clone()), Vec::new());
                for _ in 0..job.messages {
                    records.push(publisher.record(&body).await?);
                }
                outbox(&self.pool)?.add_all(&mut transaction, &records).await?;
            }
            Content::Bare => {
                let rows = format!("SELECT $1 FROM generate_series(1, {})", job.messages);
                let insert = AssertSqlSafe(format!("INSERT INTO {EVENTS} (payload) {rows}"));
                sqlx::query(insert).bind(&*body).execute(&mut *transaction).await?;
            }
        }
        transaction.commit().await?;
        self.run(format!("VACUUM ANALYZE {EVENTS}")).await
    }

    pub(super) async fn orders(&self) -> Result<u64> {
        self.count("orders").await
    }

    pub(super) async fn pending(&self) -> Result<u64> {
        match self.content {
            Content::SameAsAcemq => {
                self.count(&format!("{EVENTS} WHERE published_at IS NULL")).await
            }
            Content::Bare => self.count(EVENTS).await,
        }
    }

    pub(super) async fn remove(self) -> Result<()> {
        self.run(format!("DROP SCHEMA {} CASCADE", self.schema)).await?;
        self.pool.close().await;
        Ok(())
    }

    async fn count(&self, rows: &str) -> Result<u64> {
        let count = AssertSqlSafe(format!("SELECT count(*) FROM {rows}"));
        Ok(sqlx::query_scalar::<_, i64>(count).fetch_one(&self.pool).await?.try_into()?)
    }

    async fn run(&self, statement: String) -> Result<()> {
        sqlx::raw_sql(AssertSqlSafe(statement)).execute(&self.pool).await?;
        Ok(())
    }
}
