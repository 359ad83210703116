//! Shared rate limits in the idempotency table.

use std::time::Duration;

use acemq::{
    ErrorKind, Message,
    consume::{RateLimit, Router},
    idempotency::{IdempotencyStore as _, RateLimitStore as _},
    testing::MemoryBroker,
};
use acemq_sql::{HandlerTransaction, IdempotencyCounts, search};
use futures_util::future::join_all;
use testkit::eventually;
use tokio::sync::mpsc;

use super::database::{self, Database, Db, Idempotency, PAST};

const SOON: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_hours(1);
const AT_ONCE: Duration = Duration::ZERO;

/// A wait in hours, without the time that the test has taken.
fn hours(wait: Duration) -> u64 {
    (wait + HOUR / 2).as_secs() / HOUR.as_secs()
}

fn hourly(store: &Idempotency, name: &str) -> RateLimit {
    RateLimit::new(1, HOUR).shared(store.clone(), name)
}

/// Lets the next start of every limit pass.
async fn pass_time(database: &Database) {
    let rows = "acemq_idempotency WHERE state = 'LIMIT'";
    assert_ne!(database.count(rows).await, 0);
    let update = format!("UPDATE acemq_idempotency SET expires_at = {PAST} WHERE state = 'LIMIT'");
    database.execute(&update).await;
}

// promise: RL-1
#[database::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_reservations_get_distinct_starts() {
    let database = Database::create().await;
    let stores = [database.idempotency().await, Idempotency::new(database.another_pool().await)];
    let reserve = |n: usize| stores[n % 2].reserve_start("api", HOUR, 29 * HOUR);
    let waits = join_all((0..40).map(reserve)).await.into_iter().filter_map(Result::unwrap);
    let mut starts = Vec::from_iter(waits.map(hours));
    starts.sort_unstable();
    assert_eq!(starts, Vec::from_iter(0..30));
    // The ten that were refused have changed nothing.
    assert_eq!(hours(stores[0].next_start_in("api").await.unwrap()), 30);
}

// promise: RL-1
#[database::test]
async fn idle_time_earns_no_burst() {
    let database = Database::create().await;
    let store = database.idempotency().await;
    let limit = RateLimit::new(2, HOUR).shared(store, "api");
    for _ in 0..2 {
        assert_eq!(limit.wait_time().await.unwrap(), AT_ONCE);
        limit.acquire_within(AT_ONCE).await.unwrap();
        assert_eq!(limit.acquire_within(SOON).await.unwrap_err().kind(), ErrorKind::Timeout);
        pass_time(&database).await;
    }
}

#[database::test]
async fn short_interval_is_waited_for() {
    let database = Database::create().await;
    let limit = RateLimit::per_second(50).shared(database.idempotency().await, "api");
    let started = std::time::Instant::now();
    for acquired in join_all((0..11).map(|_| limit.acquire_within(SOON))).await {
        acquired.unwrap();
    }
    // SQLite's clock is truncated to milliseconds.
    assert!(started.elapsed() >= Duration::from_millis(199), "{:?}", started.elapsed());
}

// promise: RL-2
#[database::test]
async fn pause_is_shared_and_never_shortened() {
    let database = Database::create().await;
    let store = database.idempotency().await;
    let other = hourly(&Idempotency::new(database.another_pool().await), "api");
    for (pause, expected) in [(2, 2), (5, 5), (1, 5)] {
        hourly(&store, "api").pause(pause * HOUR).await.unwrap();
        assert_eq!(hours(other.wait_time().await.unwrap()), expected);
    }
    assert_eq!(other.acquire_within(SOON).await.unwrap_err().kind(), ErrorKind::Timeout);
    other.pause(Duration::MAX).await.unwrap();
    assert_eq!(hours(other.wait_time().await.unwrap()), 100 * 365 * 24);
}

#[database::test]
async fn any_name_has_its_own_limit() {
    let database = Database::create().await;
    let store = database.idempotency().await;
    let (longest, long) = ("é".repeat(100), "n".repeat(300));
    let names = ["", "a", "A", "a ", "it's \\ $2", "nul\0", &longest, &long, &format!("{long}2")];
    for is_free in [true, false] {
        for name in names {
            let acquired = hourly(&store, name).acquire_within(AT_ONCE).await;
            let expected = if is_free { Ok(()) } else { Err(ErrorKind::Timeout) };
            assert_eq!(acquired.map_err(|error| error.kind()), expected, "{name:?}");
        }
    }
}

// promise: RL-5
#[database::test]
async fn purge_deletes_only_unused_limits() {
    let database = Database::create().await;
    let store = database.idempotency().await;
    hourly(&store, "unused").acquire_within(AT_ONCE).await.unwrap();
    pass_time(&database).await;
    hourly(&store, "busy").acquire_within(AT_ONCE).await.unwrap();
    hourly(&store, "paused").pause(HOUR).await.unwrap();
    assert_eq!(hourly(&store, "only read").wait_time().await.unwrap(), AT_ONCE);
    assert_eq!(store.purge_expired().await.unwrap(), 1);
    assert_eq!(database.count("acemq_idempotency").await, 2);
    for name in ["busy", "paused"] {
        assert_eq!(hours(hourly(&store, name).wait_time().await.unwrap()), 1);
    }
}

// promise: RL-5
#[database::test]
async fn limit_is_not_counted_or_found_as_key() {
    let database = Database::create().await;
    let store = database.idempotency().await;
    hourly(&store, "unused").acquire_within(AT_ONCE).await.unwrap();
    pass_time(&database).await;
    hourly(&store, "busy").acquire_within(AT_ONCE).await.unwrap();
    assert_eq!(store.size().await.unwrap(), 0);
    assert_eq!(store.counts().await.unwrap(), IdempotencyCounts::default());
    // The queries of `acemq doctor` and `acemq trace`.
    let queries = search::inbox(&database.pool, "acemq_idempotency", SOON).unwrap();
    assert_eq!(queries.purgeable(AT_ONCE, 10).await.unwrap(), 0);
    assert!(queries.sample("", 10).await.unwrap().is_empty());
    assert!(queries.keys(&["acemq.rate-limit/busy".to_owned()]).await.unwrap().is_empty());
}

// promise: RL-3
#[database::test]
async fn waiting_consumer_holds_no_connection() {
    let database = Database::create().await;
    database.idempotency().await;
    let store = Idempotency::new(database.pool_of_one().await);
    let mq = acemq::connect(MemoryBroker::new().url()).await.unwrap();
    let handle = async |_: Message<u32>, _: &mut HandlerTransaction<Db>| anyhow::Ok(());
    let limit = RateLimit::new(1, SOON / 2).shared(store.clone(), "api");
    limit.pause(HOUR).await.unwrap();
    let limited = mq.subscribe("limited", Router::new().on("job", handle)).concurrency(2);
    let limited = limited.consumer(|it| it.rate_limit(limit)).in_transaction(store.clone());
    let limited = limited.await.unwrap();
    let other = mq.subscribe("other", Router::new().on("job", handle));
    let other = other.in_transaction(store).await.unwrap();
    for queue in ["limited", "limited", "other", "other"] {
        mq.send_to_queue(queue, &1).message_type("job").await.unwrap();
    }
    eventually("the other consumer works", SOON, async || other.counters().acknowledged == 2).await;
    assert_eq!(limited.counters().acknowledged, 0);
    mq.close().await.unwrap();
}

#[database::test]
async fn handler_with_transaction_uses_limit_unless_it_is_the_only_writer() {
    type State = (RateLimit, mpsc::UnboundedSender<[acemq::Result<()>; 2]>);
    async fn call(
        (limit, results): State,
        _: Message<u32>,
        _: &mut HandlerTransaction<Db>,
    ) -> anyhow::Result<()> {
        Ok(results.send([limit.acquire_within(SOON).await, limit.pause(HOUR).await])?)
    }

    let database = Database::create().await;
    let store = database.idempotency().await;
    let mq = acemq::connect(MemoryBroker::new().url()).await.unwrap();
    let (sender, mut results) = mpsc::unbounded_channel();
    let router = Router::with_state((hourly(&store, "api"), sender)).on("job", call);
    let _consumer = mq.subscribe("jobs", router).in_transaction(store).await.unwrap();
    mq.send_to_queue("jobs", &1).message_type("job").await.unwrap();
    let expected =
        if database.allows_concurrent_writers() { Ok(()) } else { Err(ErrorKind::Config) };
    for result in results.recv().await.unwrap() {
        assert_eq!(result.map_err(|error| error.kind()), expected);
    }
    mq.close().await.unwrap();
}

// promise: RL-1
#[database::server_test]
async fn start_that_waited_for_row_lock_is_not_in_the_past() {
    let database = Database::create().await;
    let store = database.idempotency().await;
    hourly(&store, "api").acquire_within(AT_ONCE).await.unwrap();
    pass_time(&database).await;
    let mut holder = database.pool.begin().await.unwrap();
    let lock = "SELECT 1 FROM acemq_idempotency FOR UPDATE";
    sqlx::raw_sql(lock).execute(&mut *holder).await.unwrap();
    let release = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        let now = PAST.split(" - ").next().unwrap();
        let mark = format!(
            "INSERT INTO acemq_idempotency (message_id, state, recorded_at, expires_at) \
             VALUES ('released', 'CONFIRMED', {now}, {now})"
        );
        sqlx::raw_sql(sqlx::AssertSqlSafe(mark)).execute(&mut *holder).await.unwrap();
        holder.commit().await.unwrap();
    };
    let (wait, ()) = tokio::join!(store.reserve_start("api", HOUR, AT_ONCE), release);
    assert_eq!(wait.unwrap(), Some(AT_ONCE));
    let later = "acemq_idempotency a, acemq_idempotency b \
                 WHERE a.state = 'LIMIT' AND b.message_id = 'released' AND a.recorded_at >= b.recorded_at";
    assert_eq!(database.count(later).await, 1);
}

#[database::server_test]
async fn limit_follows_database_clock() {
    for ahead in [7_200, -7_200] {
        let database = Database::create().await;
        database.idempotency().await;
        let store = Idempotency::new(database.pool_with_clock_skew(ahead).await.unwrap());
        hourly(&store, "api").acquire_within(AT_ONCE).await.unwrap();
        assert_eq!(hours(hourly(&store, "api").wait_time().await.unwrap()), 1, "{ahead} s ahead");
    }
}

#[database::server_test]
async fn table_with_whole_seconds_is_refused() {
    let database = Database::create().await;
    let store = Idempotency::new(database.pool.clone());
    let create = store.schema_statements().swap_remove(0);
    database.execute(&create.replace("(6)", "").replace("TIMESTAMPTZ", "TIMESTAMPTZ(0)")).await;
    let error = hourly(&store, "api").acquire_within(AT_ONCE).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    assert!(error.to_string().contains("microsecond precision"), "{error}");
}
