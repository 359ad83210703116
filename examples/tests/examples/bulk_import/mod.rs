//! Runs `bulk_import`, here on the in-memory broker.

mod api;
mod on_demand;
mod replica;
mod slow;

use std::time::Duration;

use serde_json::json;
use sqlx::{PgPool, postgres::PgPoolOptions};
use testkit::{PostgresDatabase, eventually};

use self::{
    api::{Answer, Api, HEALTHY, Rule},
    replica::Replica,
};

const SOON: Duration = Duration::from_secs(90);
const AT_ONCE: Duration = Duration::ZERO;
/// The size of a tenant's window.
const PLACES: usize = 8;

/// An import's id, its status and its failed chunks.
type Report = (i64, String, Vec<i32>);

struct Setup {
    service: Replica,
    api: Api,
    pool: PgPool,
    _database: PostgresDatabase,
}

async fn start_in_memory(rule: Rule, flags: &[&str]) -> Setup {
    let (database, api) = tokio::join!(PostgresDatabase::create(), Api::start(AT_ONCE, rule));
    let service = Replica::start("memory://imports", database.url(), &api, flags).await;
    Setup { service, api, pool: connect(&database).await, _database: database }
}

async fn connect(database: &PostgresDatabase) -> PgPool {
    PgPoolOptions::new().max_connections(1).connect(database.url()).await.expect("connect")
}

/// Waits for at least `count` reports, and returns all by their import.
async fn reports(pool: &PgPool, count: usize) -> Vec<Report> {
    let mut reports = Vec::new();
    eventually("the final steps have run", SOON, async || {
        let select = sqlx::query_as("SELECT * FROM reports ORDER BY import");
        reports = select.fetch_all(pool).await.expect("select");
        reports.len() >= count
    })
    .await;
    reports
}

fn report(import: i64, status: &str, failed: &[i32]) -> Report {
    (import, status.to_owned(), failed.to_vec())
}

const LARGE_HANGS: Rule =
    |text, _| if text.starts_with("large") { Answer::Hang } else { Answer::Embed };

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn in_memory_large_import_keeps_to_its_window_and_blocks_nobody() {
    let Setup { service, api, pool, .. } = &start_in_memory(LARGE_HANGS, &["--delays", "1h"]).await;
    let large = service.upload("a", "large", 20_000).await;
    eventually("its window is full", SOON, async || api.count("large") >= PLACES).await;
    let small = service.upload("b", "small", 10).await;
    assert_eq!(reports(pool, 1).await, [report(small, "finished", &[])]);
    let progress = json!({"status": "running", "chunks": 20_000, "stored": 0, "failed": []});
    assert_eq!(service.progress(large).await, progress);
    let sent = sqlx::query("SELECT FROM chunks WHERE status = 'sent'").fetch_all(pool).await;
    assert_eq!(sent.expect("select").len(), PLACES);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn in_memory_cancelled_and_superseded_imports_free_their_places() {
    // The chunks of the first two uploads hang, and no place expires.
    let rule: Rule = |_, calls| if calls.len() < 2 * PLACES { Answer::Hang } else { Answer::Embed };
    let Setup { service, api, pool, .. } = &start_in_memory(rule, &["--lease", "1h"]).await;
    let cancelled = service.upload("a", "first", 2_000).await;
    eventually("its window is full", SOON, async || api.count("first") >= PLACES).await;
    let superseded = service.upload("a", "second", 2_000).await;
    assert_eq!(service.cancel(cancelled).await["status"], "cancelled");
    eventually("the next has its places", SOON, async || api.count("second") >= PLACES).await;
    let latest = service.upload("a", "second", 10).await;

    let expected = [
        report(cancelled, "cancelled", &[]),
        report(superseded, "superseded", &[]),
        report(latest, "finished", &[]),
    ];
    assert_eq!(reports(pool, 3).await, expected);
    assert_eq!(service.cancel(latest).await["status"], "finished");
    assert_eq!(api.count("first"), PLACES);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn in_memory_failing_chunks_do_not_keep_their_places() {
    let rule: Rule = |_, calls| if calls.len() < PLACES { Answer::Fail } else { Answer::Embed };
    let flags = ["--delays", "1h", "--lease", "1h"];
    let Setup { service, api, .. } = &start_in_memory(rule, &flags).await;
    let import = service.upload("a", "text", PLACES + 5).await;
    service.wait_for(import, "stored", 5).await;
    assert_eq!(service.progress(import).await["status"], "running");
    assert_eq!(api.count("text"), PLACES + 5);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn in_memory_final_step_names_failed_chunks() {
    let rule: Rule = |text, calls| match (text, calls.iter().filter(|it| it.text == text).count()) {
        ("text 2", _) => Answer::Refuse,
        ("text 3", _) | ("text 4", 1) => Answer::Fail,
        // A 429 uses no attempt.
        ("text 4", 0) => Answer::Throttle(1),
        _ => Answer::Embed,
    };
    let flags = ["--delays", "10ms", "--sweep-every", "1s"];
    let Setup { service, api, pool, .. } = &start_in_memory(rule, &flags).await;
    let import = service.upload("a", "text", 5).await;
    assert_eq!(reports(pool, 1).await, [report(import, "finished", &[2, 3])]);
    let progress = json!({"status": "finished", "chunks": 5, "stored": 3, "failed": [2, 3]});
    assert_eq!(service.progress(import).await, progress);
    assert_eq!(["text 2", "text 3", "text 4"].map(|text| api.count(text)), [1, 2, 3]);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn in_memory_lost_and_parked_messages_are_replaced() {
    let flags = ["--lease", "1s", "--sweep-every", "1s"];
    let Setup { service, pool, .. } = &start_in_memory(HEALTHY, &flags).await;
    // The upload's event is lost, as is the first message of each odd chunk. That of each even one is
    // malformed, and so is parked.
    let sabotage = r#"
        CREATE FUNCTION sabotage() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF NEW.routing_key = 'import.uploaded' OR NEW.body ~ '[13579],"ticket":1}' THEN
                NEW.published_at = now();
            ELSIF NEW.body ~ '"ticket":1}' THEN
                NEW.body = '{';
            END IF;
            RETURN NEW;
        END $$;
        CREATE TRIGGER sabotage BEFORE INSERT ON acemq_outbox FOR EACH ROW EXECUTE FUNCTION sabotage()"#;
    sqlx::raw_sql(sabotage).execute(pool).await.expect("create the trigger");
    let import = service.upload("a", "text", PLACES + 2).await;
    assert_eq!(reports(pool, 1).await, [report(import, "finished", &[])]);
    let resent = sqlx::query("SELECT FROM chunks WHERE status = 'stored' AND ticket > 1");
    assert_eq!(resent.fetch_all(pool).await.expect("select").len(), PLACES + 2);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn in_memory_empty_upload_finishes_and_invalid_requests_are_refused() {
    let Setup { service, pool, .. } = &start_in_memory(HEALTHY, &[]).await;
    let empty = service.upload("a", "empty", 0).await;
    assert_eq!(reports(pool, 1).await, [report(empty, "finished", &[])]);
    assert_eq!(service.0.request("PUT", "/tenants/a/documents/b", "\0").await.0, 422);
    assert_eq!(service.0.request("GET", "/imports/99", "").await.0, 404);
    assert_eq!(service.0.request("DELETE", "/imports/99", "").await.0, 404);
}
