//! Delayed records beside stamps that are ahead of the clock.

use std::time::{Duration, UNIX_EPOCH};

use acemq::outbox::{
    OutboxStore,
    RelayOrder::{PerOrderingKey, Relaxed, Strict},
};
use acemq_sql::RecordState;
use testkit::eventually;

use super::{
    HOUR, SOON, add, add_before_step,
    database::{self, Database},
    event, publish,
};

// promise: OB-32
#[database::test]
async fn records_ahead_of_clock_wait_for_no_timer() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    for order in [Relaxed, PerOrderingKey, Strict] {
        let timers = [
            event("before the stamp", "a").await.after(HOUR / 2),
            event("without a key", "").await.after(HOUR / 2),
            event("after the stamp", "a").await.after(2 * HOUR),
        ];
        add(&database.pool, &outbox, &timers).await;
        add_before_step(&database, &outbox, &event("2", "a").await).await;
        add(&database.pool, &outbox, &[event("1", "a").await]).await;
        let sample = outbox.sample(100).await.unwrap();
        assert_eq!((sample.backlog, sample.scheduled), (2, 3), "{order:?}");
        assert_eq!(publish(&outbox, order).await, ["2", "1"], "{order:?}");
        database.execute("DELETE FROM acemq_outbox; DELETE FROM acemq_outbox_keys").await;
    }
}

// promise: OB-32
#[database::test]
async fn keyed_timer_is_not_due_before_its_stamp_and_holds_nothing_back() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    add_before_step(&database, &outbox, &event("first", "a").await).await;
    let timer = async |id| event(id, "a").await.after(Duration::ZERO);
    let mut transaction = database.pool.begin().await.unwrap();
    let named = outbox.set_timer(&mut transaction, "idle", &timer("named").await).await.unwrap();
    outbox.add_all(&mut transaction, &[timer("b").await, timer("a").await]).await.unwrap();
    outbox.add(&mut transaction, &event("later", "a").await).await.unwrap();
    transaction.commit().await.unwrap();

    assert_eq!(publish(&outbox, PerOrderingKey).await, ["first", "later"]);
    assert_eq!(outbox.state_of(&named).await.unwrap(), Some(RecordState::Scheduled));
    assert_eq!(outbox.waiting_timers(None, 9).await.unwrap(), [&named, "b", "a"]);
}

#[database::test]
async fn overdue_keyed_record_keeps_its_place_in_add_all() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let records = [event("2", "a").await.at(UNIX_EPOCH), event("1", "a").await];
    add(&database.pool, &outbox, &records).await;
    eventually("both are due", SOON, async || outbox.counts().await.unwrap().waiting == 2).await;
    assert_eq!(publish(&outbox, PerOrderingKey).await, ["2", "1"]);
}

// promise: OB-32
#[database::test]
async fn key_ahead_of_clock_delays_no_other_key_of_add_all() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    add_before_step(&database, &outbox, &event("first", "a").await).await;
    let records = [event("second", "a").await, event("timer", "b").await.after(Duration::ZERO)];
    add(&database.pool, &outbox, &records).await;
    eventually("all are due", SOON, async || outbox.counts().await.unwrap().waiting == 3).await;
    assert_eq!(publish(&outbox, Strict).await, ["timer", "first", "second"]);
}

#[database::test]
async fn stamp_ahead_of_clock_is_reported() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    add(&database.pool, &outbox, &[event("1", "a").await]).await;
    assert_eq!(outbox.inspect(None).await.unwrap().warnings, [""; 0]);
    add_before_step(&database, &outbox, &event("2", "b").await).await;
    let [warning] = outbox.inspect(None).await.unwrap().warnings.try_into().unwrap();
    assert!(warning.contains("ordering key \"b\" is ahead of the database's clock"), "{warning}");
}
