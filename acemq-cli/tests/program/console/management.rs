//! Finding queues through the management API. A stub stands in for it: the shared brokers have none.

use axum::{Json, Router, routing::get};
use serde_json::json;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use super::{
    running::{Console, command},
    scene::{Scene, letter},
};

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn discovery_counts_unacked_and_skips_auto_delete() {
    let scene = Scene::new("managed").await;
    scene.fail([letter(1)]).await;
    let queue = json!({
        "name": scene.dlq, "type": "classic", "durable": true, "auto_delete": true,
        "messages_ready": 1, "messages_unacknowledged": 1_233,
    });
    let page = json!({ "items": [queue], "page_count": 1 });
    let api = Router::new()
        .route("/api/whoami", get(Json(json!({ "name": "ops", "tags": ["management"] }))))
        .route("/api/queues/{vhost}", get(Json(page)))
        .route("/api/queues/{vhost}/{name}", get(Json(queue)));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://ops:s3cret@{}", listener.local_addr().unwrap());
    let _api = AbortOnDropHandle::new(tokio::spawn(axum::serve(listener, api).into_future()));

    let console =
        Console::start(command(&["--management", &url]).env("ACEMQ_URL", &scene.url)).await;
    let overview = console.until("/", "<b>1,234</b>").await.body;
    assert!(overview.contains(&scene.dlq) && !overview.contains("s3cret"), "{overview}");
    console.until(&scene.page, "it is an auto-delete queue").await;
    assert!(!scene.messages(&scene.dlq).await[0].redelivered());
    scene.close().await;
}
