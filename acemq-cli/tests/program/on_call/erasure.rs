//! Runs the commands of "Erasing a person's data", as the page has them.

use std::{error::Error, fs, process::Command, time::Duration};

use acemq::{HandlerError, Message, OutboxRelay, RetryPolicy, Saga, consume::Router};
use acemq_sql::{PostgresOutbox, PostgresSagaStore};
use testkit::{BrokerVersion, VirtualHost, eventually};

use super::{PATIENCE, Site};
use crate::{database::Database, support::Run as _};

const PAGE: &str = include_str!("../../../../docs/operations/erasure.md");

fn lines_with(start: &str) -> impl Iterator<Item = &str> {
    PAGE.lines().map(str::trim).filter(move |line| line.starts_with(start))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and PostgreSQL"]
#[expect(clippy::panic_in_result_fn, reason = "an assertion fails the test")]
async fn runbook_erases_one_person_and_keeps_the_other() -> Result<(), Box<dyn Error>> {
    let (host, database) =
        (VirtualHost::create(BrokerVersion::V4).await, Database::postgres().await);
    let site = Site { database: database.url.clone(), ..Site::managed(&host, "billing").await };
    let (mq, pool) = (&site.mq, sqlx::PgPool::connect(&database.url).await?);
    let (outbox, sagas) = (PostgresOutbox::new(pool.clone()), PostgresSagaStore::new(pool.clone()));
    outbox.create_table_if_absent().await?;
    sagas.create_table_if_absent().await?;
    let fail = async |message: Message<String>| match message.payload().ends_with("retried") {
        true => Err::<(), _>(HandlerError::from("later")),
        false => Err(acemq::fatal("never").into()),
    };
    let billing = mq.subscribe("billing", Router::new().on("billing", fail));
    let _billing = billing.retry(RetryPolicy::fixed(2, Duration::from_hours(1))).await?;
    let welcome = async |name: String, _| Ok::<_, HandlerError>(name);
    let signup =
        Saga::durable("signup", sagas).external_action("welcome", welcome).pivot().build()?;
    let claims = tempfile::tempdir()?;

    let publisher = mq.publisher::<String>("", "billing");
    for (person, id) in [("customer-17", "record"), ("customer-28", "other")] {
        let name = person.to_owned();
        let mut tx = pool.begin().await?;
        outbox.add(&mut tx, &publisher.record(&name).id(format!("{id}-1")).await?).await?;
        let later = publisher.record(&name).id(format!("{id}-2")).after(Duration::from_hours(1));
        outbox.add(&mut tx, &later.await?).await?;
        tx.commit().await?;
        publisher.send(&format!("{person} is retried")).await?;
        mq.send_to_queue("billing.parked", person).await?;
        assert!(signup.run(person, &name).await?.is_complete());
        fs::write(claims.path().join(id), person)?;
    }
    OutboxRelay::builder(mq, outbox).build().drain().await?;
    for queue in ["billing.dlq", "billing.parked", "billing.retry.quorum.1h"] {
        site.holds(queue, 2).await;
    }
    let trace = lines_with("acemq trace").next().unwrap().trim_start_matches("acemq ");
    let found = |person| site.command(&trace.replace("customer-17", person)).arg("--json").ended();
    // Two records, a retry, a parked message, a saga and the summary.
    let has_all = |person| {
        let traced = found(person);
        eprintln!("{}{}", traced.text(), traced.stderr);
        traced.objects().len() == 6
    };
    eventually("the trace finds it all", PATIENCE, async || has_all("customer-17")).await;

    for line in lines_with("acemq ").filter(|line| line.contains("discard")) {
        site.ends(0, line.trim_start_matches("acemq "));
    }
    for statement in lines_with("DELETE") {
        database.run(statement).await;
    }
    let search = lines_with("grep").next().unwrap().replace("/mnt/claims", ".");
    assert!(Command::new("sh").args(["-c", &search]).current_dir(&claims).status()?.success());

    let left = found("customer-17");
    assert!(left.objects().iter().all(|it| it["kind"] == "summary"), "{}", left.text());
    eventually("the other is kept", PATIENCE, async || has_all("customer-28")).await;
    assert_eq!(["record", "other"].map(|file| claims.path().join(file).exists()), [false, true]);
    Ok(())
}
