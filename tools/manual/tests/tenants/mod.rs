//! Runs the program for a database for each tenant.

mod on_demand;
mod slow;

use acemq::{
    codec::{Compression, Decompress},
    testing::MemoryBroker,
};
use anyhow::{Context as _, ensure};
use sqlx::{AssertSqlSafe, Connection as _, PgConnection, PgPool};
use testkit::OwnPostgres;
use tokio::sync::mpsc;

manual::recipe!("tenants");

/// A tenant's database, with a role of the same name for the service.
struct Database {
    name: String,
    admin_url: String,
}

impl Database {
    /// Creates and migrates it, with the documented grants.
    async fn create(server: &OwnPostgres, name: &str) -> anyhow::Result<Self> {
        execute(&server.url(), format!("CREATE DATABASE {name}")).await?;
        let admin_url = format!("{}{name}", server.url().trim_end_matches("postgres"));
        let pool = PgPool::connect(&admin_url).await?;
        PostgresIdempotency::new(pool.clone()).create_table_if_absent().await?;
        PostgresOutbox::new(pool.clone()).create_table_if_absent().await?;
        pool.close().await;
        let migration = format!(
            "CREATE TABLE charges (order_id INT);
             CREATE USER {name};
             GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO {name}"
        );
        execute(&admin_url, migration).await?;
        Ok(Self { name: name.to_owned(), admin_url })
    }
}

/// The service's list of tenants.
fn urls<'a>(databases: impl IntoIterator<Item = &'a Database>) -> HashMap<String, String> {
    let entry = |Database { name, admin_url }: &Database| {
        (name.clone(), admin_url.replace("acemq_test@", &format!("{name}@")))
    };
    databases.into_iter().map(entry).collect()
}

/// The number of sessions of all tenants' roles.
async fn connections(server: &OwnPostgres) -> anyhow::Result<i64> {
    let mut admin = PgConnection::connect(&server.url()).await?;
    let count = "SELECT count(*) FROM pg_stat_activity WHERE usename <> current_user";
    Ok(sqlx::query_scalar(count).fetch_one(&mut admin).await?)
}

async fn execute(url: &str, statements: String) -> anyhow::Result<()> {
    let mut connection = PgConnection::connect(url).await?;
    sqlx::raw_sql(AssertSqlSafe(statements)).execute(&mut connection).await?;
    Ok(connection.close().await?)
}

#[tokio::test(start_paused = true)]
async fn event_of_unknown_tenant_is_dead_lettered_and_replays_unchanged() -> anyhow::Result<()> {
    let broker = MemoryBroker::new();
    let (mq, unassigned) = connect(&broker.url()).await?;
    let body = Bytes::from_static(b" 7");
    let orders = mq.publisher("orders", "order.placed").codec(RawBytes::of_type("text/json"));
    let send = orders.send(&body).id("o-7").correlation_id("cart-7").version(2);
    let send = send.ordering_key("customer-7").compress(Compression::Gzip);
    send.header("tenant", "acme").header("region", "eu").await?;
    for (minutes, dead_letters) in [(11, 0), (3, 1)] {
        tokio::time::sleep(Duration::from_mins(minutes)).await;
        ensure!(unassigned.counters().dead_lettered == dead_letters);
    }

    let (sender, mut received) = mpsc::unbounded_channel();
    let keep = async |sender: mpsc::UnboundedSender<Message<Bytes>>, event: Message<Bytes>| {
        anyhow::Ok(sender.send(event)?)
    };
    let router =
        Router::with_codec(sender, Decompress::new(RawBytes::any())).on(OrderPlaced::TYPE, keep);
    let _tenant = mq.subscribe("billing.tenant.acme", router).await?;
    ensure!(mq.replay("billing.unassigned").await?.moved == 1);
    let event = tokio::time::timeout(crate::DEADLINE, received.recv()).await?.context("closed")?;
    let envelope = event.envelope();
    ensure!((event.payload(), event.content_type()) == (&body, Some("text/json")));
    ensure!((event.id(), envelope.correlation_id(), envelope.version()) == ("o-7", "cart-7", 2));
    ensure!(envelope.ordering_key() == Some("customer-7"));
    ensure!(event.header("region").and_then(|region| region.as_str()) == Some("eu"));
    Ok(mq.close().await?)
}
