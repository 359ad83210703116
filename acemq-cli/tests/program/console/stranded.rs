//! A saga instance that a deploy has made unreadable.

use acemq::Saga;
use serde_json::{Value, json};

use super::{running::Console, scene::Scene};
use crate::{
    checkout::no_undo,
    support::{Run as _, acemq},
};

// promise: SG-15
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn stranded_saga_shows_its_field_in_doctor_show_and_console() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Fare {
        currency: String,
    }
    let scene = Scene::new("stranded").await;
    let folder = tempfile::tempdir().unwrap();
    let url = format!("sqlite://{}?mode=rwc", folder.path().join("shop.db").display());
    let store = acemq_sql::SqliteSagaStore::new(sqlx::SqlitePool::connect(&url).await.unwrap());
    store.create_table_if_absent().await.unwrap();
    let old = Saga::durable("trip", store.clone()).external_step(
        "pay",
        async |_: Value, _| Ok::<_, acemq::HandlerError>(()),
        no_undo,
    );
    _ = old.build().unwrap().start("t-1", &json!({})).await.unwrap();
    let new = Saga::durable("trip", store).external_step(
        "pay",
        async |_: Fare, _| Ok::<_, acemq::HandlerError>(()),
        no_undo,
    );
    new.build().unwrap().run("t-1", &Fare { currency: "EUR".into() }).await.unwrap_err();

    for (code, arguments) in [
        (1, &["doctor", "--no-management"][..]),
        (0, &["saga", "list"]),
        (0, &["saga", "show", "trip/t-1"]),
        (0, &["saga", "show", "trip/t-1", "--json"]),
    ] {
        let mut command = acemq([]);
        command.args(arguments).env("ACEMQ_URL", &scene.url).env("ACEMQ_DATABASE_URL", &url);
        let ended = command.env("COLUMNS", "400").ended();
        let text = ended.text();
        assert_eq!(ended.code, Some(code), "{text}{}", ended.stderr);
        assert!(text.contains("stranded") && text.contains("`currency`"), "{text}");
    }
    let mut command = scene.command(&[]);
    let console = Console::start(command.env("ACEMQ_DATABASE_URL", &url)).await;
    for page in ["/sagas?status=stranded", "/sagas/instance?table=acemq_saga&saga=trip&id=t-1"] {
        assert!(console.until(page, "`currency`").await.body.contains("tranded: "), "{page}");
    }
    scene.close().await;
}
