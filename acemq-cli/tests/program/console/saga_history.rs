//! The Sagas page with more finished instances than it lists.

use super::{running::Console, scene::Scene};
use crate::{
    database::Database,
    support::{Run as _, acemq},
};

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn finished_sagas_are_listed_newest_first() {
    let scene = Scene::new("history").await;
    let database = Database::sqlite();
    database.run("SELECT 1").await;
    acemq(["saga", "schema", "--apply", "--database", &database.url]).ended().done();
    database.add_saga_history().await;
    let console = Console::start(scene.command(&[]).env("ACEMQ_DATABASE_URL", &database.url)).await;

    let page = console.until("/sagas?status=compensated", "Showing 1 to 200").await.body;
    let places = ["id=latest", "id=old-299", "id=old-298"].map(|id| page.find(id).expect(id));
    assert!(places.is_sorted() && page.contains("most recently finished"), "{page}");
    scene.close().await;
}
