//! Delayed records.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use acemq::{
    OutboxRelay, Queue,
    outbox::{
        ClaimRequest, OutboxStore,
        RelayOrder::{PerOrderingKey, Relaxed, Strict},
    },
    testing::MemoryBroker,
};
use acemq_sql::RecordState;
use testkit::eventually;

use super::{
    LEASE, add,
    database::{self, Database, FUTURE, Outbox, PAST},
    failure, placed,
};
use crate::support::{claim, ids};

const HOUR: Duration = Duration::from_secs(3_600);

async fn cancel(database: &Database, outbox: &Outbox) -> bool {
    let mut transaction = database.pool.begin().await.unwrap();
    let is_in_time = outbox.cancel_timer(&mut transaction, "timeout").await.unwrap();
    transaction.commit().await.unwrap();
    is_in_time
}

// promise: OB-32
#[database::test]
async fn delayed_record_is_never_early_and_blocks_nothing() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let delay = Duration::from_millis(400);
    for order in [Relaxed, Strict, PerOrderingKey] {
        let broker = MemoryBroker::new();
        let mq = acemq::connect(broker.url()).await.unwrap();
        mq.declare_queue(&Queue::new("orders")).await.unwrap();
        let orders = mq.publisher::<&str>("", "orders");
        let due = SystemTime::now() + delay;
        let records = [
            orders.record(&"tomorrow").ordering_key("o-1").after(24 * HOUR).await.unwrap(),
            orders.record(&"after").ordering_key("o-1").after(delay).await.unwrap(),
            orders.record(&"at").ordering_key("o-1").at(due).await.unwrap(),
            orders.record(&"now").ordering_key("o-1").await.unwrap(),
        ];
        add(&database, &outbox, &records).await;
        let poll = Duration::from_millis(10);
        let relay = OutboxRelay::builder(&mq, outbox.clone()).order(order).poll(poll).start();

        eventually("the due records are published", LEASE, async || {
            let published = relay.published();
            assert!(published <= 1 || SystemTime::now() >= due, "{order:?}: one was early");
            published == 3
        })
        .await;
        mq.close().await.unwrap();
        let queue = broker.queue("orders").unwrap();
        let mut bodies: Vec<_> = queue.iter().map(|message| message.body().to_vec()).collect();
        bodies.sort();
        assert_eq!(bodies, [&b"\"after\""[..], b"\"at\"", b"\"now\""], "{order:?}");
    }
}

#[database::test]
async fn scheduled_record_is_neither_pending_nor_late() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let end_of_time = UNIX_EPOCH + Duration::from_secs(1 << 40);
    let records = [
        placed("a").await.after(HOUR),
        placed("b").await.after(Duration::MAX),
        placed("c").await.at(end_of_time),
    ];
    add(&database, &outbox, &records).await;
    let counts = outbox.counts().await.unwrap();
    assert_eq!((counts.scheduled, counts.pending(), counts.oldest), (3, 0, None));
    assert_eq!(outbox.pending_count().await.unwrap(), 0);
    assert_eq!(outbox.state_of("a").await.unwrap(), Some(RecordState::Scheduled));

    // A time in the past means now, so the record neither overtakes nor looks old.
    add(&database, &outbox, &[placed("z").await, placed("d").await.at(UNIX_EPOCH - HOUR)]).await;
    let is_due = async || outbox.counts().await.unwrap().waiting == 2;
    eventually("the past record is due", LEASE, is_due).await;
    assert!(outbox.counts().await.unwrap().oldest.unwrap() < HOUR);
    let claimed = claim(&outbox, 10).await;
    assert_eq!(ids(&claimed), ["z", "d"]);

    outbox.mark_failed(&[failure(claimed[1].claim(), "no queue", HOUR)]).await.unwrap();
    let counts = outbox.counts().await.unwrap();
    assert_eq!((counts.scheduled, counts.waiting, counts.claimed), (3, 1, 1));
}

// promise: OB-33
#[database::test]
async fn cancel_is_in_time_only_before_first_claim() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let timeout = placed("timeout").await.after(HOUR);
    let set_timer = async || {
        let mut transaction = database.pool.begin().await.unwrap();
        outbox.set_timer(&mut transaction, "timeout", &timeout).await.unwrap();
        transaction.commit().await.unwrap();
    };
    set_timer().await;

    let mut transaction = database.pool.begin().await.unwrap();
    assert!(outbox.cancel_timer(&mut transaction, "timeout").await.unwrap());
    transaction.rollback().await.unwrap();
    assert!(cancel(&database, &outbox).await);
    assert!(!cancel(&database, &outbox).await);

    let make_due = format!("UPDATE acemq_outbox SET created_at = {PAST}, locked_until = {PAST}");
    set_timer().await;
    database.execute(&make_due).await;
    assert!(cancel(&database, &outbox).await, "due, but no relay has seen it");

    set_timer().await;
    database.execute(&make_due).await;
    let claims = [claim(&outbox, 1).await[0].claim().clone()];
    assert!(!cancel(&database, &outbox).await, "claimed");
    outbox.give_back(&claims).await.unwrap();
    assert!(!cancel(&database, &outbox).await, "perhaps sent without a confirm");
    let held = claim(&outbox, 1).await;
    outbox.mark_failed(&[failure(held[0].claim(), "no queue", HOUR)]).await.unwrap();
    assert!(!cancel(&database, &outbox).await, "failed");
    outbox.mark_published(&claims).await.unwrap();
    assert!(!cancel(&database, &outbox).await, "published");
    assert_eq!(database.count("acemq_outbox").await, 1);
}

#[database::test]
async fn repeated_delayed_record_keeps_first_time() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let (first, repeat) = (placed("a").await.after(HOUR), placed("a").await.after(Duration::ZERO));
    add(&database, &outbox, &[first, repeat, placed("b").await.after(HOUR)]).await;
    assert_eq!(outbox.counts().await.unwrap().scheduled, 2);
}

#[database::test]
async fn statement_for_other_client_keeps_delay() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let statement = outbox.statement(&placed("a").await.after(HOUR)).await.unwrap();
    let query = sqlx::query(sqlx::AssertSqlSafe(statement.sql));
    let query = statement.values.into_iter().fold(query, |query, value| query.bind(value));
    query.execute(&database.pool).await.unwrap();
    assert_eq!(outbox.state_of("a").await.unwrap(), Some(RecordState::Scheduled));
}

#[database::test]
async fn row_from_fast_clock_is_claimed_at_once() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    for order in [Relaxed, PerOrderingKey] {
        database.execute("DELETE FROM acemq_outbox").await;
        add(&database, &outbox, &[placed("ahead").await]).await;
        database.execute(&format!("UPDATE acemq_outbox SET created_at = {FUTURE}")).await;
        let claimed = outbox.claim(ClaimRequest::new(10, LEASE).order(order)).await.unwrap();
        assert_eq!(ids(&claimed), ["ahead"], "{order:?}");
    }
}

#[database::test]
async fn repeated_delayed_record_warns_only_after_it_fired() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let (log, _guard) = testkit::logs::of_this_thread();
    let records = [placed("idle").await.after(HOUR), placed("plain").await];
    let warnings_after_add = async || {
        add(&database, &outbox, &records).await;
        log.lines_with(&["WARN", "set_timer"]).len()
    };
    assert_eq!(warnings_after_add().await, 0);
    assert_eq!(warnings_after_add().await, 0, "still waiting");

    outbox.fast_forward(HOUR).await.unwrap();
    let claims: Vec<_> = claim(&outbox, 2).await.iter().map(|it| it.claim().clone()).collect();
    assert_eq!(warnings_after_add().await, 1, "claimed");
    outbox.mark_published(&claims).await.unwrap();
    assert_eq!(warnings_after_add().await, 2, "published");
}
