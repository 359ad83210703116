//! The portable stores on H2, PostgreSQL and MariaDB.

mod errors;
mod expiring;
#[path = "../../../h2_shop/client.rs"]
mod h2;
mod handlers;
mod mariadb;
mod postgres;
mod refusals;
mod replicas;
mod setups;

use std::time::Duration;

use acemq::{
    Envelope, Event, OutboxRecord, Result, conformance,
    portable::{Connection, Database},
};
use testkit::{MariaDbDatabase, OwnH2, PostgresDatabase};

const DEADLINE: Duration = Duration::from_secs(60);

#[derive(serde::Serialize, serde::Deserialize)]
struct OrderPlaced(i64);

impl Event for OrderPlaced {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.placed";
}

fn record(body: impl Into<Vec<u8>>) -> Result<OutboxRecord> {
    OutboxRecord::new("", "orders", "text/plain", body.into(), &Envelope::new("placed"))
}

async fn execute<C: Connection>(database: &Database<C>, sql: &str) -> Result<()> {
    let mut tx = database.begin().await?;
    tx.execute(sql, &[]).await?;
    tx.commit().await
}

/// The cells of all rows.
async fn select<C: Connection>(database: &Database<C>, sql: &str) -> Result<Vec<String>> {
    let mut tx = database.begin().await?;
    let rows = tx.query(sql, &[]).await?;
    tx.rollback().await?;
    Ok(rows.concat())
}

// promise: BX-17
#[tokio::test]
#[ignore = "needs H2"]
async fn portable_stores_conform_on_h2() -> Result<()> {
    let server = OwnH2::start().await;
    conformance::portable(&h2::database(server.url())).await
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn portable_stores_conform_on_postgres() -> Result<()> {
    let server = PostgresDatabase::create().await;
    conformance::portable(&postgres::database(server.url())).await
}

// promise: BX-17, BX-18
#[tokio::test]
#[ignore = "needs MariaDB"]
async fn portable_stores_conform_on_mariadb() -> Result<()> {
    let server = MariaDbDatabase::create().await;
    conformance::portable(&mariadb::database(server.url())).await
}
