//! Three replicas fill a search index, through a deploy and a kill.

use std::{cell::Cell, collections::BTreeSet, env, fs, process, time::Duration};

use acemq::OutboxRelay;
use anyhow::{Context as _, Result};
use serde_json::Value;
use testkit::{BrokerVersion, Fleet, PostgresDatabase, Signal, VirtualHost, eventually};
use tokio::time::interval;

use super::{
    DEADLINE,
    search::{rejection, subscribe},
    shop::Shop,
};

const PRODUCTS: i64 = 20_000;

async fn replica(broker: &str, database: &str) -> Result<()> {
    let Shop { mq, pool, outbox } = Shop::connect(broker, database).await?;
    let client = mq.clone();
    let start = async move {
        let search = subscribe(&client, &pool).await?;
        let relay = OutboxRelay::builder(&client, outbox).start();
        fs::write(process::id().to_string(), "")?;
        anyhow::Ok((search, relay))
    };
    Ok(mq.run_until_signal().starting(start).await?)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; needs RabbitMQ and PostgreSQL"]
#[expect(clippy::panic_in_result_fn, reason = "an assertion fails the test")]
async fn backfill_through_deploy_and_kill_leaves_index_equal_to_source() -> Result<()> {
    if let (Ok(broker), Ok(database)) = (env::var("COPY_BROKER"), env::var("COPY_DATABASE")) {
        return replica(&broker, &database).await;
    }
    let (host, database) =
        (VirtualHost::create(BrokerVersion::V4).await, PostgresDatabase::create().await);
    let shop = Shop::connect(&host.url(), database.url()).await?;
    shop.create(PRODUCTS).await?;
    let command = || {
        let mut command = testkit::rerun_this_test();
        command.env("COPY_BROKER", host.url()).env("COPY_DATABASE", database.url());
        command
    };
    let mut fleet = Fleet::new(DEADLINE);
    fleet.start([command(), command(), command()]).await;
    let count = async |query: &'static str| -> i64 {
        sqlx::query_scalar(query).fetch_one(&shop.pool).await.unwrap()
    };

    let (changes, is_deployed) = (Cell::new(0), Cell::new(false));
    let traffic = async {
        let mut ticks = interval(Duration::from_millis(20));
        while !is_deployed.get() {
            ticks.tick().await;
            changes.update(|count| count + 1);
            // Every other change is of one of ten busy products.
            let range = if changes.get() % 2 == 0 { 20 } else { PRODUCTS };
            shop.change(changes.get() * 7_919 % range + 1, changes.get() / 3).await?;
        }
        Ok(())
    };
    let deploy = async {
        for (step, signal) in (1..).zip([Signal::TERM, Signal::TERM, Signal::TERM, Signal::KILL]) {
            let indexed = async || count("SELECT count(*) FROM documents").await >= step * 2_500;
            eventually("the backfill advances", DEADLINE, indexed).await;
            fleet.start([command()]).await;
            fleet.stop_oldest(signal).await;
        }
        is_deployed.set(true);
        Ok(())
    };
    tokio::try_join!(shop.backfill("search"), traffic, deploy)?;

    let rejected = BTreeSet::from_iter((1..=PRODUCTS).filter(|id| rejection(*id).is_some()));
    eventually("only the rejected products differ", DEADLINE, async || {
        shop.stale().await.unwrap().iter().eq(&rejected)
    })
    .await;
    let dead_products = async || -> Result<BTreeSet<i64>> {
        let mut ids = BTreeSet::new();
        for letter in shop.mq.peek("search.dlq").limit(u64::MAX).messages().await? {
            let id = serde_json::from_slice::<Value>(letter.body())?["id"].as_i64();
            let (id, reason) = (id.context("no id")?, letter.reason().unwrap_or_default());
            assert!(rejection(id).is_some_and(|own| reason.ends_with(&own)), "{id}: {reason}");
            ids.insert(id);
        }
        Ok(ids)
    };
    let are_dead = async || dead_products().await.unwrap() == rejected;
    eventually("each rejected product is a dead letter", DEADLINE, are_dead).await;
    fleet.shut_down().await;

    let (events, requests) =
        (PRODUCTS + changes.get(), count("SELECT last_value FROM requests").await);
    println!("{requests} requests for {events} events");
    // A live change may have a request to itself, but a batch that is split takes a hundred.
    assert!(requests < PRODUCTS / 20 + 2 * changes.get(), "{requests} requests");
    Ok(shop.mq.close().await?)
}
