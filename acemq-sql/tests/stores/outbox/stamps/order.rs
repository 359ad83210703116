//! The order of a key's records, whatever the clock does.

use std::slice;

use acemq::{
    ErrorKind, OutboxRecord,
    outbox::RelayOrder::{PerOrderingKey, Strict},
};

use super::{
    HOUR, add, add_before_step, any_event,
    database::{self, Database, Db, Outbox, RAILS},
    event, publish,
};

// promise: OB-37
#[database::test]
async fn every_writer_keeps_order_after_clock_steps_back() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    // The ids are against the order, which breaks ties.
    add_before_step(&database, &outbox, &event("9", "a").await).await;
    let statements = outbox.statements(&event("5", "a").await).await.unwrap();

    let mut transaction = database.pool.begin().await.unwrap();
    outbox.add(&mut transaction, &event("8", "a").await).await.unwrap();
    let batch = [event("7", "a").await, event("6", "a").await];
    outbox.add_all(&mut transaction, &batch).await.unwrap();
    // The second run is a repeat.
    for statement in [statements.clone(), statements].concat() {
        let query = sqlx::query(sqlx::AssertSqlSafe(statement.sql));
        let query = statement.values.into_iter().fold(query, |query, value| query.bind(value));
        query.execute(&mut *transaction).await.unwrap();
    }
    transaction.commit().await.unwrap();
    add(&database.pool, &outbox, &[event("4", "a").await]).await;
    assert_eq!(publish(&outbox, PerOrderingKey).await, ["9", "8", "7", "6", "5", "4"]);
}

#[database::test]
async fn single_statement_is_refused_where_key_needs_two() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let record = event("1", "a").await;
    let statements = outbox.statements(&record).await.unwrap();
    match outbox.statement(&record).await {
        Ok(statement) => {
            assert_eq!(<Db as sqlx::Database>::NAME, "PostgreSQL");
            assert_eq!([statement], *statements);
        }
        Err(error) => {
            assert_eq!((error.kind(), statements.len()), (ErrorKind::Unsupported, 2), "{error}");
            assert!(error.to_string().contains("outbox.statements(&record)"), "{error}");
        }
    }
}

// promise: OB-37
#[database::test]
async fn rails_table_keeps_order_after_clock_steps_back() {
    let database = Database::create().await;
    // Its columns have no zone.
    for statement in RAILS {
        database.execute(statement).await;
    }
    let outbox = database.outbox().await;
    add_before_step(&database, &outbox, &event("3", "a").await).await;
    add(&database.pool, &outbox, &[event("2", "a").await]).await;
    add(&database.pool, &outbox, &[event("1", "a").await, event("0", "a").await]).await;
    add(&database.pool, &outbox, &[event("other", "b").await]).await;
    add(&database.pool, &outbox, &[event("timer", "a").await.after(2 * HOUR)]).await;
    assert_eq!(publish(&outbox, PerOrderingKey).await, ["other", "3", "2", "1", "0"]);
}

// promise: OB-12
#[database::test]
async fn add_all_keeps_slice_order_beside_key_ahead_and_a_repeat() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let known = event("known", "k999").await;
    add_before_step(&database, &outbox, &known).await;
    // Several statements of keys and of records. The key that is ahead sorts last.
    let mut records: Vec<_> = (0..1_100).map(|n| any_event(&format!("k{}", n % 1_000))).collect();
    records.insert(500, event("no key", "").await);
    let (ahead, others): (Vec<_>, Vec<_>) =
        records.iter().partition(|record| record.ordering_key() == Some("k999"));
    let mut with_repeat = records.clone();
    with_repeat.insert(1_050, known.clone());
    add(&database.pool, &outbox, &with_repeat).await;
    let last = event("last", "k0").await;
    add(&database.pool, &outbox, slice::from_ref(&last)).await;
    let expected = [others, vec![&last, &known], ahead].concat();
    let expected: Vec<_> = expected.into_iter().map(OutboxRecord::id).collect();
    assert_eq!(publish(&outbox, Strict).await, expected);
}

// promise: OB-12
#[database::test]
async fn add_all_keeps_slice_order_after_timers_of_one_key() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let batch = [event("3", "b").await, event("2", "").await, event("1", "a").await];
    let mut transaction = database.pool.begin().await.unwrap();
    outbox
        .add_all(&mut transaction, &["b"; 9].map(|key| any_event(key).after(HOUR)))
        .await
        .unwrap();
    outbox.add_all(&mut transaction, &batch).await.unwrap();
    transaction.commit().await.unwrap();
    assert_eq!(publish(&outbox, Strict).await, ["3", "2", "1"]);
}

// promise: OB-37
#[database::test]
async fn add_all_follows_key_that_is_ahead_among_known_keys() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    add(&database.pool, &outbox, &[event("9", "a").await, event("8", "c").await]).await;
    add_before_step(&database, &outbox, &event("7", "b").await).await;
    let batch = [event("6", "c").await, event("5", "b").await, event("4", "a").await];
    add(&database.pool, &outbox, &batch).await;
    add(&database.pool, &outbox, &[event("3", "a").await]).await;
    // The stamp that the same transaction has raised for another key must not carry over.
    let mut transaction = database.pool.begin().await.unwrap();
    outbox.add(&mut transaction, &event("2", "b").await).await.unwrap();
    let others = [event("new", "d").await, event("newer", "e").await];
    outbox.add_all(&mut transaction, &others).await.unwrap();
    transaction.commit().await.unwrap();
    let expected = ["9", "8", "6", "4", "3", "new", "newer", "7", "5", "2"];
    assert_eq!(publish(&outbox, Strict).await, expected);
}

#[database::test]
async fn similar_and_longest_keys_have_their_own_stamps() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let long = "k".repeat(254);
    let keys = ["a", "A", "a ", "ä", "a\\", "a\"", "a'", "$1", "?", "1e3", "😀"];
    let keys = [keys.map(String::from).to_vec(), vec![format!("{long}1"), format!("{long}2")]];
    let records: Vec<_> = keys.concat().iter().map(|key| any_event(key)).collect();
    add(&database.pool, &outbox, &records).await;
    for key in keys.concat() {
        add(&database.pool, &outbox, &[any_event(&key)]).await;
    }
    assert_eq!(database.count("acemq_outbox_keys").await, records.len() as u64);

    add_before_step(&database, &outbox, &event("ahead", "a").await).await;
    add(&database.pool, &outbox, &[event("upper case", "A").await]).await;
    assert!(publish(&outbox, Strict).await.ends_with(&["upper case".into(), "ahead".into()]));
}

#[database::test]
async fn foreign_key_longer_than_column_is_stamped() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let stored = |id: &str| {
        let stored = acemq::outbox::store::StoredRecord {
            id: id.to_owned(),
            exchange_name: String::new(),
            routing_key: "orders".to_owned(),
            body: Vec::new(),
            content_type: "text/plain".to_owned(),
            headers: format!("{{\"x-acemq-ordering-key\":\"{}\"}}", "ä".repeat(300)),
            created_at: std::time::UNIX_EPOCH + HOUR,
        };
        OutboxRecord::from_stored(stored).unwrap()
    };
    // A record with its own time keeps it.
    add(&database.pool, &outbox, &[stored("copied")]).await;
    assert_eq!(database.count("acemq_outbox_keys").await, 0);
    add(&database.pool, &outbox, &[stored("a").after(HOUR), stored("b").after(HOUR)]).await;
    add(&database.pool, &outbox, &[stored("c").after(HOUR)]).await;
    assert_eq!(database.count("acemq_outbox_keys").await, 1);
    assert_eq!(database.count("acemq_outbox").await, 4);
}

// promise: OB-18
#[database::test]
async fn keyed_repeat_is_ignored_and_conflict_is_reported() {
    let database = Database::create().await;
    let outbox: Outbox = database.outbox().await;
    let record = event("1", "a").await;
    for _ in 0..2 {
        add(&database.pool, &outbox, slice::from_ref(&record)).await;
    }
    let mq = acemq::connect_lazy("memory://records").unwrap();
    let audit = mq.publisher::<u8>("", "audit");
    let other = audit.record(&0).id("1").ordering_key("a").await.unwrap();
    let mut transaction = database.pool.begin().await.unwrap();
    let error = outbox.add(&mut transaction, &other).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Conflict, "{error}");
    outbox.add(&mut transaction, &event("2", "a").await).await.unwrap();
    transaction.commit().await.unwrap();
    assert_eq!(publish(&outbox, PerOrderingKey).await, ["1", "2"]);
}
