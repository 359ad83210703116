//! Authentication and startup errors of the console. The demo needs no servers.

use super::{
    http::send,
    running::{Console, command},
};
use crate::support::{Run as _, acemq, closed_port};

const ORDERS: &str = "/dead-letters/orders.dlq";

#[tokio::test]
async fn console_requires_token_known_host_and_csrf() {
    let console = Console::start(&mut command(&["--demo", "--allow-host", "ops.example"])).await;
    let (address, cookie) = (console.address, ("cookie", &*console.cookie));
    assert!(address.ip().is_loopback());
    let replay = format!("POST {}", console.until(ORDERS, "Replay all").await.form("/replay"));
    let (csrf, origin) = (console.csrf().await, console.url(""));
    let wrong_cookie = format!("{}0", console.cookie);
    let with_token = format!("GET /?token={}", console.token);
    for (request, headers, body, status) in [
        ("GET /", vec![], "", 401),
        ("GET /dead-letters/orders.dlq?token=wrong", vec![], "", 401),
        ("GET /?token=", vec![("cookie", &*wrong_cookie)], "", 401),
        (&*replay, vec![], &*csrf, 401),
        (&*with_token, vec![cookie, ("host", "other.example")], "", 403),
        (&*replay, vec![cookie], "", 403),
        (&*replay, vec![cookie], "csrf=wrong", 403),
        (&*replay, vec![cookie, ("origin", "http://127.0.0.1:1")], &*csrf, 403),
        (&*replay, vec![cookie, ("origin", "null")], &*csrf, 403),
        (&*replay, vec![cookie, ("origin", &*origin)], &*csrf, 303),
        ("GET /", vec![cookie, ("host", "ops.example")], "", 200),
        ("GET /assets/console.css", vec![], "", 200),
        ("GET /nowhere", vec![cookie], "", 404),
        ("GET /snapshots/orders.dlq/read", vec![cookie], "", 404),
        ("GET /dead-letters/orders", vec![cookie], "", 400),
        ("GET /dead-letters/orders.dlq?after=x", vec![cookie], "", 400),
    ] {
        let answer = send(address, request, &headers, body).await;
        assert_eq!(answer.status, status, "{request} {headers:?}");
        let policy = answer.header("content-security-policy").unwrap();
        assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"));
        assert!(!answer.body.contains(&console.token), "{request}");
        assert!(status != 401 || !answer.body.contains(&csrf["csrf=".len()..]));
    }
    let link = format!("GET //other.example/a?search=b&token={}", console.token);
    let answer = send(address, &link, &[], "").await;
    assert_eq!(answer.header("location"), Some("/other.example/a?search=b"));
    assert!(answer.header("set-cookie").unwrap().contains("HttpOnly; SameSite="));
    assert!(console.audit().is_empty());
}

#[tokio::test]
async fn demo_overview_stays_current_while_orders_arrive() {
    let console = Console::start(&mut command(&["--demo"])).await;
    console.until("/", "<code>acemq saga resolve</code>").await;
    // The second burst of emails follows twenty live orders.
    let search = console.until("/search?search=receipt-120000", ">handled</span>").await.body;
    assert!(!search.contains("incomplete"), "{search}");
    let overview = console.until("/", "orders.dlq holds 135 messages").await.body;
    for flaw in ["are out of date", "badge unknown", "`"] {
        assert!(!overview.contains(flaw), "{flaw}: {overview}");
    }
}

#[tokio::test]
async fn read_only_demo_refuses_every_action() {
    let console = Console::start(&mut command(&["--demo", "--read-only"])).await;
    for (path, text) in [
        ("/", "orders.dlq holds"),
        (ORDERS, "order.placed"),
        ("/outbox", "receipt-1000"),
        ("/sagas/instance?table=acemq_saga&saga=checkout&id=o-1017", "the bank refused"),
    ] {
        let forms = console.until(path, text).await.attributes("action", "");
        let reads = |it: &String| it == ORDERS || it == "/search" || it.starts_with("/snapshots/");
        assert!(forms.iter().all(reads), "{forms:?}");
    }
    for path in [
        "/dead-letters/orders.dlq/replay",
        "/dead-letters/orders.dlq/discard",
        "/dead-letters/orders.dlq/0/edit",
        "/outbox/retry?table=acemq_outbox",
        "/sagas/resolve?table=acemq_saga&saga=checkout&id=o-1017&step=charge",
        "/actions/0/confirm",
    ] {
        let answer = console.post(path, "").await;
        assert!(answer.status == 403 && answer.body.contains("is read-only"), "{path}");
    }
    assert_eq!(console.post("/snapshots/orders.dlq/read", "").await.status, 303);
}

#[tokio::test]
async fn console_shows_broker_outage_without_password() {
    let (port, _socket) = closed_port();
    let url = format!("amqp://ada:s3cret@127.0.0.1:{port}");
    let console = Console::start(command(&["orders"]).env("ACEMQ_URL", url)).await;
    let overview = console.until("/", "The broker is unavailable").await;
    assert!(overview.body.contains("No database") && !overview.body.contains("s3cret"));
}

#[test]
fn port_in_use_and_unwritable_audit_log_are_reported() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    for (ended, said) in [
        (acemq(["console", "--demo", "--listen", &address]).ended(), "choose a free port"),
        (command(&["--demo", "--audit-log", "/dev/null/log"]).ended(), "open the audit log"),
    ] {
        assert!(ended.code == Some(2) && ended.stderr.contains(said), "{ended:?}");
    }
}
