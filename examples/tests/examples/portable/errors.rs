//! What the stores conclude from a client's errors.

use std::{
    io,
    sync::{Arc, Mutex},
};

use acemq::{
    ErrorKind, conformance,
    idempotency::IdempotencyStore as _,
    portable::{Connection, Control, Database, PortableInbox, Value},
};
use anyhow::{Context as _, Result, ensure};
use testkit::{MariaDbDatabase, PostgresDatabase};
use tracing::Instrument as _;

use super::{
    execute, mariadb,
    postgres::{self, Postgres},
    select,
};

#[derive(Clone, Copy, PartialEq)]
enum Quirk {
    None,
    LosesCommitResponse,
    CrashesBeforeQuery,
    /// Like SQL Server with `XACT_ABORT` and implicit transactions.
    RestartsTransactionAfterError,
}

struct Quirky {
    client: Postgres,
    quirk: Arc<Mutex<Quirk>>,
    in_transaction: bool,
}

impl Quirky {
    fn has(&self, quirk: Quirk) -> bool {
        *self.quirk.lock().expect("no panic") == quirk
    }
}

impl Connection for Quirky {
    type Error = sqlx::Error;

    async fn execute(&mut self, sql: &str, values: &[Value]) -> sqlx::Result<u64> {
        let result = self.client.execute(sql, values).await;
        if result.is_err() && self.in_transaction && self.has(Quirk::RestartsTransactionAfterError)
        {
            self.client.control(Control::Rollback).await?;
            self.client.control(Control::Begin).await?;
        }
        result
    }

    async fn query(&mut self, sql: &str, values: &[Value]) -> sqlx::Result<Vec<Vec<String>>> {
        if self.has(Quirk::CrashesBeforeQuery) {
            return Err(io::Error::other("the server has crashed").into());
        }
        self.client.query(sql, values).await
    }

    async fn control(&mut self, control: Control) -> sqlx::Result<()> {
        self.client.control(control).await?;
        self.in_transaction = control == Control::Begin;
        if control == Control::Commit && self.has(Quirk::LosesCommitResponse) {
            return Err(io::Error::other("no response").into());
        }
        Ok(())
    }

    fn is_contention(error: &sqlx::Error) -> bool {
        Postgres::is_contention(error)
    }
}

/// Returns the database, and a function that changes its quirk.
fn quirky(url: &str) -> (Database<Quirky>, impl Fn(Quirk)) {
    let url = url.to_owned();
    let quirk = Arc::new(Mutex::new(Quirk::None));
    let shared = Arc::clone(&quirk);
    let database = Database::new(async move || {
        let client = Postgres::connect(&url).await?;
        anyhow::Ok(Quirky { client, quirk: Arc::clone(&shared), in_transaction: false })
    });
    (database.text_types("VARCHAR", "TEXT"), move |new| *quirk.lock().expect("no panic") = new)
}

// promise: BX-17
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn failed_commit_is_in_doubt_although_rollback_succeeds() -> Result<()> {
    let server = PostgresDatabase::create().await;
    let (database, set) = quirky(server.url());
    execute(&database, "CREATE TABLE orders (id BIGINT)").await?;
    set(Quirk::LosesCommitResponse);
    let placed = execute(&database, "INSERT INTO orders VALUES (1)").await;
    ensure!(placed.map_err(|error| error.kind()) == Err(ErrorKind::InDoubt));
    ensure!(select(&database, "SELECT id FROM orders").await? == ["1"]);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn contention_at_commit_is_a_rollback() -> Result<()> {
    let server = PostgresDatabase::create().await;
    let database = postgres::database(server.url());
    execute(&database, "CREATE TABLE orders (id BIGINT UNIQUE INITIALLY DEFERRED)").await?;
    let mut rival = database.begin().await?;
    rival.execute("INSERT INTO orders VALUES (1)", &[]).await?;
    let mut tx = database.begin().await?;
    tx.execute("INSERT INTO orders VALUES (1)", &[]).await?;
    tx.execute("SET LOCAL lock_timeout = 10", &[]).await?;
    ensure!(tx.commit().await.map_err(|error| error.kind()) == Err(ErrorKind::Store));
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn crash_during_claim_of_duplicate_is_reported_as_crash() -> Result<()> {
    let server = PostgresDatabase::create().await;
    let (database, set) = quirky(server.url());
    let inbox = PortableInbox::new(database);
    inbox.create_table_if_absent().await?;
    inbox.try_claim("key").await?;
    set(Quirk::CrashesBeforeQuery);
    let error = inbox.try_claim("key").await.err().context("it fails")?;
    ensure!(error.to_string().contains("has crashed"), "{error}");
    Ok(())
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn writer_that_rolls_back_leaves_read_only_session() -> Result<()> {
    let server = MariaDbDatabase::create().await;
    let database = mariadb::database(server.url()).max_connections(1);
    execute(&database, "CREATE TABLE orders (id BIGINT)").await?;
    execute(&database, "SET SESSION TRANSACTION READ ONLY").await?;
    let mut tx = database.begin().await?;
    ensure!(tx.execute("INSERT INTO orders VALUES (1)", &[]).await.is_err());
    tx.rollback().await?;
    Ok(execute(&database, "INSERT INTO orders VALUES (1)").await?)
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn log_inside_call_keeps_its_span() -> Result<()> {
    let server = PostgresDatabase::create().await;
    let (log, _guard) = testkit::logs::of_this_thread();
    let mut tx = postgres::database(server.url()).begin().await?;
    let call = tx.call(async |_| {
        tracing::info!("booking");
        Ok(())
    });
    call.instrument(tracing::info_span!("checkout")).await?;
    ensure!(log.lines_with(&["checkout", "booking"]).len() == 1);
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn client_that_commits_half_a_transaction_fails_suite() -> Result<()> {
    let server = PostgresDatabase::create().await;
    let (database, set) = quirky(server.url());
    set(Quirk::RestartsTransactionAfterError);
    let error = conformance::portable(&database).await.err().context("it fails")?;
    ensure!(error.to_string().contains("an error handled inside `call`"), "{error}");
    Ok(())
}
