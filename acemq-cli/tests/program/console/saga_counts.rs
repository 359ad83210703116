//! Each saga instance is counted once, and can be reached among many others.

use acemq_sql::SqlDatabase;
use sqlx::MySqlPool;
use testkit::MariaDbDatabase;

use super::{running::Console, scene::Scene};
use crate::{
    checkout::{Checkout, halt_without_reply, is_halted},
    database::{Database, Kind},
};

/// Has `copies` + 1 halted instances of `checkout`, a healthy and a corrupt one, and a halted `invoice`.
async fn troubled(copies: u32) -> Database {
    let (checkout, database) = Checkout::on_sqlite().await;
    checkout.start("refused", is_halted).await;
    halt_without_reply(&checkout.pool, "i-1").await;
    for id in ["healthy", "corrupt"] {
        _ = checkout.saga.start(id, &700).await.expect("a start");
    }
    database
        .run(&format!(
            "UPDATE acemq_saga SET state = '{{' WHERE instance = 'checkout/corrupt'; \
             WITH RECURSIVE copies (n) AS (SELECT 1 UNION SELECT n + 1 FROM copies LIMIT {copies}) \
             INSERT INTO acemq_saga (instance, saga, steps, status, state, version, claims, \
             created_at, updated_at) SELECT instance || n, saga, steps, status, state, version, \
             claims, created_at, updated_at FROM acemq_saga, copies \
             WHERE instance = 'checkout/refused'"
        ))
        .await;
    database
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn tiles_tabs_and_badges_count_each_instance_once() {
    for (copies, halted, in_trouble, open) in
        [(5, "7", "8", "9"), (1_199, "1,201", "1,202", "1,203")]
    {
        let (scene, database) = (Scene::new("counts").await, troubled(copies).await);
        let mut command = scene.command(&[]);
        let console = Console::start(command.env("ACEMQ_DATABASE_URL", &database.url)).await;
        for (tab, count) in [("running", "1"), ("stranded", "1"), ("halted", halted)] {
            let page = console.get(&format!("/sagas?status={tab}")).await;
            for count in [format!("{tab} <b>{count}</b>"), format!("open <b>{open}</b>")] {
                assert!(page.body.contains(&count), "{count}: {}", page.body);
            }
            let badge = format!("badge {tab}");
            assert!(page.attributes("class", "badge ").iter().all(|it| *it == badge), "{tab}");
            let instance = console.get(&page.attributes("href", "/sagas/instance")[0]).await;
            assert_eq!(instance.attributes("class", "badge ")[0], badge);
        }
        console.until("/", &format!("Sagas in trouble</span><strong>{in_trouble}")).await;
        scene.close().await;
    }
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn saga_filter_reaches_an_instance_behind_many_others() {
    let (scene, database) = (Scene::new("filter").await, troubled(1_199).await);
    let console = Console::start(scene.command(&[]).env("ACEMQ_DATABASE_URL", &database.url)).await;
    let all = console.get("/sagas?status=halted").await;
    let filters = all.attributes("href", "saga=invoice");
    let invoices = console.get(filters.first().expect("a filter")).await;
    assert!(invoices.body.contains("halted <b>1</b>"), "{}", invoices.body);
    let [only] = &invoices.attributes("href", "/sagas/instance")[..] else { panic!() };
    assert!(only.ends_with("id=i-1"), "{only}");
    let open = console.get(&invoices.attributes("href", "status=open")[0]).await;
    assert_eq!(open.attributes("href", "/sagas/instance").len(), 1, "a tab keeps the filter");
    scene.close().await;
}

async fn assert_overdue_instance_is_found(
    checkout: Checkout<impl SqlDatabase>,
    database: Database,
) {
    for number in 0..=400 {
        _ = checkout.saga.start(&format!("o-{number}"), &700).await.expect("a start");
    }
    // It is neither among the 200 least nor among the 200 most recently changed.
    let due = "UPDATE acemq_saga SET due_at = CASE instance WHEN 'checkout/o-200' \
               THEN '2001-01-01 00:00:00.000000' ELSE '2101-01-01 00:00:00.000000' END";
    database.run(due).await;
    let scene = Scene::new("overdue").await;
    let console = Console::start(scene.command(&[]).env("ACEMQ_DATABASE_URL", &database.url)).await;
    let page = console.get("/sagas?status=overdue").await;
    let listed = page.attributes("href", "/sagas/instance");
    assert!(matches!(&listed[..], [only] if only.ends_with("id=o-200")), "{}", page.body);
    assert!(page.body.contains("running <b>400</b>"), "{}", page.body);
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ and MariaDB"]
async fn overdue_instance_among_many_is_found_on_sqlite_and_mariadb() {
    let (checkout, database) = Checkout::on_sqlite().await;
    assert_overdue_instance_is_found(checkout, database).await;
    let mariadb = MariaDbDatabase::create().await;
    let checkout = Checkout::new(MySqlPool::connect(mariadb.url()).await.unwrap()).await;
    let database = Database { url: mariadb.url().to_owned(), kind: Kind::MariaDb(mariadb) };
    assert_overdue_instance_is_found(checkout, database).await;
}
