//! Runs `web_shop`, here without servers.

mod replica;
mod slow;
mod soak;

use std::time::Duration;

use testkit::eventually;

use self::replica::Replica;

const SOON: Duration = Duration::from_secs(90);

const SHIPPED: &[&str] = &["confirmation mailed", "packed", "shipped"];
const CANCELLED: &[&str] = &["cancellation mailed", "cancelled", "confirmation mailed", "packed"];

#[test]
fn embedded_order_and_event_commit_together() {
    let mut shop = Replica::start(&[]);
    assert_eq!(shop.place("o-1"), 201);
    assert_eq!(shop.next_line(), "packing a book for order o-1");
    assert_eq!(shop.post("/orders", r#"{"id": "o-1", "item": "a lamp"}"#), 409, "the id is taken");
    assert_eq!(shop.post("/orders", r#"{"id": "o-2"}"#), 422, "an item is missing");
    assert_eq!(shop.place(&"x".repeat(58)), 422, "the id is too long");
    assert_eq!(shop.place(r"o\n"), 422, "the id cannot name a timer");
    assert_eq!(shop.post("/orders", r#"{"id": "o-3", "item": "a chair"}"#), 201);
    // The rejected orders in between were not packed.
    assert_eq!(shop.next_line(), "packing a chair for order o-3");
}

#[tokio::test]
async fn embedded_paid_order_ships_once() {
    let (shop, longest) = (Replica::start(&[]), "x".repeat(57));
    assert_eq!((shop.pay("o-1"), shop.get("/orders/o-1").0), (409, 404));
    assert_eq!([shop.place(&longest), shop.pay(&longest), shop.pay(&longest)], [201, 204, 409]);
    eventually("it ships", SOON, async || shop.history(&longest) == SHIPPED).await;
}

#[tokio::test]
async fn embedded_unpaid_order_is_cancelled() {
    let shop = Replica::start(&["--pay-within", "100ms"]);
    assert_eq!(shop.place("o-1"), 201);
    eventually("it is cancelled", SOON, async || shop.history("o-1") == CANCELLED).await;
    assert_eq!(shop.pay("o-1"), 409);
}

#[tokio::test]
async fn embedded_order_that_cannot_be_packed_is_cancelled() {
    let shop = Replica::start(&[]);
    assert_eq!(shop.post("/orders", r#"{"id": "o-1", "item": "a piano"}"#), 201);
    let failed = ["cancellation mailed", "cancelled", "confirmation mailed", "packing failed"];
    eventually("it is cancelled", SOON, async || shop.history("o-1") == failed).await;
    assert_eq!(shop.pay("o-1"), 409);
}

#[tokio::test]
async fn embedded_service_serves_probes_and_shuts_down_cleanly() {
    let (log, writer) = std::io::pipe().expect("a pipe");
    let shop = Replica::logging_to(writer.into(), &[]);
    assert_eq!((shop.get("/ready").0, shop.get("/live").0), (200, 200));
    let has_started = async || shop.get("/health").1.contains("outbox relay \"outbox\" is up");
    eventually("the relay has started", SOON, has_started).await;
    let (status, health) = shop.get("/health");
    assert_eq!(status, 200, "{health}");
    for component in [
        "connection \"acemq (publishing)\" is up",
        "connection \"acemq (consuming)\" is up",
        "consumer \"shop.packing\" is up",
        "check \"orders\" is up",
    ] {
        assert!(health.contains(component), "{component}: {health}");
    }
    assert_eq!([shop.place("o-1"), shop.pay("o-1")], [201, 204]);
    eventually("it ships", SOON, async || shop.history("o-1") == SHIPPED).await;
    shop.shut_down().await;

    let log = std::io::read_to_string(log).expect("its log");
    assert!(log.contains("shutting down gracefully"), "{log}");
    // On a busy machine, sqlx warns about slow statements.
    assert!(!log.lines().any(|line| line.contains("WARN") && !line.contains("sqlx")), "{log}");
}

// promise: HE-13
#[tokio::test]
async fn embedded_jobs_run_while_broker_is_unavailable() {
    // It never answers.
    let broker = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("amqp://{}", broker.local_addr().expect("its address"));
    let shop = Replica::start(&["--broker", &url]);
    eventually("the schedule and the purges run", SOON, async || {
        let health = shop.get("/health").1;
        ["recurring message \"report\" is up", "maintenance"].iter().all(|job| health.contains(job))
    })
    .await;
    assert_eq!(shop.place("o-1"), 201);
    assert!(!shop.get("/health").1.contains("shop.orders"));
    shop.shut_down().await;
}
