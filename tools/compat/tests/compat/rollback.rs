//! The previous release runs on the queues and tables that this one creates.

use std::{env, future::ready};

use acemq::{ErrorKind, Message, Saga, pipeline::Pipeline};
use acemq_sql::{SqlDatabase, SqlSagaStore};
use anyhow::{Context as _, Result, ensure};
use sqlx::{MySql, Pool, Postgres, Sqlite};
use testkit::{BrokerOptions, BrokerVersion, MariaDbDatabase, OwnBroker, PostgresDatabase};
use tokio::process::Command;

use crate::{round, service};

#[tokio::test]
#[ignore = "needs the previous release; run scripts/check-rollback"]
async fn previous_release_runs_between_two_runs_of_this_one() -> Result<()> {
    let previous = env::var_os("ACEMQ_PREVIOUS").context("run scripts/check-rollback")?;
    for version in [BrokerVersion::V3, BrokerVersion::V4] {
        let options = BrokerOptions { version, ..BrokerOptions::default() };
        let broker = OwnBroker::start_with(options).await.context("RabbitMQ is required")?;
        let directory = tempfile::tempdir()?;
        let sqlite = format!("sqlite:{}/shop.db?mode=rwc", directory.path().display());
        let postgres = PostgresDatabase::create().await.context("PostgreSQL is required")?;
        let mariadb = MariaDbDatabase::create().await.context("MariaDB is required")?;
        let databases = [&sqlite, postgres.url(), mariadb.url()].join(" ");

        declare_pipeline(&broker.url()).await?;
        round::run(0, &broker.url(), &databases).await?;
        strand::<Sqlite>(&sqlite).await?;
        strand::<Postgres>(postgres.url()).await?;
        strand::<MySql>(mariadb.url()).await?;

        let mut second = Command::new(&previous);
        second.args(["--ignored", "--exact", "round::second"]).kill_on_drop(true);
        second.env("ACEMQ_ROUND_BROKER", broker.url()).env("ACEMQ_ROUND_DATABASES", &databases);
        ensure!(second.status().await?.success(), "the previous release failed on {version:?}");
        round::run(2, &broker.url(), &databases).await?;
    }
    Ok(())
}

/// Creates the pipeline's queues with the presets, which the previous release does not have.
async fn declare_pipeline(url: &str) -> Result<()> {
    let mq = acemq::connect(url).await?;
    let _pipeline = Pipeline::builder(&mq, "fulfilment")
        .step("reserve", async |it: Message<u32>| anyhow::Ok(Some(*it.payload())))
        .last("ship", async |_: Message<u32>| anyhow::Ok(()))
        .start()
        .await?;
    Ok(mq.close().await?)
}

/// Leaves an instance that only the rollback can read.
async fn strand<DB: SqlDatabase>(url: &str) -> Result<()> {
    let pool = Pool::<DB>::connect(url).await?;
    ensure!(
        service::charge(&pool, |_| Ok(()))?.start("stranded", &100).await? == acemq::SagaBegun::New
    );
    let changed = Saga::durable("charge", SqlSagaStore::new(pool));
    let changed = changed.step("card", |_: bool, _| ready(Ok(()))).build()?;
    ensure!(changed.run("stranded", &true).await.is_err_and(|it| it.kind() == ErrorKind::Decode));
    Ok(())
}
