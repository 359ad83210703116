//! Rows that another language inserts with the statements of the relay's page.

use std::time::{Duration, UNIX_EPOCH};

use acemq::{HandlerError, Message};
use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, Connection as _, MySqlConnection, PgConnection, SqliteConnection};

use super::{PATIENCE, relay};
use crate::{
    broker::on_every_broker,
    database::{Database, Kind},
    support::Run as _,
};

const PAGE: &str = include_str!("../../../../docs/operations/relay.md");
const ROWS: u32 = 50;
const KEY: &str = "order/17";

/// The SQL blocks whose first line has this text.
fn blocks(title: &str) -> impl Iterator<Item = &'static str> {
    let blocks = PAGE.split("```sql\n").skip(1).filter_map(|rest| rest.split("```").next());
    blocks.filter(move |sql| sql.lines().next().is_some_and(|line| line.contains(title)))
}

fn documented(title: &str) -> &'static str {
    blocks(title).next().expect(title)
}

fn documented_stamp(database: &str) -> &'static str {
    blocks(database).find(|sql| sql.starts_with("-- The stamp")).expect(database)
}

/// Inserts the bodies from 0 in one transaction. Their ids sort the other way. The second half has
/// the ordering key `KEY`, whose stamp is ahead of the clock and about to carry into the seconds.
async fn insert(database: &Database, queue: &str, headers: &Value) {
    macro_rules! through {
        ($connection:ty, $name:literal) => {{
            let mut connection = <$connection>::connect(&database.url).await.unwrap();
            let mut transaction = connection.begin().await.unwrap();
            let ahead =
                "INSERT INTO acemq_outbox_keys VALUES ('order/17', '2100-01-01 23:59:59.999990')";
            sqlx::raw_sql(ahead).execute(&mut *transaction).await.unwrap();
            let mut keyed = documented("The record").to_owned();
            if $name != "PostgreSQL" {
                keyed = (1..=6).fold(keyed, |sql, number| sql.replace(&format!("${number}"), "?"));
            }
            for number in 0..ROWS {
                let has_key = number >= ROWS / 2;
                let mut headers = headers.clone();
                if has_key {
                    headers["x-acemq-ordering-key"] = KEY.into();
                    let stamp = sqlx::query(documented_stamp($name)).bind(KEY);
                    stamp.execute(&mut *transaction).await.unwrap();
                }
                let sql = if has_key { &*keyed } else { documented($name) };
                let insert = sqlx::query(AssertSqlSafe(sql)).bind(format!("{:02}", ROWS - number));
                let insert = insert.bind("").bind(queue).bind(number.to_string());
                let insert = insert.bind(headers.to_string());
                let insert = if has_key { insert.bind(KEY) } else { insert };
                insert.execute(&mut *transaction).await.unwrap();
            }
            transaction.commit().await.unwrap();
        }};
    }
    match database.kind {
        Kind::Postgres(_) => through!(PgConnection, "PostgreSQL"),
        Kind::MariaDb(_) => through!(MySqlConnection, "MariaDB"),
        Kind::MySql(_) => through!(MySqlConnection, "MySQL"),
        Kind::Sqlite(_) => through!(SqliteConnection, "SQLite"),
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ, PostgreSQL, MariaDB and MySQL"]
async fn documented_insert_keeps_order_and_sets_properties() {
    let headers = json!({
        "x-acemq-type": "order.placed",
        "x-acemq-property-priority": 7,
        "x-acemq-property-expiration": 600_000,
        "x-acemq-property-timestamp": 1_800_000_000,
        "x-acemq-property-type": "OrderPlaced",
        "x-acemq-property-correlation-id": "checkout",
        "x-acemq-property-app-id": "shop",
        "x-acemq-property-cluster-id": "east",
    });
    on_every_broker("relay", async |broker| {
        for database in Database::all().await {
            database.with_table().await;
            insert(&database, &broker.queue, &headers).await;
            relay(&broker, &database, ["--once"]).ended().done();

            let (sender, mut received) = tokio::sync::mpsc::unbounded_channel();
            let handler = move |message: Message<u32>| {
                std::future::ready(
                    sender.send(message).map_err(|_| HandlerError::from(acemq::fatal("ended"))),
                )
            };
            let consumer = broker.mq.consumer(&*broker.queue).start(handler).await.unwrap();
            for number in 0..ROWS {
                let next = tokio::time::timeout(PATIENCE, received.recv());
                let message = next.await.unwrap().unwrap();
                assert_eq!(*message.payload(), number, "{}", database.url);
                assert_eq!(message.id(), format!("{:02}", ROWS - number));
                assert_eq!(message.envelope().message_type(), "order.placed");
                let set = message.properties();
                assert_eq!(set.priority(), Some(7));
                // Its seconds in the outbox are deducted.
                let left = Duration::from_secs(540)..=Duration::from_secs(600);
                assert!(left.contains(&set.expiration().unwrap()), "{set:?}");
                assert_eq!(set.timestamp(), Some(UNIX_EPOCH + Duration::from_secs(1_800_000_000)));
                assert_eq!(
                    [set.message_type(), set.correlation_id(), set.app_id(), set.cluster_id()],
                    ["OrderPlaced", "checkout", "shop", "east"].map(Some)
                );
            }
            consumer.close().await.unwrap();
        }
    })
    .await;
}
