//! Follows the tutorial on RabbitMQ and PostgreSQL, with the page's own programs and SQL.

use std::{
    fs::{self, File},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use sqlx::PgPool;
use testkit::{OwnBroker, PostgresDatabase, Signal, eventually};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
    time::timeout,
};

const CREATE_TABLES: &str = include_str!(concat!(env!("OUT_DIR"), "/guide_tutorial-1.sql"));
const PUBLISH_AGAIN: &str = include_str!(concat!(env!("OUT_DIR"), "/guide_tutorial-2.sql"));
const CHARGES: &str = include_str!(concat!(env!("OUT_DIR"), "/guide_tutorial-3.sql"));
const DEADLINE: Duration = Duration::from_secs(90);

async fn succeeds(mut child: Child) -> Result<()> {
    let status = timeout(DEADLINE, child.wait()).await??;
    ensure!(status.success(), "the program ended with {status}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn tutorial_charges_each_order_once() -> Result<()> {
    let database = PostgresDatabase::create().await;
    let mut broker = OwnBroker::start().await;
    let url = broker.url();
    let log = tempfile::NamedTempFile::new()?;
    let warnings = || -> Vec<String> {
        let log = fs::read_to_string(&log).unwrap_or_default();
        // On a busy machine, sqlx warns about slow statements.
        let is_ours = |line: &&str| line.contains("WARN") && !line.contains("sqlx");
        log.lines().filter(is_ours).map(str::to_owned).collect()
    };
    let spawn = |program: &str, arguments: &[&str]| {
        Command::new(program)
            .args(arguments)
            .env("ACEMQ_URL", &url)
            .env("DATABASE_URL", database.url())
            .stdout(Stdio::piped())
            .stderr(File::options().append(true).open(&log)?)
            .kill_on_drop(true)
            .spawn()
    };
    let order = |id, cents| spawn(env!("CARGO_BIN_EXE_tutorial-order"), &[id, cents]);
    let pool = PgPool::connect(database.url()).await?;
    sqlx::raw_sql(CREATE_TABLES).execute(&pool).await?;
    let all_marked = async || {
        let pending = sqlx::query("SELECT 1 FROM acemq_outbox WHERE published_at IS NULL");
        pending.fetch_all(&pool).await.is_ok_and(|rows| rows.is_empty())
    };

    succeeds(order("o-1", "4250")?).await?;
    let mut billing = spawn(env!("CARGO_BIN_EXE_tutorial-billing"), &[])?;
    let mut lines = BufReader::new(billing.stdout.take().context("no stdout")?).lines();
    let mut billing_prints = async |expected: &str| {
        let line = timeout(DEADLINE, lines.next_line()).await.context(expected.to_owned())??;
        ensure!(line.as_deref() == Some(expected), "expected {expected:?}, got {line:?}");
        Ok(())
    };
    billing_prints("waiting for orders").await?;
    let relay = spawn(env!("CARGO_BIN_EXE_tutorial-relay"), &[])?;
    billing_prints("charging o-1").await?;
    eventually("the record is marked", DEADLINE, &all_marked).await;
    ensure!(warnings().is_empty(), "{:#?}", warnings());

    sqlx::raw_sql(PUBLISH_AGAIN).execute(&pool).await?;
    succeeds(order("o-2", "-5")?).await?;
    eventually("both records are marked", DEADLINE, &all_marked).await;
    let mq = acemq::connect(&url).await?;
    let rejected = async || {
        let letters = mq.peek("billing.dlq").messages().await.unwrap_or_default();
        letters.iter().any(|letter| String::from_utf8_lossy(letter.body()).contains("o-2"))
    };
    eventually("the poison message is dead-lettered", DEADLINE, rejected).await;
    let is_logged = async || warnings().iter().any(|line| line.contains("negative amount"));
    eventually("the dead letter is logged", DEADLINE, is_logged).await;
    mq.close().await?;

    broker.stop().await;
    succeeds(order("o-3", "990")?).await?;
    broker.restart().await;
    billing_prints("charging o-3").await?;

    for child in [relay, billing] {
        testkit::signal(child.id().context("ended early")?, Signal::INT);
        succeeds(child).await?;
    }
    billing_prints("duplicates skipped: 1").await?;
    let mut charges: Vec<(String, i64)> = sqlx::query_as(CHARGES).fetch_all(&pool).await?;
    charges.sort();
    ensure!(charges == [("o-1".into(), 4_250), ("o-3".into(), 990)], "{charges:?}");
    pool.close().await;
    Ok(())
}
