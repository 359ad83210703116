//! Clients, tables and options with which the stores would be wrong.

use acemq::{
    ErrorKind, Message, OutboxRelay,
    consume::Router,
    idempotency::IdempotencyStore as _,
    outbox::{OutboxStore as _, RelayOrder},
    portable::{Connection, Control, Database, PortableInbox, PortableOutbox, Tx, Value},
    testing::MemoryBroker,
};
use anyhow::{Context as _, Result, ensure};
use testkit::{MariaDbDatabase, PostgresDatabase};

use super::{
    DEADLINE, OrderPlaced, execute, mariadb,
    postgres::{self, Postgres},
    record, select,
};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    BindsZero,
    CountsNothing,
    NeverBegins,
    NeverCommits,
    NoAutocommit,
}

struct Buggy(Postgres, Bug);

impl Connection for Buggy {
    type Error = sqlx::Error;

    async fn execute(&mut self, sql: &str, values: &[Value]) -> sqlx::Result<u64> {
        let values = Vec::from_iter(values.iter().map(|value| match value {
            Value::Integer(_) if self.1 == Bug::BindsZero => Value::Integer(0),
            value => value.clone(),
        }));
        if self.1 == Bug::NoAutocommit {
            self.0.execute("BEGIN", &[]).await?;
        }
        let changed = self.0.execute(sql, &values).await?;
        Ok(if self.1 == Bug::CountsNothing { 0 } else { changed })
    }

    async fn query(&mut self, sql: &str, values: &[Value]) -> sqlx::Result<Vec<Vec<String>>> {
        self.0.query(sql, values).await
    }

    async fn control(&mut self, control: Control) -> sqlx::Result<()> {
        match (self.1, control) {
            (Bug::NeverBegins, Control::Begin) | (Bug::NeverCommits, Control::Commit) => Ok(()),
            _ => self.0.control(control).await,
        }
    }
}

fn refused<T>(result: acemq::Result<T>, kind: ErrorKind, cause: &str) -> Result<()> {
    let error = result.err().with_context(|| format!("not refused for {cause:?}"))?;
    ensure!(error.kind() == kind && error.to_string().contains(cause), "{cause:?}: {error:?}");
    Ok(())
}

// promise: BX-18
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn buggy_client_claims_nothing() -> Result<()> {
    let server = PostgresDatabase::create().await;
    PortableInbox::new(postgres::database(server.url())).create_table_if_absent().await?;
    for (bug, cause) in [
        (Bug::BindsZero, "64-bit integers"),
        (Bug::CountsNothing, "number of changed rows"),
        (Bug::NeverBegins, "a rollback keeps its rows"),
        (Bug::NeverCommits, "do not see a commit"),
        (Bug::NoAutocommit, "enable autocommit"),
    ] {
        let url = server.url().to_owned();
        let connect = async move || anyhow::Ok(Buggy(Postgres::connect(&url).await?, bug));
        let inbox = PortableInbox::new(Database::new(connect));
        refused(inbox.try_claim("key").await, ErrorKind::Config, cause)?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn missing_table_or_lax_collation_fails_subscribe() -> Result<()> {
    async fn ignore(_: Message<OrderPlaced>, _: &mut Tx<Postgres>) -> Result<()> {
        Ok(())
    }
    let server = PostgresDatabase::create().await;
    let database = postgres::database(server.url());
    let inbox = PortableInbox::new(database.clone());
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await?;
    let start = || mq.subscribe("q", Router::new().on_event(ignore)).in_transaction(inbox.clone());
    refused(start().await, ErrorKind::NotFound, "create_table_if_absent")?;

    let lax = "provider = icu, locale = 'und-u-ka-shifted', deterministic = false";
    execute(&database, &format!("CREATE COLLATION lax ({lax})")).await?;
    execute(&database, &inbox.schema_statements()[0].replace("NOT NULL", "COLLATE lax")).await?;
    refused(start().await, ErrorKind::Config, "collation")?;

    refused(inbox.table("keys; DROP TABLE orders"), ErrorKind::Config, "table name")?;
    let outbox = PortableOutbox::new(database.text_types("VARCHAR", "CLOB"));
    refused(outbox.create_table_if_absent().await, ErrorKind::Config, "\"clob\" does not exist")?;
    let relay = OutboxRelay::builder(&mq, outbox).order(RelayOrder::PerOrderingKey).build();
    refused(relay.drain().await, ErrorKind::Unsupported, "Relaxed")
}

// promise: BX-18
#[tokio::test]
#[ignore = "needs MariaDB"]
async fn myisam_or_truncating_table_is_refused() -> Result<()> {
    let server = MariaDbDatabase::create().await;
    let database = mariadb::database(server.url());
    let inbox = PortableInbox::new(database.clone());
    let myisam = format!("{} ENGINE MyISAM CHARSET ascii", inbox.schema_statements()[0]);
    execute(&database, &myisam).await?;
    refused(inbox.try_claim("key").await, ErrorKind::Config, "a rollback keeps its rows")?;
    ensure!(select(&database, "SELECT id FROM acemq_portable_inbox").await?.is_empty());

    let outbox = PortableOutbox::new(database.clone().text_types("VARCHAR", "TEXT"));
    refused(outbox.create_table_if_absent().await, ErrorKind::Config, "reads back changed")?;
    refused(outbox.claim_batch(1, DEADLINE).await, ErrorKind::Config, "reads back changed")?;
    let mut tx = database.begin().await?;
    let added = outbox.add(&mut tx, &record("x".repeat(66_000))?).await;
    refused(added, ErrorKind::Config, "reads back changed")?;
    refused(tx.commit().await, ErrorKind::Store, "reads back changed")
}
