//! The quorum dead-letter queues that `subscribe` declares.

use acemq::Queue;

use super::{
    running::Console,
    scene::{Scene, letter},
};

impl Scene {
    /// Has one message in each of its dead-letter and parking queues.
    pub(super) async fn quorum(name: &str) -> Self {
        let scene = Self::with(name, Queue::quorum_dead_letters).await;
        scene.fail([letter(3)]).await;
        let parked = format!("{}.parked", scene.queue);
        scene.mq.send_to_queue(&parked, "parcel-88").await.expect("sent");
        scene.holds(&parked, 1).await;
        scene
    }
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn quorum_queues_one_step_shows_reasons_and_completes_searches() {
    let scene = Scene::quorum("subscribed").await;
    let console = Console::start(&mut scene.command(&[])).await;
    let overview = console.until("/", "2 quorum queues with 2 messages").await;
    assert!(overview.body.contains("their order can change"), "{}", overview.body);
    console.post("/snapshots/search", "search=parcel-88").await;
    let unread = console.until("/search?search=parcel-88", "Read quorum queues").await.body;
    assert!(unread.contains("incomplete") && !unread.contains("<mark>"), "{unread}");

    assert_eq!(console.post(&overview.form("/quorum"), "").await.header("location"), Some("/"));
    console.until("/", "order * timed out").await;
    console.until("/search?search=parcel-88", "<mark>parcel-88</mark>").await;
    console.until("/search?search=Customer-3", "<mark>Customer-3</mark>").await;
    scene.holds(&scene.dlq, 1).await;

    // A queue that has changed needs the step again, which returns to the search.
    scene.fail([letter(4)]).await;
    console.until(&scene.page, "The queue now holds 2.").await;
    let search = "/search?search=Customer-4";
    let stale = console.until(search, "1 quorum queue with 2 messages").await;
    assert!(!stale.body.contains("<mark>"), "{}", stale.body);
    assert_eq!(console.post(&stale.form("/quorum"), "").await.header("location"), Some(search));
    console.until(search, "<mark>Customer-4</mark>").await;
    scene.holds(&scene.dlq, 2).await;
    assert_eq!(scene.ready(&scene.queue).await, 0);
    assert_eq!(console.post("/snapshots/quorum?back=//example.com", "").await.status, 400);
    drop(console);
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn quorum_queues_read_only_console_refuses_the_step() {
    let scene = Scene::quorum("watched").await;
    let console = Console::start(&mut scene.command(&["--read-only"])).await;
    let overview = console.until("/", "without --read-only to read them").await;
    assert!(overview.attributes("action", "/quorum").is_empty());
    assert_eq!(console.post("/snapshots/quorum?back=overview", "").await.status, 400);
    drop(console);
    scene.close().await;
}
