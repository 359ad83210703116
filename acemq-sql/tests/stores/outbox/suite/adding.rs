use std::time::Duration;

use acemq::outbox::OutboxStore;
use acemq_sql::RecordState;

use super::{
    add,
    database::{self, Database},
};
use crate::support::{claim, ids, record, record_with_body};

// promise: OB-1
#[database::test]
async fn record_commits_or_rolls_back_with_transaction() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    database.execute("CREATE TABLE orders (id VARCHAR(20) PRIMARY KEY)").await;

    let mut transaction = database.pool.begin().await.unwrap();
    sqlx::query("INSERT INTO orders VALUES ('kept')").execute(&mut *transaction).await.unwrap();
    outbox.add(&mut transaction, &record("kept")).await.unwrap();
    transaction.commit().await.unwrap();

    let mut transaction = database.pool.begin().await.unwrap();
    sqlx::query("INSERT INTO orders VALUES ('lost')").execute(&mut *transaction).await.unwrap();
    outbox.add(&mut transaction, &record("lost")).await.unwrap();
    transaction.rollback().await.unwrap();

    assert_eq!(database.count("orders").await, 1);
    assert_eq!(ids(&claim(&outbox, 10).await), ["kept"]);
}

// promise: OB-2, OB-3
#[database::test]
async fn add_leaves_transaction_open_and_uncommitted() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let mut transaction = database.pool.begin().await.unwrap();
    outbox.add(&mut transaction, &record("a")).await.unwrap();
    assert_eq!(outbox.pending_count().await.unwrap(), 0, "not committed by adding");
    assert!(claim(&outbox, 10).await.is_empty());
    outbox.add(&mut transaction, &record("b")).await.unwrap();
    transaction.commit().await.unwrap();
    assert_eq!(outbox.pending_count().await.unwrap(), 2);
}

// promise: OB-18
#[database::test]
async fn duplicate_add_is_ignored_and_keeps_transaction() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    add(&database, &outbox, &[record("a")]).await;
    let mut transaction = database.pool.begin().await.unwrap();
    outbox.add(&mut transaction, &record("a")).await.unwrap();
    outbox.add_all(&mut transaction, &[record("b"), record("a"), record("b")]).await.unwrap();
    transaction.commit().await.unwrap();
    let mut claimed = claim(&outbox, 10).await;
    claimed.sort_by(|a, b| a.claim().id().cmp(b.claim().id()));
    assert_eq!(ids(&claimed), ["a", "b"]);
}

// promise: BX-11
#[database::test]
async fn record_ids_are_case_accent_and_space_sensitive() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let names = ["A1", "a1", "A1 ", "Á1", "A\u{301}1", "Ａ１"];
    add(&database, &outbox, &names.map(record)).await;
    let claimed = claim(&outbox, 10).await;
    assert_eq!(ids(&claimed), names);
    outbox.mark_published(&[claimed[1].claim().clone()]).await.unwrap();
    assert_eq!(outbox.pending_count().await.unwrap(), 5);
}

#[database::test]
async fn add_all_spans_multiple_statements() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let records: Vec<_> = (0..2_345).map(|n| record(&format!("r{n}"))).collect();
    add(&database, &outbox, &records).await;
    assert_eq!(outbox.pending_count().await.unwrap(), 2_345);
}

#[database::test]
async fn add_all_stores_the_same_records_as_add() {
    let bodies: [&[u8]; 8] = [
        b"",
        b"NULL",
        b"{a,b}",
        br#"{"a": "\"}"#,
        b"it's ? # $1",
        b" \n",
        b"\xff\0",
        "ü€".as_bytes(),
    ];
    let numbered = |(n, body)| record_with_body(&format!("{} ?#$'\"", 9 - n), body);
    let mut records: Vec<_> = bodies.into_iter().enumerate().map(numbered).collect();
    // A repeat within the call is ignored, even if its body differs.
    records.insert(3, record_with_body(records[0].id(), b"again"));
    let mut stored = Vec::new();
    for per_call in [1, records.len()] {
        let database = Database::create().await;
        let outbox = database.outbox().await;
        for records in records.chunks(per_call) {
            add(&database, &outbox, records).await;
        }
        let claimed = claim(&outbox, 99).await;
        stored.push(Vec::from_iter(claimed.iter().map(|claim| claim.content().unwrap().clone())));
    }
    drop(records.remove(3));
    assert_eq!(stored, [records.clone(), records]);
}

#[database::test]
async fn calls_for_many_ids_match_those_for_one() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    add(
        &database,
        &outbox,
        &[record("claimed"), record_with_body("binary", b"\xff"), record("text")],
    )
    .await;
    assert_eq!(ids(&claim(&outbox, 1).await), ["claimed"]);
    let all = ["claimed", "binary", "text", "unknown"];

    let mut states = outbox.states_of(&all).await.unwrap();
    states.sort_by_key(|state| *state != RecordState::Claimed);
    assert_eq!(states, [RecordState::Claimed, RecordState::Waiting, RecordState::Waiting]);
    let entries = outbox.entries_without_bodies(&all).await.unwrap();
    assert_eq!(entries.len(), 3);
    for entry in entries {
        let whole = outbox.entries(&[&entry.id]).await.unwrap().remove(0).record.unwrap();
        let record = entry.record.unwrap();
        assert!(record.body().is_empty());
        assert_eq!(record.headers_json(), whole.headers_json());
        assert_eq!(record.created_at(), whole.created_at());
    }
    assert_eq!(outbox.retry_each(&all).await.unwrap(), 0);
    assert_eq!(outbox.discard_each(&all).await.unwrap(), 2);
    assert_eq!(outbox.states_of(&all).await.unwrap(), [RecordState::Claimed]);
}

#[database::test]
async fn exported_statement_inserts_same_row() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let record = record_with_body("a", b"\xff");
    let statement = outbox.statement(&record).await.unwrap();
    let mut query = sqlx::query(sqlx::AssertSqlSafe(statement.sql));
    for value in statement.values {
        query = query.bind(value);
    }
    let mut transaction = database.pool.begin().await.unwrap();
    query.execute(&mut *transaction).await.unwrap();
    transaction.commit().await.unwrap();
    let claimed = claim(&outbox, 1).await;
    assert_eq!(claimed[0].content().unwrap(), &record);
    assert_eq!(claimed[0].content().unwrap().created_at(), record.created_at());
}

// promise: OB-1, OB-27
#[database::test]
async fn add_arms_relay_to_publish_without_poll() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let mq = acemq::connect(format!("memory://{}", testkit::unique("sql"))).await.unwrap();
    mq.declare_queue(&acemq::Queue::new("orders.new")).await.unwrap();
    let hour = Duration::from_secs(3_600);
    let relay = acemq::OutboxRelay::builder(&mq, outbox.clone()).poll(hour).start();
    // The relay's first pass would find the record without a wake-up.
    let is_idle = async || *relay.states().borrow() == acemq::outbox::RelayState::Active;
    testkit::eventually("the first pass is over", Duration::from_secs(30), is_idle).await;
    let placed = mq.publisher::<String>("", "orders.new");

    let kept = placed.record(&"kept".to_owned()).await.unwrap();
    let mut transaction = database.pool.begin().await.unwrap();
    outbox.add(&mut transaction, &kept).await.unwrap();
    transaction.commit().await.unwrap();
    let published = async || relay.published() == 1;
    testkit::eventually("the record is published", Duration::from_secs(30), published).await;

    let lost = placed.record(&"lost".to_owned()).await.unwrap();
    let mut transaction = database.pool.begin().await.unwrap();
    outbox.add(&mut transaction, &lost).await.unwrap();
    transaction.rollback().await.unwrap();
    outbox.wake();
    relay.close().await.unwrap();
    assert_eq!((relay.published(), relay.failed()), (1, 0));
    assert_eq!(outbox.pending_count().await.unwrap(), 0);
    mq.close().await.unwrap();
}
