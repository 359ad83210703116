//! Three replicas on RabbitMQ and PostgreSQL, through a deploy, kills, a database outage and 429s.

use std::collections::VecDeque;

use futures_util::future::join_all;
use testkit::{BrokerVersion, Proxy, VirtualHost};

use super::*;

const FLAGS: &[&str] =
    &["--rate", "20", "--lease", "10s", "--sweep-every", "1s", "--delays", "10ms,10ms,10ms"];

/// Logs each start and pause of the limit, and each write of a stored chunk, by the database's clock.
const AUDIT: &str = "
    CREATE TABLE limit_log (id SERIAL, start TIMESTAMPTZ, next_start TIMESTAMPTZ, is_pause BOOLEAN);
    CREATE FUNCTION log_limit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        -- An update that reserves a start records the next one, and may round `expires_at` up.
        INSERT INTO limit_log (start, next_start, is_pause) VALUES (
            NEW.recorded_at - CASE TG_OP WHEN 'UPDATE' THEN INTERVAL '50 ms' ELSE INTERVAL '0' END, NEW.expires_at,
            CASE TG_OP WHEN 'UPDATE' THEN NEW.recorded_at = OLD.recorded_at ELSE NEW.expires_at > NEW.recorded_at + '500 ms' END);
        RETURN NULL;
    END $$;
    CREATE TRIGGER log AFTER INSERT OR UPDATE ON acemq_idempotency FOR EACH ROW
        WHEN (NEW.state = 'LIMIT') EXECUTE FUNCTION log_limit();

    CREATE TABLE store_log (id BIGINT);
    CREATE FUNCTION log_store() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO store_log VALUES (NEW.id);
        RETURN NULL;
    END $$;
    CREATE TRIGGER log AFTER UPDATE ON chunks FOR EACH ROW
        WHEN ('stored' IN (OLD.status, NEW.status)) EXECUTE FUNCTION log_store()";

/// The starts that follow the one before by less than 50 ms, or that fall into a pause.
const EARLY_STARTS: &str = "
    SELECT count(*) FROM limit_log later JOIN limit_log earlier ON earlier.id < later.id
    WHERE NOT later.is_pause AND later.start <
        CASE WHEN earlier.is_pause THEN earlier.next_start ELSE earlier.start + '50 ms' END";

/// The chunks that lack their embedding, or were not written exactly once.
const WRONG_CHUNKS: &str = "
    SELECT count(*) FROM chunks c WHERE status <> 'failed' AND (embedding IS DISTINCT FROM '[' || text || ']'
        OR (SELECT count(*) FROM store_log l WHERE l.id = c.id) <> 1)";

/// Refuses each document's third chunk, fails its fifth once, and throttles every fortieth call.
const TROUBLED: Rule = |text, calls| {
    let has_failed = calls.iter().any(|call| call.text == text && call.answer == Answer::Fail);
    match text.rsplit(' ').next() {
        _ if calls.len() % 40 == 19 => Answer::Throttle(1),
        Some("3") => Answer::Refuse,
        Some("5") if !has_failed => Answer::Fail,
        _ => Answer::Embed,
    }
};

async fn count(pool: &PgPool, query: &'static str) -> i64 {
    sqlx::query_scalar(query).fetch_one(pool).await.expect("count")
}

/// Uploads a new tenant's document, and returns once the API is working on it, so that the next step of the
/// test interrupts work.
async fn begin_import(replica: &Replica, api: &Api, imports: &mut Vec<i64>) {
    let name = format!("tenant-{}-", imports.len());
    imports.push(replica.upload(&name, &name, 2 * PLACES).await);
    eventually("the import is under way", SOON, async || api.count(&name) > 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn imports_end_once_within_limit_through_deploy_kills_and_outage() {
    let (host, database) =
        tokio::join!(VirtualHost::create(BrokerVersion::V4), PostgresDatabase::create());
    let mut proxy = Proxy::in_front_of(database.url()).await;
    let (broker, proxied) = (host.url(), proxy.url_for(database.url()));
    let api = Api::start(Duration::from_millis(200), TROUBLED).await;
    let start = || Replica::start(&broker, &proxied, &api, FLAGS);
    let mut replicas = VecDeque::from(join_all([start(), start(), start()]).await);
    let pool = connect(&database).await;
    sqlx::raw_sql(AUDIT).execute(&pool).await.expect("create the triggers");

    // It competes with all the others, until it is cancelled.
    let large = replicas[0].upload("large", "large", 20_000).await;
    let mut imports = Vec::new();

    // A rolling deploy.
    for _ in 0..3 {
        let old = replicas.pop_front().expect("a replica");
        begin_import(&old, &api, &mut imports).await;
        old.0.shut_down().await;
        replicas.push_back(start().await);
    }

    for _ in 0..3 {
        let victim = replicas.pop_front().expect("a replica");
        begin_import(&victim, &api, &mut imports).await;
        drop(victim);
        replicas.push_back(start().await);
    }

    // The outage outlasts several sweeps, and the starts that were reserved before it.
    begin_import(&replicas[0], &api, &mut imports).await;
    proxy.cut().await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    proxy.restore().await;

    let mut expected = Vec::from_iter(imports.iter().map(|id| report(*id, "finished", &[3])));
    assert_eq!(reports(&pool, imports.len()).await, expected);
    replicas[0].wait_for(large, "failed", [3]).await;
    replicas[0].cancel(large).await;
    expected.insert(0, report(large, "cancelled", &[3]));
    reports(&pool, expected.len()).await;
    for import in imports {
        assert_eq!(replicas[0].progress(import).await["stored"], 2 * PLACES - 1);
    }
    join_all(replicas.into_iter().map(|replica| replica.0.shut_down())).await;

    assert_eq!(reports(&pool, 0).await, expected);
    let ends = "SELECT count(*) FROM acemq_outbox WHERE routing_key = 'import.ended'";
    assert_eq!(count(&pool, ends).await, i64::try_from(expected.len()).expect("a count"));
    assert_eq!(count(&pool, WRONG_CHUNKS).await, 0);
    assert_eq!(count(&pool, EARLY_STARTS).await, 0);
    let starts = count(&pool, "SELECT count(*) FROM limit_log WHERE NOT is_pause").await;
    let pauses = count(&pool, "SELECT count(*) FROM limit_log WHERE is_pause").await;
    let calls = i64::try_from(api.count("")).expect("a count");
    println!("{calls} calls in {starts} starts, with {pauses} pauses");
    assert!(calls <= starts, "{calls} calls had only {starts} starts");
    assert!(pauses > 0, "no 429 has paused the limit");
}
