//! Follows "Keeping a copy in step" on RabbitMQ and PostgreSQL.

mod search;
mod slow;

mod shop {
    manual::block!("how_to_copies", 1);

    /// The catalogue, its outbox, and the table of a copy.
    pub(super) struct Shop {
        pub(super) mq: Client,
        pub(super) pool: PgPool,
        pub(super) outbox: PostgresOutbox,
    }

    impl Shop {
        pub(super) async fn connect(broker: &str, database: &str) -> anyhow::Result<Self> {
            let pool = sqlx::postgres::PgPoolOptions::new().max_connections(5).connect(database);
            let (mq, pool) = (acemq::connect(broker).await?, pool.await?);
            Ok(Self { mq, outbox: PostgresOutbox::new(pool.clone()), pool })
        }

        pub(super) async fn create(&self, products: i64) -> anyhow::Result<()> {
            let tables = "\
                CREATE TABLE products (id BIGINT PRIMARY KEY, version BIGINT NOT NULL, name TEXT); \
                CREATE TABLE documents (LIKE products INCLUDING ALL); \
                CREATE SEQUENCE requests";
            sqlx::raw_sql(tables).execute(&self.pool).await?;
            let fill =
                "INSERT INTO products SELECT id, 1, 'first' FROM generate_series(1, $1) AS id";
            sqlx::query(fill).bind(products).execute(&self.pool).await?;
            Ok(self.outbox.create_table_if_absent().await?)
        }

        /// Every fifth change is a deletion.
        pub(super) async fn change(&self, id: i64, number: i64) -> anyhow::Result<()> {
            let name = (number % 5 != 0).then(|| format!("name {number}"));
            save(&self.mq, &self.pool, &self.outbox, id, name).await
        }

        pub(super) async fn backfill(&self, queue: &str) -> anyhow::Result<()> {
            backfill(&self.mq, &self.pool, &self.outbox, queue).await
        }

        /// The ids of the products whose copy is missing or differs.
        pub(super) async fn stale(&self) -> anyhow::Result<Vec<i64>> {
            let differing =
                "SELECT id FROM (TABLE products EXCEPT TABLE documents) AS stale ORDER BY id";
            Ok(sqlx::query_scalar(differing).fetch_all(&self.pool).await?)
        }
    }
}

use std::{cell::Cell, time::Duration};

use acemq::{Message, OutboxRelay, consume::Router, outbox::OutboxStore as _};
use serde_json::Value;
use sqlx::PgPool;
use testkit::{BrokerVersion, PostgresDatabase, VirtualHost, eventually};

use self::shop::Shop;

const DEADLINE: Duration = Duration::from_secs(180);

/// A copy that cannot compare versions.
async fn overwrite(pool: PgPool, changed: Message<Value>) -> sqlx::Result<()> {
    let upsert = "INSERT INTO documents VALUES ($1, $2, $3) \
                  ON CONFLICT (id) DO UPDATE SET version = $2, name = $3";
    let product = changed.payload();
    let upsert = sqlx::query(upsert).bind(product["id"].as_i64()).bind(product["version"].as_i64());
    upsert.bind(product["name"].as_str()).execute(&pool).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and PostgreSQL"]
#[expect(clippy::panic_in_result_fn, reason = "an assertion fails the test")]
async fn backfill_under_traffic_keeps_an_ordered_copy_exact() -> anyhow::Result<()> {
    const PRODUCTS: i64 = 500;
    let (host, database) =
        (VirtualHost::create(BrokerVersion::V4).await, PostgresDatabase::create().await);
    let shop = Shop::connect(&host.url(), database.url()).await?;
    shop.create(PRODUCTS).await?;
    let Shop { mq, pool, outbox } = &shop;
    let router = Router::with_state(pool.clone()).on("product.changed", overwrite);
    let copy = mq.subscribe("copy", router).ordered().await?;
    let products = acemq::Topology::from(acemq::Exchange::topic("products"));
    mq.declare(&products.bind("copy", "products", "product.changed")).await?;

    // Each product changes at most once, so no later event repairs a stale copy.
    let (changes, is_filled) = (Cell::new(0), Cell::new(false));
    let traffic = async {
        while !is_filled.get() && changes.get() < PRODUCTS {
            changes.update(|count| count + 1);
            shop.change(changes.get(), changes.get()).await?;
        }
        Ok(())
    };
    tokio::try_join!(traffic, async { shop.backfill("copy").await.map(|()| is_filled.set(true)) })?;
    let events = outbox.pending_count().await?;
    let _relay = OutboxRelay::builder(mq, outbox.clone()).start();
    eventually("all are handled", DEADLINE, async || copy.counters().acknowledged >= events).await;
    assert_eq!(shop.stale().await?, [0; 0]);
    Ok(mq.close().await?)
}
