//! Publishing records again.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use acemq::outbox::{OutboxStore, store::RecordClaim};
use tokio::sync::Notify;

use super::{
    add,
    database::{self, Database, Outbox, RAILS},
    placed,
};
use crate::support::{claim, ids};

const HOUR: Duration = Duration::from_secs(3_600);

/// A time on 1 January 2020.
fn time(second: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(1_577_836_800 + second)
}

/// A row that was published at its last attempt. The times are seconds for [`time`].
fn row(id: &str, exchange: &str, key: &str, created: u64, published: u64) -> String {
    let [created, published] = [created, published]
        .map(|second| format!("'2020-01-01 00:{:02}:{:02}.000000'", second / 60, second % 60));
    format!("('{id}', '{exchange}', '{key}', '', 'utf-8', '', '{{}}', {created}, {published}, 9)")
}

async fn insert(database: &Database, rows: &[String]) {
    let columns = "id, exchange_name, routing_key, body, body_encoding, content_type, headers, \
                   created_at, published_at, attempts";
    let rows = rows.join(", ");
    database.execute(&format!("INSERT INTO acemq_outbox ({columns}) VALUES {rows}")).await;
}

/// Publishes the backlog, and returns its ids.
async fn publish(outbox: &Outbox) -> Vec<String> {
    let claimed = claim(outbox, 5_000).await;
    let claims: Vec<RecordClaim> = claimed.iter().map(|record| record.claim().clone()).collect();
    outbox.mark_published(&claims).await.unwrap();
    ids(&claimed).into_iter().map(str::to_owned).collect()
}

// promise: OB-36
#[database::test]
async fn filters_select_same_records_in_repeated_runs() {
    let database = Database::create().await;
    for statement in RAILS {
        database.execute(statement).await;
    }
    let outbox = Outbox::new(database.pool_of_one().await);
    let rows = [
        row("early", "shop", "placed", 1, 9),
        row("backlog", "shop", "placed", 2, 30),
        row("first", "shop", "placed", 9, 10),
        row("other-key", "shop", "paid", 11, 11),
        row("other-exchange", "", "placed", 12, 12),
        row("late", "shop", "placed", 20, 20),
    ];
    insert(&database, &rows).await;
    add(&database, &outbox, &[placed("timer").await.after(HOUR)]).await;

    let lost = outbox.republish(time(10)).until(time(20)).exchange("shop").routing_key("placed");
    for _ in 0..2 {
        let preview = lost.preview().await.unwrap();
        assert_eq!(preview.records, 2);
        assert_eq!([preview.oldest, preview.kept_since], [Some(time(2)), Some(time(9))]);
        assert_eq!(outbox.pending_count().await.unwrap(), 0);

        assert_eq!(lost.run(drop).await.unwrap(), 2);
        assert_eq!(lost.run(drop).await.unwrap(), 0, "they are already waiting");
        assert_eq!(outbox.entries(&["first"]).await.unwrap()[0].attempts, 0);
        assert_eq!(publish(&outbox).await, ["backlog", "first"]);
    }
    let all = || outbox.republish(UNIX_EPOCH - HOUR).until(time(1 << 40));
    assert_eq!(all().routing_key("' OR '$1?' <> '\\").run(drop).await.unwrap(), 0);
    assert_eq!(all().exchange("").run(drop).await.unwrap(), 1);
    assert_eq!(all().run(drop).await.unwrap(), 5);
    assert_eq!(outbox.counts().await.unwrap().scheduled, 1);
}

// promise: OB-36
#[database::test]
async fn interrupted_run_returns_oldest_first_and_rerun_finishes() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    // The publish times are out of order, and more than a batch of records share one age.
    let mut rng = fastrand::Rng::with_seed(1);
    let age = |n| if (900..2_100).contains(&n) { 900 } else { n };
    let rows = (0..2_500).map(|n| row(&format!("{n:04}"), "", "", age(n), rng.u64(2_500..3_000)));
    insert(&database, &rows.collect::<Vec<_>>()).await;

    let lost = outbox.republish(UNIX_EPOCH);
    let has_progressed = Notify::new();
    tokio::select! {
        biased;
        () = has_progressed.notified() => {}
        ended = lost.run(|_| has_progressed.notify_one()) => panic!("not interrupted: {ended:?}"),
    }
    assert_eq!(outbox.pending_count().await.unwrap(), 1_000);
    assert_eq!(
        database.count("acemq_outbox WHERE published_at IS NULL AND id < '1000'").await,
        1_000
    );

    let mut totals = Vec::new();
    assert_eq!(lost.run(|total| totals.push(total)).await.unwrap(), 1_500);
    assert_eq!(totals, [1_000, 1_100, 1_500]);
    assert_eq!(outbox.pending_count().await.unwrap(), 2_500);
}

// promise: OB-36
#[database::test]
async fn running_relay_publishes_each_record_once_in_order() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let expected: Vec<_> = (0..2_100).rev().map(|n| format!("{n:04}")).collect();
    let rows = expected.iter().zip(0..).map(|(id, n)| row(id, "", "", n, 3_500 - n / 2));
    insert(&database, &rows.collect::<Vec<_>>()).await;

    let lost = outbox.republish(UNIX_EPOCH);
    let (progress, mut batches) = tokio::sync::mpsc::unbounded_channel();
    let relay = async {
        let mut published = Vec::new();
        while batches.recv().await.is_some() {
            published.extend(publish(&outbox).await);
        }
        published
    };
    let (total, published) = tokio::join!(lost.run(move |it| progress.send(it).unwrap()), relay);
    assert_eq!(total.unwrap(), 2_100);
    assert_eq!(published, expected);
}
