//! The outbox tables of AceMQ for Java, .NET, Go and Python.

use std::time::{Duration, SystemTime};

use acemq::{
    ErrorKind, HeaderValue, OutboxRelay, Queue,
    outbox::{Discard, OutboxStore, RelayOrder},
    testing::MemoryBroker,
};
use acemq_sql::RecordState;
use testkit::eventually;

use super::{
    LEASE,
    database::{self, BYTES, Database, Outbox, ZONED},
    failure,
};
use crate::support::{claim, ids, record};

const LANGUAGES: [&str; 4] = ["Java", ".NET", "Go", "Python"];
/// 2026-01-02 00:00:00 UTC.
const CREATED: u64 = 1_767_312_000;

/// That library's table, with these records for queue `orders`, a second apart.
async fn table(database: &Database, language: &str, ids: &[&str]) -> Outbox {
    let envelope = "payload TEXT NOT NULL, correlation_id VARCHAR(64), causation_id VARCHAR(64)";
    let content =
        format!("body {BYTES} NOT NULL, content_type VARCHAR(255) NOT NULL, headers TEXT NOT NULL");
    let columns = match language {
        "Java" => format!(
            "exchange_name VARCHAR(255) NOT NULL, message_type VARCHAR(255) NOT NULL, {envelope}, \
             headers TEXT, created_at {ZONED} NOT NULL, published_at {ZONED}, \
             locked_by VARCHAR(64), locked_until {ZONED}"
        ),
        ".NET" => format!(
            "exchange VARCHAR(255) NOT NULL, type VARCHAR(255) NOT NULL, {envelope}, \
             created_at TIMESTAMP NOT NULL, published INTEGER NOT NULL, leased_until TIMESTAMP NULL"
        ),
        "Go" => format!("exchange VARCHAR(255) NOT NULL, {content}, created_at TIMESTAMP NOT NULL"),
        _ => format!("exchange_name VARCHAR(255) NOT NULL, {content}, created_at BIGINT NOT NULL"),
    };
    let create = format!(
        "DROP TABLE IF EXISTS acemq_outbox; CREATE TABLE acemq_outbox (id VARCHAR(64) PRIMARY KEY, \
         routing_key VARCHAR(255) NOT NULL, attempts INTEGER NOT NULL, last_error TEXT, {columns})"
    );
    database.execute(&create).await;
    if BYTES == "BYTEA" {
        // On PostgreSQL, .NET's times are in the database's zone.
        let name = database.text("current_database()", "").await.unwrap();
        database.execute(&format!("ALTER DATABASE {name} SET timezone = 'UTC'")).await;
    }
    // A session in UTC, as those libraries write it.
    let writer = database::Pool::connect(&database.url()).await.unwrap();
    for (n, id) in (0..).zip(ids) {
        let time = format!("'2026-01-02 00:00:{n:02}'");
        let body = if BYTES == "BYTEA" { "decode('ff00fe', 'hex')" } else { "x'ff00fe'" };
        let content = format!("{body}, 'image/png', '{{\"x-acemq-type\":\"placed\",\"n\":7}}'");
        let envelope = "'placed', '{\"city\":\"Köln\"}', NULL, 'cause'";
        let values = match language {
            "Java" => format!("{envelope}, '{{\"n\":7}}', {time}, NULL, NULL, NULL"),
            ".NET" => format!("{envelope}, {time}, 0, NULL"),
            "Go" => format!("{content}, {time}"),
            _ => format!("{content}, {}", (CREATED + n) * 1_000),
        };
        let insert =
            format!("INSERT INTO acemq_outbox VALUES ('{id}', 'orders', 0, NULL, '', {values})");
        sqlx::raw_sql(sqlx::AssertSqlSafe(insert)).execute(&writer).await.unwrap();
    }
    writer.close().await;
    Outbox::new(database.pool.clone())
}

// promise: OB-16
#[database::test]
async fn foreign_row_maps_to_message_of_its_library() {
    for language in LANGUAGES {
        let database = Database::create().await;
        let outbox = table(&database, language, &["a"]).await;
        assert_eq!(outbox.inspect(None).await.unwrap().language, Some(language));
        assert!(outbox.waiting_timers(None, 9).await.unwrap().is_empty());
        let refused = outbox.republish(SystemTime::UNIX_EPOCH).run(drop).await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::Unsupported, "{refused}");
        let created = SystemTime::UNIX_EPOCH + Duration::from_secs(CREATED);
        let age = outbox.counts().await.unwrap().oldest.unwrap();
        assert!(age.abs_diff(created.elapsed().unwrap()) < LEASE, "{language}: {age:?}");
        let sample = outbox.sample(100).await.unwrap();
        assert_eq!((sample.backlog, sample.stuck, sample.scheduled), (1, 0, 0), "{language}");
        assert!(sample.oldest.unwrap().abs_diff(age) < LEASE, "{language}: {sample:?}");

        let claimed = claim(&outbox, 10).await;
        let record = claimed[0].content().unwrap();
        assert_eq!((record.exchange(), record.routing_key()), ("", "orders"));
        assert_eq!(record.created_at(), created, "{language}");
        let header = |name: &str| record.headers().get(name).cloned();
        assert_eq!(header("x-acemq-type"), Some("placed".into()), "{language}");
        assert_eq!(header("n"), (language != ".NET").then_some(HeaderValue::I64(7)));
        if matches!(language, "Go" | "Python") {
            assert_eq!(
                (record.content_type(), &record.body()[..]),
                ("image/png", &b"\xff\0\xfe"[..])
            );
            continue;
        }
        assert_eq!(record.content_type(), "application/json");
        assert_eq!(record.body(), "{\"city\":\"Köln\"}");
        for (name, value) in [
            ("id", "a".into()),
            ("correlation", "a".into()),
            ("causation", "cause".into()),
            ("version", HeaderValue::I32(1)),
            ("attempt", HeaderValue::I32(1)),
            ("first-seen", HeaderValue::I64(1_767_312_000_000)),
        ] {
            assert_eq!(header(&format!("x-acemq-{name}")), Some(value), "{language}");
        }
    }
}

#[database::test]
async fn java_table_without_headers_is_relayed() {
    let database = Database::create().await;
    let outbox = table(&database, "Java", &["a"]).await;
    database.execute("ALTER TABLE acemq_outbox DROP COLUMN headers").await;
    let claimed = claim(&outbox, 1).await;
    assert_eq!(claimed[0].content().unwrap().headers()["x-acemq-id"], "a".into());
}

#[database::test]
async fn foreign_table_supports_full_record_lifecycle() {
    for language in LANGUAGES {
        let database = Database::create().await;
        let outbox = table(&database, language, &["d", "c", "b", "a"]).await.max_attempts(2);
        let before = database.describe("acemq_outbox").await;
        let first = claim(&outbox, 3).await;
        assert_eq!(ids(&first), ["d", "c", "b"], "{language}");
        let [d, c, b] = [0, 1, 2].map(|n| first[n].claim().clone());
        outbox.renew(std::slice::from_ref(&d), LEASE).await.unwrap();
        let a = claim(&outbox, 1).await.remove(0).claim().clone();
        assert!(claim(&outbox, 9).await.is_empty(), "{language}");
        assert!(claim(&outbox.clone(), 9).await.is_empty(), "{language}: a second relay");

        outbox.mark_published(&[d]).await.unwrap();
        outbox.mark_failed(&[failure(&c, "later", LEASE)]).await.unwrap();
        outbox.give_back(&[b, a]).await.unwrap();
        assert_eq!(outbox.discard("a").await.unwrap(), Discard::Removed);
        // The column may round a time up to a second.
        for wait in [Duration::ZERO, LEASE] {
            let mut again = Vec::new();
            eventually("it is free", LEASE / 2, async || {
                again = claim(&outbox, 9).await;
                !again.is_empty()
            })
            .await;
            assert_eq!(ids(&again), ["b"], "{language}");
            outbox.mark_failed(&[failure(again[0].claim(), "no queue", wait)]).await.unwrap();
        }
        let stuck = outbox.stuck(9).await.unwrap();
        assert_eq!((&*stuck[0].id, stuck[0].last_error.as_deref()), ("b", Some("no queue")));
        assert!(stuck[0].created_at.is_some());
        assert_eq!(outbox.state_of("b").await.unwrap(), Some(RecordState::Exhausted));
        assert_eq!(outbox.clone().retry_all().await.unwrap(), 1);
        assert_eq!(ids(&claim(&outbox, 9).await), ["b"], "{language}");

        let kept = u64::from(matches!(language, "Java" | ".NET"));
        assert_eq!(database.count("acemq_outbox").await, 2 + kept, "{language}");
        assert_eq!(outbox.purge_published(Duration::ZERO).await.unwrap(), kept, "{language}");
        assert_eq!(outbox.pending_count().await.unwrap(), 2);

        let mut transaction = database.pool.begin().await.unwrap();
        let added = outbox.add(&mut transaction, &record("ours")).await;
        transaction.rollback().await.unwrap();
        for error in [added.unwrap_err(), outbox.create_table_if_absent().await.unwrap_err()] {
            assert_eq!(error.kind(), ErrorKind::Config, "{error}");
            assert!(error.to_string().contains(language), "{error}");
        }
        assert_eq!(database.describe("acemq_outbox").await, before);
    }
}

#[database::test]
async fn two_relays_publish_each_record_once_in_every_order() {
    let database = Database::create().await;
    let names: Vec<String> = (0..12).rev().map(|n| format!("r{n:02}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let orders = [RelayOrder::Relaxed, RelayOrder::Strict];
    for (language, order) in LANGUAGES.into_iter().flat_map(|it| orders.map(|order| (it, order))) {
        let outbox = table(&database, language, &names).await;
        let broker = MemoryBroker::new();
        let mq = acemq::connect(broker.url()).await.unwrap();
        mq.declare_queue(&Queue::new("orders")).await.unwrap();
        let relays = [(); 2].map(|()| {
            let relay = OutboxRelay::builder(&mq, outbox.clone());
            relay.batch(2).poll(Duration::from_millis(50)).order(order).start()
        });
        eventually("all is out", LEASE, async || outbox.pending_count().await.unwrap() == 0).await;
        for relay in relays {
            relay.close().await.unwrap();
        }
        assert_eq!(broker.queue("orders").unwrap().len(), names.len(), "{language} {order:?}");
        mq.close().await.unwrap();
    }
}

#[database::test]
async fn table_without_leases_or_with_coarse_times_warns() {
    let database = Database::create().await;
    let outbox = table(&database, "Python", &[]).await;
    let warnings = async |relay| outbox.inspect(relay).await.unwrap().warnings;
    assert!(warnings(None).await.is_empty());
    let [replace] = warnings(Some(RelayOrder::Relaxed)).await.try_into().unwrap();
    assert!(replace.contains("must replace"), "{replace}");
    let [_, order] = warnings(Some(RelayOrder::Strict)).await.try_into().unwrap();
    assert!(order.contains("3 fractional digits"), "{order}");

    let (log, _guard) = testkit::logs::of_this_thread();
    for _ in 0..2 {
        claim(&outbox, 1).await;
    }
    assert_eq!(log.lines_with(&["WARN", "must replace"]).len(), 1);
}

#[database::test]
async fn go_table_keeping_published_rows_is_rejected() {
    let database = Database::create().await;
    let outbox = table(&database, "Go", &["a"]).await;
    database.execute(&format!("ALTER TABLE acemq_outbox ADD published_at {ZONED}")).await;
    assert_eq!(outbox.claim_batch(1, LEASE).await.unwrap_err().kind(), ErrorKind::Config);
}

#[database::test]
async fn ordering_keys_and_delays_are_refused_by_name() {
    let database = Database::create().await;
    for language in LANGUAGES {
        let outbox = table(&database, language, &["a"]).await;
        let request = acemq::outbox::ClaimRequest::new(1, LEASE).order(RelayOrder::PerOrderingKey);
        for error in [
            outbox.claim(request).await.unwrap_err(),
            outbox.inspect(Some(RelayOrder::PerOrderingKey)).await.unwrap_err(),
            outbox.statement(&record("b").after(LEASE)).await.unwrap_err(),
        ] {
            assert!(error.to_string().contains(language), "{error}");
        }
    }
}

#[database::test]
async fn default_relay_fails_only_keyed_row_of_foreign_table() {
    let database = Database::create().await;
    for language in ["Java", "Go", "Python"] {
        let outbox = table(&database, language, &["a", "keyed", "b"]).await.max_attempts(1);
        let key = r#"headers = '{"x-acemq-ordering-key":"k"}'"#;
        database.execute(&format!("UPDATE acemq_outbox SET {key} WHERE id = 'keyed'")).await;
        let broker = MemoryBroker::new();
        let mq = acemq::connect(broker.url()).await.unwrap();
        mq.declare_queue(&Queue::new("orders")).await.unwrap();
        let relay = OutboxRelay::builder(&mq, outbox.clone()).start();
        let is_done = async || relay.published() + relay.failed() == 3;
        eventually("every row was tried", LEASE / 2, is_done).await;
        relay.close().await.unwrap();
        let [stuck] = outbox.stuck(9).await.unwrap().try_into().unwrap();
        assert_eq!(stuck.id, "keyed", "{language}");
        assert!(stuck.last_error.unwrap().contains("Relaxed"), "{language}");
    }
}
