//! Runs `webhooks`, here on the in-memory broker.

mod endpoint;
mod on_demand;
mod replica;
mod slow;

use std::time::Duration;

use serde_json::json;
use sqlx::{Connection as _, PgConnection};
use testkit::{PostgresDatabase, eventually};

use self::{
    endpoint::{Answer, DEAD, Endpoint, FIVE_A_SECOND, HEALTHY},
    replica::Replica,
};

const SOON: Duration = Duration::from_secs(90);
const AT_ONCE: Duration = Duration::ZERO;

/// A delivery has two attempts, and a call that hangs outlasts the test.
async fn start_in_memory() -> (PostgresDatabase, Replica) {
    let database = PostgresDatabase::create().await;
    let flags = ["--delays", "10ms", "--call-timeout", "1h"];
    let service = Replica::start("memory://webhooks", database.url(), &flags).await;
    (database, service)
}

/// Has the relays publish every message again, as they do after a crash.
async fn duplicate_messages(database: &PostgresDatabase) {
    let mut connection = PgConnection::connect(database.url()).await.expect("connect");
    let unmark = "UPDATE acemq_outbox SET published_at = NULL WHERE published_at IS NOT NULL
                  RETURNING id";
    let mut ids: Vec<String> = Vec::new();
    eventually("a message has been published", SOON, async || {
        ids = sqlx::query_scalar(unmark).fetch_all(&mut connection).await.expect("unmark");
        !ids.is_empty()
    })
    .await;
    eventually("the duplicates are published", SOON, async || {
        let left =
            sqlx::query("SELECT FROM acemq_outbox WHERE id = ANY($1) AND published_at IS NULL");
        left.bind(&ids).fetch_all(&mut connection).await.expect("select").is_empty()
    })
    .await;
}

/// Delivers some events to a new endpoint. Their messages queue up behind all earlier ones.
async fn serve_another_customer(service: &Replica) {
    service.register("other", &Endpoint::start(AT_ONCE, HEALTHY).await, 1).await;
    service.send("other", 0..5).await;
    service.wait_for("other", "delivered", 5).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn in_memory_hanging_endpoint_keeps_its_limit_and_blocks_nobody() {
    let (database, service) = start_in_memory().await;
    let hanging = Endpoint::start(Duration::from_hours(1), HEALTHY).await;
    // More calls than the pool has connections.
    service.register("hanging", &hanging, 16).await;
    service.send("hanging", 0..200).await;
    eventually("its slots are full", SOON, async || hanging.record().in_flight >= 16).await;
    duplicate_messages(&database).await;
    serve_another_customer(&service).await;
    assert_eq!(hanging.called().len(), 16);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn in_memory_pause_holds_for_old_and_new_messages() {
    let (database, service) = start_in_memory().await;
    let paused = Endpoint::start(AT_ONCE, |_, _| Answer::Throttle(3_600)).await;
    service.register("paused", &paused, 1).await;
    service.send("paused", 0..3).await;
    eventually("it is called", SOON, async || !paused.called().is_empty()).await;
    duplicate_messages(&database).await;
    service.send("paused", 3..6).await;
    serve_another_customer(&service).await;
    assert_eq!(paused.called(), [0]);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn in_memory_throttled_call_uses_no_attempt() {
    let (_database, service) = start_in_memory().await;
    let throttling = Endpoint::start(AT_ONCE, |_, calls| match calls.len() {
        0 => Answer::Throttle(1),
        1 => Answer::Fail,
        _ => Answer::Accept,
    })
    .await;
    service.register("throttling", &throttling, 1).await;
    service.send("throttling", 0..1).await;
    service.wait_for("throttling", "delivered", 1).await;
    assert_eq!(throttling.called(), [0, 0, 0]);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn in_memory_dead_endpoint_is_disabled_and_redelivered_in_order() {
    let (_database, service) = start_in_memory().await;
    let dead = Endpoint::start(AT_ONCE, DEAD).await;
    service.register_ordered("dead", &dead).await;
    service.send("dead", 0..2).await;
    service.wait_for("dead", "enabled", false).await;
    service.send("dead", 2..4).await;
    serve_another_customer(&service).await;
    let error = "the endpoint answered 500";
    let status =
        json!({"enabled": false, "pending": 3, "delivered": 0, "failed": 1, "error": error});
    assert_eq!(service.status("dead").await, status);

    dead.record().rule = HEALTHY;
    service.redeliver("dead").await;
    service.wait_for("dead", "delivered", 4).await;
    assert_eq!(dead.called(), [0, 0, 0, 1, 2, 3]);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn in_memory_one_refused_event_does_not_disable_its_endpoint() {
    let (_database, service) = start_in_memory().await;
    let picky = Endpoint::start(AT_ONCE, |event, _| match event {
        0 => Answer::Fail,
        _ => Answer::Accept,
    })
    .await;
    service.register("picky", &picky, 1).await;
    service.send("picky", 0..3).await;
    service.wait_for("picky", "pending", 0).await;
    assert_eq!(picky.called(), [0, 1, 2, 0]);
    assert_eq!(service.status("picky").await["enabled"], true);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn in_memory_invalid_requests_are_refused() {
    let (_database, service) = start_in_memory().await;
    let url = Endpoint::start(AT_ONCE, HEALTHY).await.url;
    for (id, settings) in [
        ("a", json!({"url": "no URL", "max_in_flight": 1})),
        ("a", json!({"url": url, "max_in_flight": 0})),
        ("a", json!({"url": url, "max_in_flight": 2, "ordered": true})),
        ("a%0A", json!({"url": url, "max_in_flight": 1})),
    ] {
        assert_eq!(service.request("PUT", id, &settings).await.0, 422, "{id}: {settings}");
    }
    assert_eq!(service.request("POST", "a/events", &json!([1])).await.0, 404);
}
