//! Sagas in trouble, and an operator who resumes them.

use acemq::saga::SagaStatus;

use super::{running::Console, scene::Scene};
use crate::checkout::{Checkout, halt_without_reply, is_halted, is_over, is_waiting};

fn page(id: &str) -> String {
    format!("/sagas/instance?table=acemq_saga&saga=checkout&id={id}")
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn halts_and_retries_are_shown_and_resumed() {
    let scene = Scene::new("halt").await;
    let (checkout, database) = Checkout::on_sqlite().await;
    checkout.start_retrying("down").await;
    for id in ["refused-a", "refused-b", "refused-c", "lost"] {
        checkout.start(id, is_halted).await;
    }
    checkout.start("waits", is_waiting).await;
    halt_without_reply(&checkout.pool, "i-1").await;
    let console = Console::start(scene.command(&[]).env("ACEMQ_DATABASE_URL", &database.url)).await;
    console
        .until(
            "/",
            "3 instances of checkout have halted at <code>points</code>: the &lt;account&gt;",
        )
        .await;
    console.until("/", "1 instance of checkout has been retrying <code>points</code> for").await;
    let list = console.get("/sagas").await;
    for text in ["open <b>7</b>", "halted <b>5</b>", "retrying <b>1</b>", "waiting <b>1</b>"] {
        assert!(list.body.contains(text), "no {text:?} in {}", list.body);
    }
    assert_eq!(list.attributes("href", "/sagas/instance").len(), 7);

    let refused =
        console.until(&page("refused-a"), "which has succeeded and cannot be undone").await;
    assert!(!refused.body.contains("Cancel instance…"));
    let cancel =
        console.post(&page("refused-a").replace("instance", "cancel"), "reason=late").await;
    assert!(cancel.status == 409 && cancel.body.contains("is its pivot"), "{}", cancel.body);
    console.carry_out(&refused.form("/sagas/resume?"), "", &["Resume 1 instance"]).await;
    console.carry_out(&list.form("step=points"), "", &["Resume 2 instances"]).await;
    console
        .carry_out(&list.form("step=issue"), "", &["again under a new id", "danger solid"])
        .await;
    let waits = console.get(&page("waits")).await;
    console.carry_out(&waits.form("/sagas/resume?"), "", &["Check 1 wait again"]).await;
    let lost = console.until(&page("lost"), "It did not happen…").await;
    let undone = ["<dt>steps to undo</dt><dd>approved, charge</dd>"];
    console.carry_out(&lost.form("/sagas/rule-out"), "evidence=no+parcel", &undone).await;
    assert_eq!(console.events().last().unwrap(), "rule-out-pivot done");

    let down = console.get(&page("down")).await;
    console.carry_out(&down.form("/sagas/resume?"), "", &["Resume 1 instance"]).await;
    assert!(checkout.find("down").await.retrying().is_none());

    checkout.fix();
    for id in ["refused-a", "refused-b", "refused-c", "waits"] {
        checkout.work_until(id, |instance| instance.status == SagaStatus::Completed).await;
    }
    checkout.work_until("lost", |instance| instance.status == SagaStatus::Compensated).await;
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn previews_name_what_is_undone_and_the_hook_is_no_step() {
    let scene = Scene::new("hook").await;
    let (checkout, database) = Checkout::on_sqlite().await;
    for id in ["waits-hook", "waits"] {
        checkout.start(id, is_waiting).await;
    }
    let console = Console::start(scene.command(&[]).env("ACEMQ_DATABASE_URL", &database.url)).await;
    let abandon = console.get(&page("waits")).await.form("/sagas/abandon");
    console.carry_out(&abandon, "note=refunded", &["failure hook is skipped"]).await;
    let cancel = console.get(&page("waits-hook")).await.form("/sagas/cancel");
    let effects =
        ["<dt>current step</dt><dd>approved</dd>", "<dt>steps to undo</dt><dd>charge</dd>"];
    console.carry_out(&cancel, "reason=fraud", &effects).await;

    checkout.work_until("waits-hook", is_over).await;
    let failed = console.until(&page("waits-hook"), "the order is missing").await;
    assert!(failed.body.contains("badge cancelled") && !failed.body.contains("badge failed"));
    assert!(!failed.body.contains("<h2>on_failure"));
    console.carry_out(&failed.form("step=on_failure"), "", &["Retry 1 failure hook"]).await;
    checkout.fix();
    checkout.work_until("waits-hook", |instance| instance.status == SagaStatus::Compensated).await;
    scene.close().await;
}
