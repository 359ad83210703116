//! Runs in flight while a deploy changes the steps.

use std::time::Duration;

use acemq::{
    Client, Event, Message, consume::Router, health::HealthStatus, itinerary::Itinerary,
    pipeline::Pipeline,
};
use testkit::eventually;

use crate::{
    consumer::fixture::SOON,
    pipeline::fixture::{Fixture, Seen},
    support::Broker,
};

/// Starts a release with the steps `a`, `middle` and `z`.
async fn release(fixture: &Fixture, seen: &Seen, middle: Option<&'static str>) -> Pipeline<String> {
    let mut steps = Pipeline::builder(&fixture.mq, &*fixture.name).step("a", seen.step("a"));
    if let Some(middle) = middle {
        steps = steps.step(middle, seen.step(middle));
    }
    steps.last("z", seen.last()).start().await.unwrap()
}

/// A release that has stopped, so that the runs that it starts wait at `a`.
async fn stopped_release(middle: Option<&'static str>) -> (Fixture, Seen, Pipeline<String>) {
    let (fixture, seen) = (Fixture::new(&Broker::memory(), &[]).await, Seen::default());
    let old = release(&fixture, &seen, middle).await;
    old.close().await.unwrap();
    (fixture, seen, old)
}

async fn is_degraded(mq: &Client, text: &str) {
    eventually(&format!("health says {text:?}"), SOON, async || {
        let health = mq.health().await;
        health.status == HealthStatus::Degraded && health.to_string().contains(text)
    })
    .await;
}

async fn is_up(mq: &Client, within: Duration) {
    eventually("health is up", within, async || mq.health().await.status == HealthStatus::Up).await;
}

async fn move_runs(fixture: &Fixture, from: &str, to: &str) {
    let replay = fixture.mq.replay(fixture.queue(to)).out_of(fixture.queue(from));
    assert!(replay.await.unwrap().error().is_none());
}

fn slip(fixture: &Fixture, steps: &[&str]) -> Itinerary {
    steps.iter().fold(Itinerary::empty(), |slip, step| slip.then(&*fixture.name, *step, ""))
}

// promise: PL-16
#[tokio::test(start_paused = true)]
async fn run_that_skips_added_step_is_reported() {
    let (log, _guard) = testkit::logs::of_this_thread();
    let (fixture, seen, old) = stopped_release(None).await;
    old.send(&"1".to_owned()).id("m-1").await.unwrap();
    old.send(&"2".to_owned()).id("m-2").through(["z"]).await.unwrap();
    let new = release(&fixture, &seen, Some("redact")).await;
    eventually("both complete", SOON, async || new.counters().completed == 2).await;
    is_degraded(&fixture.mq, "runs skip the step \"redact\"").await;
    for id in ["m-1", "m-2"] {
        assert_eq!(log.lines_with(&["WARN", "redact", id]).len(), 1);
    }
    tokio::time::advance(Duration::from_secs(300)).await;
    is_up(&fixture.mq, SOON).await;
}

#[tokio::test(start_paused = true)]
async fn run_published_without_route_reports_step_added_later() {
    let (fixture, seen, _) = stopped_release(None).await;
    let old = release(&fixture, &seen, None).await;
    old.step("z").unwrap().close().await.unwrap();
    fixture.mq.publisher::<String>(&*fixture.name, "a").send(&"1".to_owned()).await.unwrap();
    eventually("it waits", SOON, async || fixture.ready(&fixture.queue("z")).await == 1).await;
    old.close().await.unwrap();
    let _new = release(&fixture, &seen, Some("redact")).await;
    is_degraded(&fixture.mq, "runs skip the step \"redact\"").await;
}

#[tokio::test(start_paused = true)]
async fn route_that_omits_step_on_purpose_is_not_reported() {
    let (fixture, seen, old) = stopped_release(Some("b")).await;
    old.send(&"1".to_owned()).through(["a", "z"]).await.unwrap();
    old.send(&"2".to_owned()).along(slip(&fixture, &["a", "z"])).await.unwrap();
    let new = release(&fixture, &seen, Some("b")).await;
    eventually("both complete", SOON, async || new.counters().completed == 2).await;
    assert_eq!(fixture.mq.health().await.status, HealthStatus::Up);
}

/// Starts a release with the steps `first`, `second` and `z`.
async fn in_order(
    fixture: &Fixture,
    seen: &Seen,
    [first, second]: [&'static str; 2],
) -> Pipeline<String> {
    let steps = Pipeline::builder(&fixture.mq, &*fixture.name).step(first, seen.step(first));
    steps.step(second, seen.step(second)).last("z", seen.last()).start().await.unwrap()
}

// promise: PL-16
#[tokio::test(start_paused = true)]
async fn run_in_former_step_order_is_reported() {
    let (log, _guard) = testkit::logs::of_this_thread();
    let (fixture, seen, old) = stopped_release(Some("b")).await;
    old.send(&"1".to_owned()).id("m-1").await.unwrap();
    let new = in_order(&fixture, &seen, ["b", "a"]).await;
    seen.eventually(&["1a", "1ab", "1ab."]).await;
    is_degraded(&fixture.mq, "runs pass the step \"a\" before \"b\"").await;
    assert_eq!(log.lines_with(&["WARN", "order", "m-1"]).len(), 1);

    tokio::time::advance(Duration::from_secs(300)).await;
    new.send(&"2".to_owned()).await.unwrap();
    eventually("both complete", SOON, async || new.counters().completed == 2).await;
    assert_eq!(fixture.mq.health().await.status, HealthStatus::Up);
}

#[tokio::test(start_paused = true)]
async fn route_that_reordering_does_not_affect_is_not_reported() {
    let (log, _guard) = testkit::logs::of_this_thread();
    let (fixture, seen, old) = stopped_release(Some("b")).await;
    old.send(&"1".to_owned()).through(["a", "z"]).await.unwrap();
    old.send(&"2".to_owned()).through(["b", "a"]).await.unwrap();
    old.send(&"3".to_owned()).through(["z", "a"]).await.unwrap();
    let new = in_order(&fixture, &seen, ["b", "a"]).await;
    new.send(&"4".to_owned()).through(["a", "b"]).await.unwrap();
    eventually("all complete", SOON, async || new.counters().completed == 4).await;
    assert_eq!(fixture.mq.health().await.status, HealthStatus::Up);
    assert_eq!(log.lines_with(&["WARN", "a run"]), [""; 0]);
}

// A publisher may enter at a later step on purpose, and its message looks the same.
#[tokio::test(start_paused = true)]
async fn run_published_to_former_first_step_skips_new_one_until_its_key_changes() {
    let (fixture, seen, _) = stopped_release(None).await;
    let _new = in_order(&fixture, &seen, ["new", "a"]).await;
    fixture.mq.publisher(&*fixture.name, "a").send(&"1").await.unwrap();
    seen.eventually(&["1a", "1a."]).await;
    assert_eq!(fixture.mq.health().await.status, HealthStatus::Up);

    fixture.mq.publisher(&*fixture.name, "new").send(&"2").await.unwrap();
    seen.eventually(&["1a", "1a.", "2new", "2newa", "2newa."]).await;
}

// promise: PL-16
#[tokio::test(start_paused = true)]
async fn runs_at_removed_step_degrade_health_until_moved_and_finish_once() {
    let (fixture, seen, old) = stopped_release(Some("b")).await;
    old.send(&"1".to_owned()).await.unwrap();
    old.send(&"2".to_owned()).along(slip(&fixture, &["a", "b", "z"])).await.unwrap();
    let new = release(&fixture, &seen, None).await;
    is_degraded(&fixture.mq, "2 runs in the queue of the step \"b\"").await;

    move_runs(&fixture, "b", "z").await;
    eventually("both complete", SOON, async || new.counters().completed == 2).await;
    assert_eq!(seen.all(), ["1a", "2a", "1a.", "2a."]);
    is_up(&fixture.mq, SOON).await;
}

#[tokio::test(start_paused = true)]
async fn run_moved_to_renamed_step_continues_its_route() {
    let (fixture, seen, old) = stopped_release(Some("b")).await;
    old.send(&"1".to_owned()).await.unwrap();
    let _new = release(&fixture, &seen, Some("c")).await;
    is_degraded(&fixture.mq, "1 run in the queue of the step \"b\"").await;
    move_runs(&fixture, "b", "c").await;
    seen.eventually(&["1a", "1ac", "1ac."]).await;
}

#[tokio::test(start_paused = true)]
async fn removed_step_without_queue_degrades_health() {
    let (fixture, seen, old) = stopped_release(Some("b")).await;
    old.send(&"1".to_owned()).await.unwrap();
    fixture.mq.delete_queue(&fixture.queue("b")).await.unwrap();
    let _new = release(&fixture, &seen, None).await;
    is_degraded(&fixture.mq, "whose queue does not exist").await;
}

#[tokio::test(start_paused = true)]
async fn run_moved_past_declared_step_is_dead_lettered() {
    let (fixture, seen, old) = stopped_release(Some("b")).await;
    old.send(&"1".to_owned()).await.unwrap();
    move_runs(&fixture, "a", "z").await;
    let _new = release(&fixture, &seen, Some("b")).await;
    let reasons = fixture.reasons("z", 1).await;
    assert!(reasons[0].contains(r#"would skip the step \"a\""#), "{reasons:?}");
    assert!(seen.all().is_empty());
}

// promise: PL-16
#[tokio::test(start_paused = true)]
async fn slip_that_lists_only_onward_stops_is_dead_lettered() {
    let (fixture, seen, _) = stopped_release(Some("b")).await;
    let _line = release(&fixture, &seen, Some("b")).await;
    let first = fixture.mq.publisher::<String>(&*fixture.name, "a");
    for onward in [slip(&fixture, &["b", "z"]), Itinerary::empty().then("", "audit", "")] {
        first.send(&"1".to_owned()).header(Itinerary::HEADER, onward.to_header()).await.unwrap();
    }
    for reason in fixture.reasons("a", 2).await {
        assert!(reason.contains("would skip"), "{reason}");
    }
    assert!(seen.all().is_empty());
}

#[derive(serde::Deserialize)]
struct Audited(String);

impl Event for Audited {
    const EXCHANGE: &str = "audit";
    const TYPE: &str = "document.audited";
}

#[tokio::test(start_paused = true)]
async fn stop_at_event_reaches_its_subscription_which_reports_further_stops() {
    let (log, _guard) = testkit::logs::of_this_thread();
    let (fixture, seen, _) = stopped_release(None).await;
    let line = release(&fixture, &seen, None).await;
    let router =
        Router::with_state(seen.clone()).on_event(async |seen: Seen, message: Message<Audited>| {
            seen.note(format!("{} audited", message.payload().0));
            anyhow::Ok(())
        });
    let _audit = fixture.mq.subscribe("audit", router).await.unwrap();
    let to_audit = |steps| slip(&fixture, steps).then(Audited::EXCHANGE, Audited::TYPE, "");
    line.send(&"1".to_owned()).along(to_audit(&["a"])).await.unwrap();
    seen.eventually(&["1a", "1a audited"]).await;
    line.send(&"2".to_owned()).along(to_audit(&[])).await.unwrap();
    seen.eventually(&["1a", "1a audited", "2 audited"]).await;
    assert!(log.lines_with(&["does not forward"]).is_empty());

    line.send(&"3".to_owned()).along(to_audit(&[]).then("", "archive", "")).await.unwrap();
    seen.eventually(&["1a", "1a audited", "2 audited", "3 audited"]).await;
    assert_eq!(log.lines_with(&["WARN", "does not forward", "archive"]).len(), 1);
}
