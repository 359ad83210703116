//! Outbox tables that follow an application's own conventions.

use std::time::{Duration, UNIX_EPOCH};

use acemq::{
    Envelope, ErrorKind, OutboxRecord, OutboxRelay,
    outbox::{Discard, OutboxStore, RelayOrder, store::FailedRecord},
};
use acemq_sql::{SqlDatabase, SqlOutbox};
use sqlx::{MySqlPool, PgPool, Pool};
use testkit::{MariaDbDatabase, MySqlDatabase, PostgresDatabase};

use super::{add, broker, execute};
use crate::support::{claim, record, record_to};

/// The outbox with these columns instead of `id` and `headers`.
fn create(table: &str, columns: &str, time: &str) -> String {
    format!(
        "CREATE TABLE {table} (exchange_name varchar(255) NOT NULL, \
         routing_key varchar(255) NOT NULL, body text NOT NULL, body_encoding varchar(16) NOT NULL, \
         content_type varchar(255) NOT NULL, created_at {time} NOT NULL, published_at {time}, \
         attempts integer NOT NULL DEFAULT 0, last_error text, locked_by text, \
         locked_until {time}, {columns})"
    )
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn postgres_supports_uuid_jsonb_and_partitions() {
    let database = PostgresDatabase::create().await;
    let pool = PgPool::connect(database.url()).await.unwrap();
    let plain = "id uuid NOT NULL UNIQUE, headers jsonb NOT NULL, tenant text NOT NULL, \
        seq bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY";
    let trigger = "CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql \
        AS 'BEGIN NEW.tenant = current_user; RETURN NEW; END'; \
        CREATE TRIGGER fill BEFORE INSERT ON plain FOR EACH ROW EXECUTE FUNCTION fill()";
    execute(&pool, &format!("{}; {trigger}", create("plain", plain, "timestamptz(0)"))).await;
    works(&pool, "plain", true).await;

    let by_time = "id uuid, headers json NOT NULL, seq bigint GENERATED ALWAYS AS IDENTITY, \
        PRIMARY KEY (id, created_at)";
    let partitions = "PARTITION BY RANGE (created_at); \
        CREATE TABLE earlier PARTITION OF by_time FOR VALUES FROM (MINVALUE) TO ('2020-01-01'); \
        CREATE TABLE later PARTITION OF by_time DEFAULT";
    execute(&pool, &format!("{} {partitions}", create("by_time", by_time, "timestamptz"))).await;
    works(&pool, "by_time", false).await;
}

#[tokio::test]
#[ignore = "needs MariaDB and MySQL"]
async fn mysql_and_mariadb_support_uuid_json_and_partitions() {
    let (mysql, mariadb) = (MySqlDatabase::create().await, MariaDbDatabase::create().await);
    for url in [mysql.url(), mariadb.url()] {
        let pool = MySqlPool::connect(url).await.unwrap();
        let plain = "id char(36) NOT NULL UNIQUE, headers json NOT NULL, \
            seq bigint AUTO_INCREMENT PRIMARY KEY";
        execute(&pool, &format!("{} CHARSET=utf8mb4", create("plain", plain, "datetime"))).await;
        works(&pool, "plain", true).await;

        let by_time = "id char(36), headers json NOT NULL, PRIMARY KEY (id, created_at)";
        let partitions = "CHARSET=utf8mb4 PARTITION BY RANGE COLUMNS (created_at) \
            (PARTITION earlier VALUES LESS THAN ('2020-01-01'), PARTITION later VALUES LESS THAN (MAXVALUE))";
        execute(&pool, &format!("{} {partitions}", create("by_time", by_time, "datetime(6)")))
            .await;
        works(&pool, "by_time", false).await;
    }
}

async fn works<DB: SqlDatabase>(pool: &Pool<DB>, table: &str, has_whole_seconds: bool) {
    let outbox = SqlOutbox::new(pool.clone()).table(table).unwrap().max_attempts(1);
    let warnings = outbox.inspect(Some(RelayOrder::Strict)).await.unwrap().warnings;
    assert_eq!(
        warnings.concat().contains("0 fractional digits"),
        has_whole_seconds,
        "{warnings:?}"
    );

    let mut transaction = pool.begin().await.unwrap();
    let error = outbox.add(&mut transaction, &record("order-1")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Encode, "{error}");
    let id = "0b9f6a52-7c1e-4f0a-9d3b-5e8c2a1f4d67";
    let added = record(id);
    outbox.add_all(&mut transaction, &[added.clone(), record(id)]).await.unwrap();
    outbox.add(&mut transaction, &record(id)).await.unwrap();
    let error = outbox.add(&mut transaction, &record_to(id, "audit")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Conflict, "{error}");
    transaction.commit().await.unwrap();
    let [claimed] = claim(&outbox, 9).await.try_into().unwrap();
    assert_eq!(claimed.content().unwrap().headers(), added.headers());
    let failure = FailedRecord::new(claimed.claim().clone(), "no queue".to_owned(), Duration::ZERO);
    outbox.mark_failed(&[failure]).await.unwrap();
    assert_eq!(outbox.stuck(9).await.unwrap()[0].id, id);
    assert_eq!(outbox.state_of("order-1").await.unwrap(), None);
    assert!(!outbox.retry("order-1").await.unwrap());
    assert!(outbox.retry(id).await.unwrap());
    assert_eq!(outbox.discard("order-1").await.unwrap(), Discard::NotFound);
    assert_eq!(outbox.discard(id).await.unwrap(), Discard::Removed);

    let mut transaction = pool.begin().await.unwrap();
    let delayed = outbox.add(&mut transaction, &record(id).after(Duration::from_secs(60))).await;
    match delayed {
        Ok(()) => assert!(!has_whole_seconds),
        Err(error) => assert!(has_whole_seconds && error.to_string().contains("locked_until")),
    }
    let error = outbox.cancel_timer(&mut transaction, "order-1").await.unwrap_err();
    assert!(error.to_string().contains("holds UUIDs"), "{error}");
    transaction.rollback().await.unwrap();

    let (_broker, mq) = broker().await;
    for order in [RelayOrder::Relaxed, RelayOrder::Strict, RelayOrder::PerOrderingKey] {
        add(pool, &outbox, 20).await;
        let relay = OutboxRelay::builder(&mq, outbox.clone()).order(order).build();
        assert_eq!(relay.drain().await.unwrap(), 20);
    }
    assert_eq!(outbox.pending_count().await.unwrap(), 0);
    assert_eq!(outbox.republish(UNIX_EPOCH).run(drop).await.unwrap(), 60);

    outbox.create_table_if_absent().await.unwrap();
    let keyed = |key| {
        let envelope = Envelope::new("placed").with_ordering_key(key).unwrap();
        OutboxRecord::new("", "orders", "text/plain", "", &envelope).unwrap()
    };
    let records = ["a", "a", "b"].map(keyed);
    let mut transaction = pool.begin().await.unwrap();
    outbox.add(&mut transaction, &records[0]).await.unwrap();
    outbox.add_all(&mut transaction, &records).await.unwrap();
    transaction.commit().await.unwrap();
    assert_eq!(outbox.pending_count().await.unwrap(), 63);
    mq.close().await.unwrap();
}
