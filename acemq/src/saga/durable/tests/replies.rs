use super::{store::Down, *};
use crate::outbox::{MemoryOutboxStore, OutboxStore as _};

/// A message step that records its call and sends one request.
fn asking(
    trace: &Trace,
) -> impl Fn(u32, StepContext) -> std::future::Ready<Result<[OutboxRecord; 1], HandlerError>>
+ Clone
+ use<> {
    let trace = trace.clone();
    move |given, step| {
        trace.note(format!("ask {} {given} #{}", step.step(), step.attempt()));
        let envelope = Envelope::new("room.wanted");
        let record = OutboxRecord::new("", "rooms", "text/plain", given.to_string(), &envelope);
        std::future::ready(record.map(|record| [record]).map_err(HandlerError::fatal))
    }
}

/// Pay, book a room by message, and ship.
fn with_a_room<S: SagaStore>(store: S, trace: &Trace, retry: RetryPolicy) -> Numbers<S> {
    Saga::durable("trip", store)
        .external_step("pay", noted(trace), nothing)
        .external_compensation(undone(trace))
        .message_step::<u32>("room", asking(trace), asking(trace))
        .timeout(60 * SECOND)
        .retry(retry)
        .message_compensation(asking(trace))
        .external_step("ship", noted(trace), nothing)
        .build()
        .unwrap()
}

async fn waiting<S: SagaStore>(saga: &Numbers<S>) -> SagaWorker {
    let _ = saga.start("t-1", &1).await.unwrap();
    let worker = saga.worker().start();
    until(saga, "t-1", SagaStatus::Waiting).await;
    worker
}

// promise: SG-12
#[tokio::test(start_paused = true)]
async fn message_step_uses_outbox_and_resumes_on_reply() {
    let outbox = MemoryOutboxStore::new();
    let trace = Trace::default();
    let saga = with_a_room(Spy::sending(&outbox), &trace, RetryPolicy::none());
    let worker = waiting(&saga).await;
    let instance = saga.instances().find("t-1").await.unwrap().unwrap();
    assert!(!instance.is_held, "nobody holds what waits");
    let sent = outbox.claim_batch(9, LEASE).await.unwrap();
    let [record] = &*sent else { panic!("{sent:?}") };
    let headers = record.content().unwrap().headers();
    assert_eq!(headers["x-acemq-correlation"].as_str(), Some("trip/t-1"));
    assert_eq!(headers["acemq-saga-step"].as_str(), Some("room"));

    reply(&saga, "trip/t-1", "room", Ok(41)).await.unwrap();
    until(&saga, "t-1", SagaStatus::Completed).await;
    assert_eq!(trace.all(), ["pay 1 #1", "ask room 2 #1", "ship 41 #1"]);
    assert_eq!(saga.run("t-1", &1).await.unwrap().output(), Some(&42));
    worker.close().await.unwrap();
}

// promise: SG-13
#[tokio::test(start_paused = true)]
async fn unexpected_replies_are_refused_and_duplicates_ignored() {
    let outbox = MemoryOutboxStore::new();
    let trace = Trace::default();
    let saga = with_a_room(Spy::sending(&outbox), &trace, RetryPolicy::none());
    let (log, _guard) = testkit::logs::of_this_thread();
    // No worker is running yet.
    let _ = saga.start("t-1", &1).await.unwrap();
    for (key, step, kind) in [
        ("trip/t-1", "room", ErrorKind::Conflict),
        ("trip/t-2", "room", ErrorKind::NotFound),
        ("trip/t-1", "pay", ErrorKind::Config),
        ("trip/t-1", "rum", ErrorKind::Config),
    ] {
        assert_eq!(reply(&saga, key, step, Ok(7)).await.unwrap_err().kind(), kind, "{key} {step}");
    }
    let wrong = reply(&saga, "trip/t-1", "room", Ok("a suite")).await.unwrap_err();
    assert_eq!(wrong.kind(), ErrorKind::Decode);

    let _worker = waiting(&saga).await;
    reply(&saga, "trip/t-1", "room", Ok(7)).await.unwrap();
    reply(&saga, "trip/t-1", "room", Ok(8)).await.unwrap();
    until(&saga, "t-1", SagaStatus::Completed).await;
    reply(&saga, "trip/t-1", "room", Ok(9)).await.unwrap();
    let refusal = reply(&saga, "trip/t-1", "room", Err::<u32, _>("no")).await.unwrap_err();
    assert_eq!(refusal.kind(), ErrorKind::Conflict);
    assert_eq!(trace.all().last().unwrap(), "ship 7 #1");
    assert_eq!(log.lines_with(&["ignoring", "Duplicate", "t-1"]).len(), 2);
}

// promise: SG-13
#[tokio::test(start_paused = true)]
async fn reply_after_timeout_is_late_and_ignored() {
    let outbox = MemoryOutboxStore::new();
    let trace = Trace::default();
    let saga = with_a_room(Spy::sending(&outbox), &trace, RetryPolicy::none());
    let (log, _guard) = testkit::logs::of_this_thread();
    let _worker = waiting(&saga).await;
    tokio::time::sleep(61 * SECOND).await;
    let instance = until(&saga, "t-1", SagaStatus::Compensated).await;
    reply(&saga, "trip/t-1", "room", Ok(7)).await.unwrap();
    assert_eq!(log.lines_with(&["ignoring", "Late", "t-1"]).len(), 1);
    // The step's message, the undo's message, and then the refund.
    assert_eq!(trace.all(), ["pay 1 #1", "ask room 2 #1", "ask room 2 #1", "undo pay 2 #1"]);
    let room = instance.step("room").unwrap();
    assert!(room.is_in_doubt && room.status == SagaStepStatus::Compensated, "{room:?}");
    assert!(room.attempts.failure.as_deref().unwrap().contains("no reply arrived within 1m"));
}

#[tokio::test(start_paused = true)]
async fn unanswered_message_step_is_resent() {
    let outbox = MemoryOutboxStore::new();
    let trace = Trace::default();
    let retry = RetryPolicy::fixed(2, 10 * SECOND);
    let saga = with_a_room(Spy::sending(&outbox), &trace, retry);
    let _worker = waiting(&saga).await;
    tokio::time::sleep(65 * SECOND).await;
    // The first attempt has timed out, and the retry is not sent yet.
    assert_eq!(outbox.pending_count().await.unwrap(), 1);
    reply(&saga, "trip/t-1", "room", Ok(7)).await.unwrap();
    until(&saga, "t-1", SagaStatus::Completed).await;

    let saga = with_a_room(Spy::sending(&outbox), &trace, RetryPolicy::fixed(2, 10 * SECOND));
    let _worker = waiting(&saga).await;
    tokio::time::sleep(75 * SECOND).await;
    assert_eq!(trace.count("ask room 2 #2"), 1);
    reply(&saga, "trip/t-1", "room", Ok(8)).await.unwrap();
    until(&saga, "t-1", SagaStatus::Completed).await;
}

#[tokio::test(start_paused = true)]
async fn refusal_fails_step_without_doubt() {
    let outbox = MemoryOutboxStore::new();
    let trace = Trace::default();
    let saga = with_a_room(Spy::sending(&outbox), &trace, RetryPolicy::fixed(5, SECOND));
    let running = saga.run("t-1", &1);
    let answering = async {
        until(&saga, "t-1", SagaStatus::Waiting).await;
        reply(&saga, "trip/t-1", "room", Err::<u32, _>("all are taken")).await
    };
    let (result, outcome) = tokio::join!(running, answering);
    outcome.unwrap();
    let result = result.unwrap();
    let failure = result.failure().unwrap();
    assert_eq!((failure.step(), failure.reason()), ("room", "all are taken".to_owned()));
    assert!(!failure.is_in_doubt() && failure.is_fatal() && !result.needs_attention());
    assert_eq!(trace.all(), ["pay 1 #1", "ask room 2 #1", "undo pay 2 #1"]);
}

// promise: SG-13
#[tokio::test(start_paused = true)]
async fn concurrent_replies_have_one_winner() {
    for _ in 0..20 {
        let (log, _guard) = testkit::logs::of_this_thread();
        let outbox = MemoryOutboxStore::new();
        let trace = Trace::default();
        let saga = with_a_room(Spy::sending(&outbox), &trace, RetryPolicy::none());
        let _worker = waiting(&saga).await;
        let replies = (0..8).map(|n| {
            let saga = saga.clone();
            tokio::spawn(
                async move { reply(&saga, "trip/t-1", "room", Ok(100 + n)).await.unwrap() },
            )
        });
        for replying in replies.collect::<Vec<_>>() {
            replying.await.unwrap();
        }
        assert_eq!(log.lines_with(&["ignoring", "Duplicate"]).len(), 7);
        until(&saga, "t-1", SagaStatus::Completed).await;
        assert_eq!(trace.count("ship"), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn unacknowledged_write_sends_message_once() {
    let outbox = MemoryOutboxStore::new();
    let trace = Trace::default();
    let store = Spy::sending(&outbox);
    let deaf = store.clone();
    let asks = asking(&trace);
    let asks = move |given, step| {
        deaf.is(Down::Deaf);
        asks(given, step)
    };
    let saga = Saga::durable("trip", store)
        .message_step::<u32>("room", asks, sends_nothing)
        .build()
        .unwrap();
    let _worker = waiting(&saga).await;
    reply(&saga, "trip/t-1", "room", Ok(7)).await.unwrap();
    assert_eq!(outbox.pending_count().await.unwrap(), 1);
    assert_eq!(trace.all(), ["ask room 1 #1"]);
}

// promise: SG-9
#[tokio::test(start_paused = true)]
async fn saga_deadline_ends_wait_for_reply() {
    let outbox = MemoryOutboxStore::new();
    let trace = Trace::default();
    let saga = Saga::durable("trip", Spy::sending(&outbox))
        .deadline(10 * SECOND)
        .message_step::<u32>("room", asking(&trace), sends_nothing)
        .timeout(3_600 * SECOND)
        .retry(RetryPolicy::fixed(5, SECOND))
        .build()
        .unwrap();
    let _worker = waiting(&saga).await;
    tokio::time::sleep(11 * SECOND).await;
    let instance = until(&saga, "t-1", SagaStatus::Compensated).await;
    let room = instance.step("room").unwrap();
    assert!(room.attempts.failure.as_deref().unwrap().contains("deadline"), "{room:?}");
    reply(&saga, "trip/t-1", "room", Ok(7)).await.unwrap();
    assert_eq!(saga.instances().find("t-1").await.unwrap().unwrap().steps, instance.steps);
}

#[tokio::test(start_paused = true)]
async fn reply_wakes_only_its_own_run() {
    const RUNS: usize = 100;
    let store = Spy::sending(&MemoryOutboxStore::new());
    let saga = with_a_room(store.clone(), &Trace::default(), RetryPolicy::none());
    let run = |n| {
        let saga = saga.clone();
        tokio::spawn(async move { saga.run(&format!("t-{n}"), &1).await.unwrap() })
    };
    let runs: Vec<_> = (0..RUNS).map(run).collect();
    tokio::time::sleep(5 * SECOND).await;

    let _worker = saga.worker().start();
    let before = store.calls().len();
    let start = tokio::time::Instant::now();
    for (n, run) in runs.into_iter().enumerate() {
        reply(&saga, &format!("trip/t-{n}"), "room", Ok(41)).await.unwrap();
        assert!(run.await.unwrap().is_complete());
    }
    assert_eq!(start.elapsed(), Duration::ZERO, "no run waited for its next poll");
    let reads = store.calls()[before..].iter().filter(|call| **call == "find").count();
    assert_eq!(reads, RUNS, "each run reads its result once");
}
