//! An action happens once, to the previewed messages, and loses none.

use std::collections::BTreeSet;

use acemq::Queue;
use futures_util::future::join_all;
use serde_json::json;
use testkit::eventually;

use super::{
    PATIENCE,
    running::Console,
    scene::{Scene, headers, letter},
};
use crate::{
    database::Database,
    support::{Finish as _, Run as _, acemq},
};

/// The form that replays or discards the message in a row of the list.
async fn form_of(console: &Console, scene: &Scene, row: usize, verb: &str) -> String {
    let rows = console.get(&format!("{}?sort=oldest", scene.page)).await;
    console.get(&rows.attributes("href", "?position=")[row]).await.form(verb)
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn repeated_replay_click_spares_identical_message() {
    let scene = Scene::new("twins").await;
    scene.fail([1, 1, 2].map(letter)).await;
    let console = scene.console(&[]).await;
    let form = form_of(&console, &scene, 0, "/replay").await;
    let (first, second) = (console.preview(&form).await, console.preview(&form).await);
    join_all([(); 4].map(|()| console.confirm(&first, "", "done"))).await;
    console.confirm(&first, "", "done").await;
    console.confirm(&second, "", "outdated").await;
    assert_eq!(console.post(&form, "").await.status, 409, "a page from before the replay");

    // After a new read, the twin is where the replayed message was.
    let read = console.get(&scene.page).await.form("/read");
    console.post(&read, "").await;
    console.until(&scene.page, "Read queue").await;
    assert_eq!(console.post(&form, "").await.status, 409, "a page of the old snapshot");

    assert_eq!(scene.ids(&scene.queue).await, ["o-1"]);
    assert_eq!(scene.ids(&scene.dlq).await, ["o-1", "o-2"]);
    assert_eq!(console.events(), ["replay started", "replay done"]);
    let entry = &console.audit()[1];
    assert_eq!((&entry["ids"], &entry["details"]["queue"]), (&json!(["o-1"]), &json!(scene.dlq)));
    assert!(!entry.to_string().contains("Customer"), "{entry}");
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn stale_snapshot_spares_newer_messages() {
    let scene = Scene::new("stale").await;
    scene.fail([1, 2].map(letter)).await;
    let (stale, other) = (scene.console(&[]).await, scene.console(&[]).await);
    let discard_all = stale.preview(&stale.get(&scene.page).await.form("/discard")).await;
    let replay = other.preview(&form_of(&other, &scene, 0, "/replay").await).await;
    other.confirm(&replay, "", "done").await;
    let (same_id, _) = letter(1);
    scene.fail([(same_id, b"{}".into()), letter(4)]).await;

    let outcome = stale.confirm(&discard_all, "", "partial").await.body;
    assert!(outcome.contains("1 of 2") && outcome.contains("gone from the queue"), "{outcome}");
    stale.until(&scene.page, "o-4").await;
    assert_eq!(scene.ids(&scene.dlq).await, ["o-1", "o-4"]);
    assert_eq!(stale.audit()[1]["ids"], json!(["o-2"]));
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn console_stop_or_kill_during_replay_loses_nothing() {
    const COUNT: u64 = 600;
    for signal in ["TERM", "KILL"] {
        let scene = Scene::new("killed").await;
        scene.fail((0..COUNT).map(letter)).await;
        let mut console = scene.console(&[]).await;
        let replay = console.preview(&console.get(&scene.page).await.form("/replay")).await;
        console.confirm(&replay, "rate=1", "running").await;
        eventually("one is replayed", PATIENCE, async || scene.ready(&scene.queue).await > 0).await;
        console.process.signal(signal);
        let has_ended = async || console.process.try_wait().unwrap().is_some();
        eventually("the console has ended", PATIENCE, has_ended).await;

        eventually("every message is in a queue", PATIENCE, async || {
            let ids = [scene.ids(&scene.queue).await, scene.ids(&scene.dlq).await].concat();
            BTreeSet::from_iter(ids).len() as u64 == COUNT
        })
        .await;
        if signal == "TERM" {
            assert!(console.process.wait().unwrap().success());
            assert_eq!(console.events(), ["replay started", "replay stopped"]);
            let done = console.audit()[1]["done"].as_u64().unwrap();
            scene.holds(&scene.queue, done).await;
            scene.holds(&scene.dlq, COUNT - done).await;
        } else {
            assert_eq!(console.events(), ["replay started"]);
        }
        scene.close().await;
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn unwritable_audit_log_blocks_action() {
    let scene = Scene::new("unaudited").await;
    scene.fail([letter(1)]).await;
    let console = scene.console(&["--audit-log", "/dev/full"]).await;
    let discard = console.preview(&console.get(&scene.page).await.form("/discard")).await;
    assert!(console.confirm(&discard, "", "failed").await.body.contains("write the audit log"));
    assert_eq!(scene.ids(&scene.dlq).await, ["o-1"]);
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn quorum_queue_is_read_on_request_and_marked_partial() {
    let scene = Scene::new("quorum").await;
    scene.mq.delete_queue(&scene.dlq).await.unwrap();
    scene.mq.declare_queue(&Queue::new(&*scene.dlq)).await.unwrap();
    scene.fail([1, 2, 3].map(letter)).await;
    for arguments in [&["--read-only"][..], &["--index-limit", "2"]] {
        let console = Console::start(&mut scene.command(arguments)).await;
        let read = console.until(&scene.page, "it is a quorum queue").await.form("/read");
        console.post(&read, "").await;
        let page = console.until(&scene.page, "Read queue").await;
        if arguments == ["--read-only"] {
            assert!(page.body.contains("Not read yet"), "{}", page.body);
            continue;
        }
        let page = console.until(&scene.page, "1 more were not read").await;
        console.until(&format!("{}?search=o-3", scene.page), "The snapshot is incomplete").await;
        console.confirm(&console.preview(&page.form("/replay")).await, "", "partial").await;
    }
    assert_eq!(scene.ids(&scene.queue).await, ["o-1", "o-2"]);
    scene.holds(&scene.dlq, 1).await;
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn discarding_one_of_two_long_reasons_shows_samples_and_saves_the_messages() {
    let scene = Scene::new("saved").await;
    let context = "call the inventory service: ".repeat(10);
    let failure = |number: u64, cause| {
        let properties = headers(&[("x-acemq-error", &format!("{context}{cause}: {context}"))]);
        // Larger than the snapshot stores.
        let body = format!("\"{}\"", "x".repeat(300_000));
        (properties.with_message_id(format!("o-{number}").into()), body.into_bytes())
    };
    scene.fail([failure(1, "refused"), failure(2, "refused"), failure(3, "forbidden")]).await;
    let before = scene.messages(&scene.dlq).await;
    let console = scene.console(&[]).await;
    let list = console.get(&scene.page).await;
    let message = console.get(&list.attributes("href", "?position=")[0]).await.body;
    assert!(message.contains("has only the first") && !message.contains("Edit and"), "{message}");
    let [_, rare] = &list.attributes("href", "?reason=")[..] else { panic!("{}", list.body) };

    let discard = console.preview(&console.get(rare).await.form("/discard")).await;
    let preview = console.get(&discard).await.body;
    assert!(preview.contains("Sample") && preview.contains("o-3") && !preview.contains("o-1<"));
    let done = console.confirm(&discard, "", "done").await;
    assert_eq!(scene.ids(&scene.dlq).await, ["o-1", "o-2"]);

    let download = console.get(&done.attributes("href", "discarded.jsonl")[0]).await.body;
    let file = console.audit()[1]["details"]["saved_in"].as_str().unwrap().to_owned();
    assert_eq!(std::fs::read_to_string(&file).unwrap(), download);
    #[cfg(unix)]
    assert_eq!(std::os::unix::fs::MetadataExt::mode(&std::fs::metadata(&file).unwrap()) & 0o77, 0);
    let mut import = acemq(["dlq", "import", &scene.queue, &file, "--no-management"]);
    import.env("ACEMQ_URL", &scene.url).ended().done();
    assert_eq!(scene.messages(&scene.dlq).await[2].fingerprint(), before[2].fingerprint());
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn queue_with_a_consumer_gets_no_snapshot_and_no_replay() {
    let scene = Scene::new("shared").await;
    scene.fail([1, 2].map(letter)).await;
    let earlier = scene.console(&[]).await;
    let replay = earlier.preview(&earlier.get(&scene.page).await.form("/replay")).await;
    let hold = |_: acemq::Message<serde_json::Value>| {
        std::future::pending::<Result<(), acemq::HandlerError>>()
    };
    let reader = scene.mq.consumer(&*scene.dlq).declare(false).prefetch(1).start(hold);
    let reader = reader.await.unwrap();
    let console = Console::start(&mut scene.command(&[])).await;
    let page = console.until(&scene.page, "another reader").await.body;
    assert!(!page.contains("Snapshot of"), "{page}");
    assert!(earlier.confirm(&replay, "", "failed").await.body.contains("another reader"));
    drop(reader);
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn preview_lists_unmasked_reasons_and_warns_about_age() {
    let scene = Scene::new("unmasked").await;
    let failure = |number| {
        let reason = if number < 10 { "send invoice 422" } else { "send invoice 503" };
        let properties = headers(&[("x-acemq-error", reason)]).with_timestamp(1_700_000_000);
        (properties.with_message_id(format!("o-{number}").into()), b"{}".into())
    };
    scene.fail((0..40).map(failure)).await;
    let console = scene.console(&[]).await;
    let list = console.get(&scene.page).await;
    for verb in ["/discard", "/replay"] {
        let preview = console.get(&console.preview(&list.form(verb)).await).await.body;
        for row in [">30</td><td>send invoice 503<", ">10</td><td>send invoice 422<"] {
            assert!(preview.contains(row), "{preview}");
        }
        assert_eq!(preview.contains("40 messages may be older"), verb == "/replay");
    }
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn activity_and_saved_discard_survive_a_kill() {
    let scene = Scene::new("restarted").await;
    scene.fail((0..200).map(letter)).await;
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("audit.jsonl");
    let arguments = ["--audit-log", log.to_str().unwrap()];
    let console = scene.console(&arguments).await;
    let discard = console.preview(&form_of(&console, &scene, 0, "/discard").await).await;
    console.confirm(&discard, "", "done").await;
    let download = format!("{discard}/discarded.jsonl");
    let saved = console.get(&download).await.body;
    let replay = console.preview(&console.get(&scene.page).await.form("/replay")).await;
    console.confirm(&replay, "rate=1", "running").await;
    eventually("one is replayed", PATIENCE, async || scene.ready(&scene.queue).await > 0).await;
    drop(console);
    let torn = std::fs::read_to_string(&log).unwrap() + "{\"time\":";
    std::fs::write(&log, torn).unwrap();

    let console = Console::start(&mut scene.command(&arguments)).await;
    let activity = console.get("/actions").await;
    assert_eq!(activity.attributes("href", "/actions/"), [&*replay, &*discard]);
    assert!(activity.body.contains("Replay 199 messages") && activity.body.contains(&scene.dlq));
    console.confirm(&replay, "", "interrupted").await;
    assert_eq!(console.get(&download).await.body, saved);
    let log = std::fs::read_to_string(&log).unwrap();
    assert!(log.ends_with("{\"time\":\n"), "the next entry needs a line of its own");
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn stuck_record_behind_the_listed_ones_is_retried() {
    let scene = Scene::new("behind").await;
    let database = Database::sqlite();
    database.with_table().await;
    database.add("orders", 10_001).await;
    let stick = "UPDATE acemq_outbox SET attempts = 10; \
        UPDATE acemq_outbox SET created_at = '2020-01-01 00:00:00.000' WHERE body <> '1'; \
        UPDATE acemq_outbox SET id = 'newest' WHERE body = '1'";
    database.run(stick).await;
    let console = Console::start(scene.command(&[]).env("ACEMQ_DATABASE_URL", &database.url)).await;
    let record = console.get("/outbox/record?table=acemq_outbox&id=newest").await;
    console.carry_out(&record.form("/outbox/retry"), "", &["Retry 1 outbox record"]).await;
    scene.close().await;
}
