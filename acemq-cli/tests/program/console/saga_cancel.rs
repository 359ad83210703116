//! Saga instances that wait, and an operator who cancels or abandons them.

use std::time::Duration;

use acemq::{
    Saga,
    saga::{SagaStatus, StepContext},
};
use acemq_sql::{SqliteSagaStore, SqliteTx};

use super::{running::Console, scene::Scene};
use crate::support::{Run as _, acemq};

// promise: SG-19
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn long_wait_is_healthy_and_cancel_is_offered_before_abandon() {
    let scene = Scene::new("cancel").await;
    let folder = tempfile::tempdir().unwrap();
    let url = format!("sqlite://{}?mode=rwc", folder.path().join("shop.db").display());
    let pool = sqlx::SqlitePool::connect(&url).await.unwrap();
    let store = SqliteSagaStore::new(pool.clone());
    store.create_table_if_absent().await.unwrap();
    let never = async |(): (), _: StepContext, _: &mut SqliteTx| Ok::<_, acemq::Error>(None::<()>);
    let succeed = async |(): (), _: StepContext| Ok::<_, acemq::Error>(());
    let saga = Saga::durable("trip", store)
        .external_step("charge", succeed, succeed)
        .wait_until("approved", Duration::from_hours(48), never)
        .build()
        .unwrap();
    let _worker = saga.worker().start();
    let mut command = scene.command(&[]);
    let console = Console::start(command.env("ACEMQ_DATABASE_URL", &url)).await;
    let which = |id: &str| format!("table=acemq_saga&saga=trip&id={id}");
    for id in ["t-1", "t-2"] {
        _ = saga.start(id, &()).await.unwrap();
        let page = console.until(&format!("/sagas/instance?{}", which(id)), "Times out").await;
        let place = |text: &str| page.body.find(text).expect(text);
        assert!(place("Cancel instance…") < place("Abandon…"));
    }
    let aged = "UPDATE acemq_saga SET updated_at = '2001-01-01 00:00:00.000000'";
    sqlx::query(aged).execute(&pool).await.unwrap();
    let run = |arguments: &[&str]| {
        let mut command = acemq([]);
        command.args(arguments).arg("--no-management").env("ACEMQ_URL", &scene.url);
        command.env("ACEMQ_DATABASE_URL", &url).env("COLUMNS", "400").ended().text()
    };
    let report = run(&["doctor"]);
    assert!(report.contains("has no unresolved or stalled instances"), "{report}");

    let cancel = format!("/sagas/cancel?{}", which("t-1"));
    let abandon = format!("/sagas/abandon?{}", which("t-2"));
    assert_eq!(console.post(&cancel, "reason=+").await.status, 400);
    for (form, fields) in [(&cancel, "reason=%3Cfraud%3E"), (&abandon, "note=refunded")] {
        let preview = console.post(form, fields).await;
        console.confirm(preview.header("location").expect(&preview.body), "", "done").await;
    }
    assert_eq!(console.events()[..2], ["cancel-saga started", "cancel-saga done"]);
    assert_eq!(saga.run("t-1", &()).await.unwrap().compensated(), ["charge"]);
    console.until(&format!("/sagas/instance?{}", which("t-1")), "cancelled: &lt;fraud&gt;").await;
    assert_eq!(console.post(&cancel, "reason=again").await.status, 409);

    let abandoned = saga.instances().find("t-2").await.unwrap().unwrap();
    assert_eq!(abandoned.status, SagaStatus::Compensated);
    let page = console.until(&format!("/sagas/instance?{}", which("t-2")), "badge abandoned").await;
    assert!(!page.body.contains("badge compensated"));
    let list = console.get("/sagas?status=compensated").await;
    let mut badges = list.attributes("class", "badge ");
    badges.sort();
    assert_eq!(badges, ["badge abandoned", "badge compensated"]);
    let story = run(&["trace", "trip/t-2"]);
    assert!(story.contains("abandoned") && !story.contains("compensated"), "{story}");
    scene.close().await;
}
