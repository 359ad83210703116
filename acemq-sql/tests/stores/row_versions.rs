//! Busy rows on PostgreSQL, while a snapshot such as a backup's keeps their old versions.

use std::time::Duration;

use acemq::{Envelope, OutboxRecord, idempotency::RateLimitStore as _, outbox::OutboxStore as _};
use futures_util::future::join_all;
use sqlx::{AssertSqlSafe, Executor as _, Transaction};

use crate::support::postgres::{self as database, Database, Db, Outbox};

const VERSIONS: i64 = 300;
const HOUR: Duration = Duration::from_hours(1);

async fn backup(database: &Database) -> Transaction<'static, Db> {
    let mut backup = database.pool.begin().await.unwrap();
    backup.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1").await.unwrap();
    backup
}

/// How many of a table's pages it takes to find a row by its key and change an indexed column.
async fn pages_read(database: &Database, table: &str, change: &str) -> i64 {
    let mut transaction = database.pool.begin().await.unwrap();
    let count = format!("SELECT pg_stat_get_xact_blocks_fetched('{table}'::regclass)");
    let count = || sqlx::query_scalar::<_, i64>(AssertSqlSafe(count.clone()));
    let before = count().fetch_one(&mut *transaction).await.unwrap();
    let update = format!("SET LOCAL enable_seqscan = off; UPDATE {table} SET {change}");
    assert_eq!(transaction.execute(AssertSqlSafe(update)).await.unwrap().rows_affected(), 1);
    count().fetch_one(&mut *transaction).await.unwrap() - before
}

async fn add(database: &Database, outbox: &Outbox, key: &str) {
    let envelope = Envelope::new("placed").with_ordering_key(key).unwrap();
    let record = OutboxRecord::new("", "orders", "text/plain", "", &envelope).unwrap();
    let mut transaction = database.pool.begin().await.unwrap();
    outbox.add(&mut transaction, &record).await.unwrap();
    transaction.commit().await.unwrap();
}

async fn assert_busy_key_stays_cheap(database: &Database, outbox: &Outbox) {
    let _backup = backup(database).await;
    for _ in 0..VERSIONS {
        add(database, outbox, "tenant").await;
    }
    let change = "stamp = 'epoch' WHERE id = 'tenant'";
    let pages = pages_read(database, "acemq_outbox_keys", change).await;
    assert!(pages < VERSIONS / 3, "{pages} pages");
}

#[database::test]
async fn busy_key_beside_snapshot_reads_few_pages() {
    let database = Database::create().await;
    assert_busy_key_stays_cheap(&database, &database.outbox().await).await;
}

/// The table of acemq 0.3.0.
const EARLIER_KEYS: &str = "CREATE TABLE IF NOT EXISTS acemq_outbox_keys \
    (id VARCHAR(255) COLLATE \"C\" PRIMARY KEY, stamp TIMESTAMPTZ NOT NULL); \
    CREATE INDEX IF NOT EXISTS acemq_outbox_keys_stamp ON acemq_outbox_keys (stamp)";

#[database::test]
async fn earlier_keys_table_works_unchanged_until_it_is_upgraded() {
    let database = Database::create().await;
    database.execute(EARLIER_KEYS).await;
    let earlier = database.describe("acemq_outbox_keys").await;
    let running = database.outbox().await;
    database.execute(&running.schema_statements().join("; ")).await;
    let stamps =
        "INSERT INTO acemq_outbox_keys VALUES ('idle', '2020-01-01'), ('tenant', '2100-01-01')";
    database.execute(stamps).await;
    running.purge_published(HOUR).await.unwrap();
    assert_eq!(database.count("acemq_outbox_keys").await, 1);

    let upgrade = async || Outbox::new(database.pool.clone()).upgrade_keys_table().await.unwrap();
    let (log, _guard) = testkit::logs::of_this_thread();
    let mut dump = backup(&database).await;
    dump.execute("LOCK acemq_outbox_keys IN ACCESS SHARE MODE").await.unwrap();
    upgrade().await;
    assert_eq!(log.lines_with(&["WARN", "ALTER TABLE"]).len(), 1);
    assert_eq!(database.describe("acemq_outbox_keys").await, earlier);
    dump.rollback().await.unwrap();

    upgrade().await;
    upgrade().await;
    database.execute(EARLIER_KEYS).await;
    assert_eq!(log.lines_with(&["WARN", "ALTER TABLE"]).len(), 1);
    let new = Database::create().await;
    new.outbox().await;
    assert_eq!(
        database.describe("acemq_outbox_keys").await,
        new.describe("acemq_outbox_keys").await
    );
    assert_busy_key_stays_cheap(&database, &running).await;
    assert_eq!(
        database.count("acemq_outbox WHERE created_at > '2100-01-01'").await,
        VERSIONS.unsigned_abs()
    );
}

#[database::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_first_adds_of_a_key_all_succeed() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    for key in 0..30 {
        let key = key.to_string();
        join_all((0..6).map(|_| add(&database, &outbox, &key))).await;
    }
    assert_eq!(database.count("acemq_outbox").await, 180);
}

#[database::test]
async fn busy_rate_limit_beside_snapshot_reads_few_pages() {
    let database = Database::create().await;
    let inbox = database.idempotency().await;
    // The limit has been in use for some minutes.
    for _ in 0..2 {
        inbox.reserve_start("api", HOUR / 10, HOUR).await.unwrap().unwrap();
    }
    let _backup = backup(&database).await;
    for _ in 0..VERSIONS {
        inbox.reserve_start("api", Duration::from_millis(20), HOUR).await.unwrap().unwrap();
    }
    let change = "expires_at = 'epoch' WHERE message_id = 'acemq.rate-limit/api'";
    let pages = pages_read(&database, "acemq_idempotency", change).await;
    assert!(pages < VERSIONS / 3, "{pages} pages");
}

/// How acemq 0.3.0 reserves an hour.
const EARLIER_RESERVATION: &str = "UPDATE acemq_idempotency \
    SET recorded_at = GREATEST(expires_at, clock_timestamp()), \
    expires_at = GREATEST(expires_at, clock_timestamp()) + INTERVAL '1 hour'";

// promise: RL-1
#[database::test]
async fn rate_limit_shared_with_earlier_release_gives_each_start_once() {
    let database = Database::create().await;
    let inbox = database.idempotency().await;
    for hours in [0, 2, 4] {
        let wait = inbox.reserve_start("api", HOUR, 9 * HOUR).await.unwrap().unwrap();
        assert_eq!((wait + HOUR / 2).as_secs() / HOUR.as_secs(), hours);
        database.execute(EARLIER_RESERVATION).await;
    }
    // That release waits until `expires_at`, so only an exact value lets it use the whole rate.
    let whole_minute = "UPDATE acemq_idempotency SET expires_at = '2100-01-01 00:00:00Z'";
    database.execute(whole_minute).await;
    for _ in 0..3 {
        inbox.reserve_start("api", Duration::from_millis(20), Duration::MAX).await.unwrap();
    }
    let exact = "acemq_idempotency WHERE expires_at = '2100-01-01 00:00:00.06Z'";
    assert_eq!(database.count(exact).await, 1);
}

// promises: RL-1, RL-2
#[database::test]
async fn rounded_rate_limit_keeps_exact_interval_and_pause_ends_rounding() {
    let database = Database::create().await;
    let inbox = database.idempotency().await;
    inbox.reserve_start("api", HOUR, HOUR).await.unwrap();
    database.execute("UPDATE acemq_idempotency SET expires_at = '2100-01-01 00:00:59.99Z'").await;
    for _ in 0..3 {
        inbox.reserve_start("api", Duration::from_millis(20), Duration::MAX).await.unwrap();
    }
    let has = async |times: &str| database.count(&format!("acemq_idempotency WHERE {times}")).await;
    let rounded = "recorded_at = '2100-01-01 00:01:00.05Z' AND expires_at = '2100-01-01 00:01:01Z'";
    assert_eq!(has(rounded).await, 1);
    inbox.delay_start("api", HOUR).await.unwrap();
    assert_eq!(has("expires_at = '2100-01-01 00:01:00.05Z' AND claimed_by IS NULL").await, 1);
}
