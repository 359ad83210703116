//! Queues on the command line limit what the console shows and changes.

use super::{
    running::Console,
    scene::{Scene, letter},
};

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn named_queues_other_queue_is_refused_on_every_page() {
    let (orders, secret) = (Scene::new("orders").await, Scene::new("secret").await);
    secret.fail([1, 2].map(letter)).await;
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("audit.jsonl");
    let arguments = ["--audit-log", log.to_str().unwrap()];
    let earlier = secret.console(&arguments).await;
    let list = earlier.get(&secret.page).await;
    let messages = list.attributes("href", "?position=");
    let discard = earlier.preview(&earlier.get(&messages[0]).await.form("/discard")).await;
    earlier.confirm(&discard, "", "done").await;
    drop(earlier);

    let console = Console::start(&mut orders.command(&arguments)).await;
    let editor = messages[1].replace('?', "/edit?");
    for form in ["/read", "/filter", "/replay", "/discard"].map(|verb| list.form(verb)) {
        let answer = console.post(&form, "").await;
        assert!(answer.status == 404 && answer.body.contains("does not watch"), "{form}");
    }
    for page in [&secret.page, &messages[1], &editor] {
        let answer = console.get(page).await;
        assert!(answer.status == 404 && answer.body.contains("does not watch"), "{page}");
    }
    for page in [discard.clone(), format!("{discard}/discarded.jsonl")] {
        assert_eq!(console.get(&page).await.status, 404, "{page}");
    }
    assert!(!console.get("/actions").await.body.contains(&secret.dlq));
    let search = console.get(&format!("/search?search={}", secret.dlq)).await;
    assert!(!search.body.contains("Open the queue"));
    assert_eq!(console.get(&format!("/dead-letters/{}.parked", orders.queue)).await.status, 200);
    assert_eq!(secret.ids(&secret.dlq).await, ["o-1"]);
    orders.close().await;
    secret.close().await;
}
