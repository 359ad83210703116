//! An action's page, Activity and the audit log report what has happened.

use std::{
    fs::File,
    io::{BufRead as _, BufReader},
    process::Command,
    thread,
    time::SystemTime,
};

use acemq::{outbox::OutboxStore as _, saga::SagaStatus};
use acemq_sql::SqlOutbox;
use sqlx::PgPool;
use testkit::{OwnBroker, Proxy, eventually};

use super::{
    PATIENCE,
    running::Console,
    scene::{Scene, letter},
};
use crate::{
    checkout::{Checkout, is_halted, is_waiting},
    database::Database,
    times::parse_rfc3339,
};

fn instance(id: &str) -> String {
    format!("/sagas/instance?table=acemq_saga&saga=checkout&id={id}")
}

/// Cancels a saga and retries a record while their rows are locked, until the console gives up.
async fn assert_unanswered_changes_are_unknown(is_cut: bool) {
    const BLOCKED: &str = "SELECT count(*) FROM pg_stat_activity \
                           WHERE datname = current_database() AND wait_event_type = 'Lock'";
    let (scene, database) = (Scene::new("unknown").await, Database::postgres().await);
    let pool = PgPool::connect(&database.url).await.expect("a pool");
    let (checkout, outbox) = (Checkout::new(pool.clone()).await, SqlOutbox::new(pool.clone()));
    checkout.start("waits", is_waiting).await;
    outbox.create_table_if_absent().await.expect("the table");
    database.add("orders", 1).await;
    database.run("UPDATE acemq_outbox SET attempts = 10").await;
    let proxy = Proxy::in_front_of(&database.url).await;
    let folder = tempfile::tempdir().expect("a folder");
    let log = folder.path().join("audit.jsonl");
    let mut command = scene.command(&["--audit-log", log.to_str().expect("a path")]);
    let console =
        Console::start(command.env("ACEMQ_DATABASE_URL", proxy.url_for(&database.url))).await;
    let form = console.get(&instance("waits")).await.form("/sagas/cancel");
    let cancel = console.post(&form, "reason=fraud").await;
    let cancel = cancel.header("location").expect(&cancel.body).to_owned();
    let retry = console.preview(&console.get("/outbox").await.form("id=")).await;

    let mut lock = pool.begin().await.expect("a transaction");
    let rows = "SELECT 1 FROM acemq_saga, acemq_outbox FOR UPDATE";
    sqlx::raw_sql(rows).execute(&mut *lock).await.expect("the locks");
    for action in [&cancel, &retry] {
        console.confirm(action, "", "running").await;
    }
    eventually("both wait for the lock", PATIENCE, async || {
        sqlx::query_scalar::<_, i64>(BLOCKED).fetch_one(&pool).await.expect("a count") == 2
    })
    .await;
    if is_cut {
        proxy.reset();
    }
    eventually("both have ended", PATIENCE, async || console.audit().len() == 4).await;
    lock.commit().await.expect("a commit");
    eventually("both have taken effect", PATIENCE, async || {
        checkout.find("waits").await.status == SagaStatus::Compensating
            && outbox.counts().await.expect("the counts").exhausted == 0
    })
    .await;

    let mut ends = console.events().split_off(2);
    ends.sort();
    assert_eq!(ends, ["cancel-saga unknown", "retry-outbox unknown"]);
    for console in [console, Console::start(&mut command).await] {
        for page in [&cancel, &retry, "/actions"] {
            let page = console.until(page, "outcome unknown").await.body;
            assert!(!page.contains("failed") && !page.contains("0 of 1"), "{page}");
        }
    }
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn change_with_cut_connection_has_unknown_outcome() {
    assert_unanswered_changes_are_unknown(true).await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn change_that_the_database_refuses_has_failed() {
    let (scene, database) = (Scene::new("refused").await, Database::postgres().await);
    database.with_table().await;
    database.add("orders", 1).await;
    database.run("UPDATE acemq_outbox SET attempts = 10").await;
    database.run("ALTER TABLE acemq_outbox ADD CHECK (attempts = 10)").await;
    let console = Console::start(scene.command(&[]).env("ACEMQ_DATABASE_URL", &database.url)).await;
    let retry = console.preview(&console.get("/outbox").await.form("id=")).await;
    console.confirm(&retry, "", "failed").await;
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn replay_of_all_from_cut_or_outdated_snapshot_is_partial() {
    for (limit, late, said) in [("3", 0, "lacks 2 messages"), ("100", 2, "is out of date")] {
        let scene = Scene::new("partial").await;
        scene.fail((0..5 - late).map(letter)).await;
        let console = scene.console(&["--index-limit", limit]).await;
        scene.fail((5 - late..5).map(letter)).await;
        console.until("/", "<b>5</b>").await;
        let list = console.get(&format!("{}?search=order", scene.page)).await;

        let replay = console.preview(&list.form("/replay")).await;
        let preview = console.get(&replay).await.body;
        assert!(preview.contains(said) && preview.contains("may remain"), "{preview}");
        let result = console.confirm(&replay, "", "partial").await.body;
        assert!(result.contains("3 of 3") && result.contains("may remain"), "{result}");
        assert_eq!(console.events(), ["replay started", "replay partial"]);
        scene.holds(&scene.dlq, 2).await;
        scene.close().await;
    }
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn action_whose_end_cannot_be_logged_keeps_its_outcome() {
    let scene = Scene::new("unlogged").await;
    scene.fail([1, 2, 3].map(letter)).await;
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("audit");
    assert!(Command::new("mkfifo").arg(&log).status().unwrap().success());
    let pipe = log.clone();
    let reader = thread::spawn(|| BufReader::new(File::open(pipe)?).read_line(&mut String::new()));
    let console = scene.console(&["--audit-log", log.to_str().unwrap()]).await;
    let replay = console.preview(&console.get(&scene.page).await.form("/replay")).await;
    console.post(&format!("{replay}/confirm"), "rate=1").await;
    reader.join().unwrap().unwrap();
    let page = console.until(&replay, "write the audit log").await.body;
    assert!(page.contains("badge done") && page.contains("3 of 3"), "{page}");
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn activity_names_each_subject_and_the_time_of_its_action() {
    let scene = Scene::new("activity").await;
    let (checkout, database) = Checkout::on_sqlite().await;
    database.with_table().await;
    database.add("orders", 1).await;
    database.run("UPDATE acemq_outbox SET attempts = 10, id = 'r-1'").await;
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("audit.jsonl");
    let mut command = scene.command(&["--audit-log", log.to_str().unwrap()]);
    let console = Console::start(command.env("ACEMQ_DATABASE_URL", &database.url)).await;
    let mut actions = Vec::new();
    for id in ["refused-a", "refused-b"] {
        checkout.start(id, is_halted).await;
        let resume = console.get(&instance(id)).await.form("/sagas/resume?");
        actions.push(console.preview(&resume).await);
    }
    actions.push(console.preview(&console.get("/outbox").await.form("/outbox/retry")).await);
    console.confirm(&actions[2], "", "done").await;
    let between = SystemTime::now();
    console.confirm(&actions[1], "", "done").await;
    console.confirm(&actions[0], "", "done").await;

    for console in [console, Console::start(&mut command).await] {
        let activity = console.get("/actions").await;
        for subject in ["checkout/refused-a", "checkout/refused-b", "r-1"] {
            assert!(activity.body.contains(subject), "{subject}: {}", activity.body);
        }
        assert_eq!(activity.attributes("href", "/actions/"), actions);
        let newest = parse_rfc3339(&activity.attributes("datetime", "")[0]).unwrap();
        assert!(newest > between);
    }
    scene.close().await;
}

mod slow {
    use super::*;

    #[tokio::test]
    #[ignore = "slow"]
    async fn change_behind_a_long_lock_has_unknown_outcome() {
        assert_unanswered_changes_are_unknown(false).await;
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn replay_during_memory_alarm_counts_the_messages_in_doubt() {
        let broker = OwnBroker::start().await;
        let scene = Scene::on(broker.url(), "alarm", |queue| queue.classic().dead_letters()).await;
        scene.fail((0..100).map(letter)).await;
        let console = scene.console(&[]).await;
        let replay = console.preview(&console.get(&scene.page).await.form("/replay")).await;
        broker.ctl(&["set_vm_memory_high_watermark", "absolute", "1MB"]).await;
        console.confirm(&replay, "", "running").await;
        eventually("it has ended", PATIENCE, async || console.audit().len() == 2).await;

        let page = console.until(&replay, "outcome unknown").await.body;
        let (before, _) = page.split_once(" messages in doubt").expect(&page);
        let in_doubt: u64 = before.rsplit(' ').next().unwrap().parse().unwrap();
        broker.ctl(&["set_vm_memory_high_watermark", "0.6"]).await;
        let done = console.audit()[1]["done"].as_u64().unwrap();
        scene.holds(&scene.queue, done + in_doubt).await;
        scene.holds(&scene.dlq, 100 - done).await;
    }
}
