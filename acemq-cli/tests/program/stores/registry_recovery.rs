//! Runs the recovery page's statements and commands for a restored schema registry.

#![expect(clippy::unwrap_used, reason = "the steps of one test")]

use std::{fs, time::Duration};

use acemq::{
    Client, Consumer, Message, Queue, Topology,
    codec::Avro,
    schema::{RegisteredSchema, SchemaFormat, SchemaRegistry as _, SharedSchemaRegistry},
};
use acemq_sql::SqlSchemaRegistry;
use serde::{Deserialize, Serialize};
use sqlx::{MySqlPool, PgPool, SqlitePool};
use testkit::{BrokerVersion, VirtualHost, eventually};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use crate::{
    database::{Database, Kind},
    support::{Run as _, acemq},
};

const RUNBOOK: &str = include_str!("../../../../docs/operations/recovery.md");
const WAIT: Duration = Duration::from_secs(60);

#[derive(Debug, PartialEq, Deserialize, Serialize)]
struct Order {
    payer: String,
    payee: String,
}

fn order(payer: &str) -> Order {
    Order { payer: payer.to_owned(), payee: "shop".to_owned() }
}

/// The schema of a release. From the eighth on, the fields are in the other order.
fn schema(release: u32) -> String {
    let [first, second] = if release < 8 { ["payer", "payee"] } else { ["payee", "payer"] };
    format!(
        r#"{{"type": "record", "name": "shop.Order", "doc": "{release}", "fields": [
            {{"name": "{first}", "type": "string"}}, {{"name": "{second}", "type": "string"}}]}}"#
    )
}

/// The registry of a process that has just started.
async fn registry(Database { url, kind }: &Database) -> SharedSchemaRegistry {
    match kind {
        Kind::Sqlite(_) => SharedSchemaRegistry::new(SqlSchemaRegistry::new(
            SqlitePool::connect(url).await.unwrap(),
        )),
        Kind::Postgres(_) => {
            SharedSchemaRegistry::new(SqlSchemaRegistry::new(PgPool::connect(url).await.unwrap()))
        }
        Kind::MariaDb(_) | Kind::MySql(_) => SharedSchemaRegistry::new(SqlSchemaRegistry::new(
            MySqlPool::connect(url).await.unwrap(),
        )),
    }
}

async fn consume(mq: &Client, avro: Avro, orders: UnboundedSender<Order>) -> Consumer {
    let handle = move |order: Message<Order>| {
        orders.send(order.into_payload()).unwrap();
        async { Ok::<_, acemq::HandlerError>(()) }
    };
    mq.consumer::<Order>("orders").codec(avro).start(handle).await.unwrap()
}

async fn wait_until_parked(mq: &Client, count: u64) {
    let parked = async || mq.inspect_queue("orders.parked").await.unwrap().unwrap().messages;
    eventually("the messages are parked", WAIT, async || parked().await == count).await;
}

/// Who gives out the ids of the registry.
#[derive(Clone, Copy)]
enum Ids {
    Derived,
    /// As AceMQ for Java and acemq 0.1 do.
    Counted,
}

async fn register(database: &Database, release: u32, ids: Ids) {
    let schema = schema(release);
    match ids {
        Ids::Derived => {
            let registry = registry(database).await;
            registry.register("shop.Order", &SchemaFormat::Avro, &schema).await.unwrap();
        }
        Ids::Counted => {
            let fingerprint = RegisteredSchema::fingerprint(&schema);
            let register = format!(
                "UPDATE acemq_schema_registry_seq SET last_id = last_id + 1; \
                 INSERT INTO acemq_schema_registry SELECT last_id, '{fingerprint}', 'avro', \
                 'shop.Order', '{schema}', '2026-09-26 00:00:00' FROM acemq_schema_registry_seq"
            );
            database.run(&register).await;
        }
    }
}

async fn follow_runbook(database: &Database, ids: Ids) {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("order.avsc"), schema(7)).unwrap();
    let is_ours = |section: &&str| section.starts_with("The schema registry was restored");
    let section = RUNBOOK.split("\n## ").find(is_ours).unwrap();
    let steps = match ids {
        Ids::Derived => section.split_once("### Counted ids").unwrap().0,
        Ids::Counted => section,
    };
    for line in steps.lines().map(str::trim) {
        if let Some(line) = line.strip_prefix("acemq ") {
            database.command(line).current_dir(&folder).ended().done();
        } else if line.starts_with("UPDATE ") {
            database.run(line).await;
        }
    }
}

async fn restore_and_replay(ids: Ids) {
    for database in Database::all().await {
        let host = VirtualHost::create(BrokerVersion::V4).await;
        let mq = acemq::connect(host.url()).await.unwrap();
        mq.declare(&Topology::new().queue(Queue::new("orders"))).await.unwrap();
        database.migrate("schemas").await;
        for release in 1..=7 {
            register(&database, release, ids).await;
        }
        for (release, payer) in [(2, "lost"), (7, "restored")] {
            let avro = Avro::registered(&schema(release), registry(&database).await).unwrap();
            mq.publisher("", "orders").codec(avro).send(&order(payer)).await.unwrap();
        }

        // The backup has only the first schema. A consumer that runs too early parks both orders.
        let first = RegisteredSchema::fingerprint(&schema(1));
        database
            .run(&format!("DELETE FROM acemq_schema_registry WHERE fingerprint <> '{first}'"))
            .await;
        database.run("UPDATE acemq_schema_registry_seq SET last_id = 1").await;
        let (sender, mut orders) = unbounded_channel();
        let avro = Avro::registered(&schema(1), registry(&database).await).unwrap();
        let consumer = consume(&mq, avro, sender.clone()).await;
        wait_until_parked(&mq, 2).await;
        consumer.close().await.unwrap();

        follow_runbook(&database, ids).await;

        // With the id of the second release, this schema would swap payer and payee.
        register(&database, 8, ids).await;
        let avro = Avro::registered(&schema(8), registry(&database).await).unwrap();
        let mut replay = acemq(["dlq", "replay", "orders.parked", "--no-management"]);
        replay.env("ACEMQ_URL", host.url()).ended().done();
        let _consumer = consume(&mq, avro, sender).await;
        let handled = tokio::time::timeout(WAIT, orders.recv()).await.unwrap();
        assert_eq!(handled, Some(order("restored")));
        wait_until_parked(&mq, 1).await;
        mq.close().await.unwrap();
        assert!(orders.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ, PostgreSQL, MariaDB and MySQL"]
async fn schema_registered_again_after_restore_gets_its_former_id() {
    restore_and_replay(Ids::Derived).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ, PostgreSQL, MariaDB and MySQL"]
async fn runbook_restores_counted_id_and_never_reuses_lost_one() {
    restore_and_replay(Ids::Counted).await;
}
