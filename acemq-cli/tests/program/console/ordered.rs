//! Replaying to an ordered queue.

use acemq::Queue;

use super::scene::{Scene, letter};

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn replay_to_an_ordered_queue_takes_a_tick() {
    let ordered = |queue: Queue| queue.classic().single_active_consumer().dead_letters();
    let scene = Scene::with("ledger", ordered).await;
    scene.fail([letter(1)]).await;
    let console = scene.console(&[]).await;
    let rows = console.get(&scene.page).await;
    let form = console.get(&rows.attributes("href", "?position=")[0]).await.form("/replay");
    let action = console.preview(&form).await;
    let preview = console.get(&action).await.body;
    assert!(preview.contains("handled after later messages with the same"), "{preview}");

    let refused = console.post(&format!("{action}/confirm"), "").await;
    assert!(refused.status == 400 && refused.body.contains("to replay anyway"), "{refused:?}");
    let refused = console.post(&format!("{action}/confirm"), "reorder=on&rate=0").await;
    assert!(refused.status == 400 && refused.body.contains(" checked"), "{refused:?}");
    assert_eq!(scene.ready(&scene.queue).await, 0);
    console.confirm(&action, "reorder=on", "done").await;
    scene.holds(&scene.queue, 1).await;
    assert_eq!(console.audit()[0]["details"]["ordered"], *scene.queue);
    drop(console);
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn replay_to_a_queue_that_became_ordered_advises_the_tick() {
    let scene = Scene::new("ledger").await;
    scene.fail([letter(1)]).await;
    let console = scene.console(&[]).await;
    let action = console.preview(&console.get(&scene.page).await.form("/replay")).await;
    scene.mq.delete_queue(&scene.queue).await.unwrap();
    let ordered = Queue::new(&*scene.queue).classic().single_active_consumer();
    scene.mq.declare_queue(&ordered).await.unwrap();
    let page = console.confirm(&action, "", "failed").await.body;
    assert!(page.contains("Replay out of order") && !page.contains("allow"), "{page}");
    scene.close().await;
}
