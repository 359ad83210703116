//! The previous release runs on the queues and tables that this one creates.

use std::env;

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
        let broker = OwnBroker::start_with(options).await;
        let directory = tempfile::tempdir()?;
        let sqlite = format!("sqlite:{}/shop.db?mode=rwc", directory.path().display());
        let postgres = PostgresDatabase::create().await;
        let mariadb = MariaDbDatabase::create().await;
        let databases = [&sqlite, postgres.url(), mariadb.url()].join(" ");

        round::run(0, &broker.url(), &databases).await?;
        service::strand(&Pool::<Sqlite>::connect(&sqlite).await?).await?;
        service::strand(&Pool::<Postgres>::connect(postgres.url()).await?).await?;
        service::strand(&Pool::<MySql>::connect(mariadb.url()).await?).await?;

        let second = Command::new(&previous)
            .args(["--ignored", "--exact", "round::on_demand::second"])
            .env("ACEMQ_ROUND_BROKER", broker.url())
            .env("ACEMQ_ROUND_DATABASES", &databases)
            .kill_on_drop(true)
            .status();
        ensure!(second.await?.success(), "the previous release failed on {version:?}");
        round::run(2, &broker.url(), &databases).await?;
    }
    Ok(())
}
