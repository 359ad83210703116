//! Steps that wait for a condition, and `notify`.

use acemq::{
    ErrorKind, Message,
    consume::Router,
    saga::{CancelOutcome, NotifyOutcome, SagaStepStatus},
};
use testkit::{logs, traces::Traces, unique};
use tracing::Instrument as _;

use super::{
    database,
    hotel::{Hotel, Step, TWO_DAYS, Tx, add_confirmation, add_effect, confirmed},
    *,
};

const HOUR: Duration = Duration::from_hours(1);

// promise: SG-18
#[database::test]
async fn wait_holds_no_lease_and_continues_when_notified() {
    let hotel = Hotel::open().await;
    let _worker = hotel.book().await;
    let waiting = hotel.until(SagaStatus::Waiting).await;
    let step = waiting.current_step().unwrap();
    assert_eq!((&*step.name, step.status), ("confirmed", SagaStepStatus::Waiting));
    assert_eq!((step.attempts.begun, waiting.is_held), (0, false));
    let length = waiting.waits_until.unwrap().duration_since(waiting.created_at).unwrap();
    assert!((TWO_DAYS..TWO_DAYS + HOUR).contains(&length), "{length:?}");
    assert!(waiting.failure().is_none());

    assert_eq!(hotel.confirm("b-1").await, NotifyOutcome::InTime);
    hotel.assert_whole().await;
    assert_eq!(hotel.world.calls(), "hold charge check check ticket");
    assert!(hotel.until(SagaStatus::Completed).await.current_step().is_none());
    assert_eq!(hotel.confirm("b-1").await, NotifyOutcome::AlreadyPassed);
    assert_eq!(hotel.confirm("b-2").await, NotifyOutcome::NotFound);
}

// promise: SG-18
#[database::test]
async fn early_notify_locks_instance_until_its_commit() {
    let hotel = Hotel::open().await;
    hotel.world.pause_at("charge");
    let _worker = hotel.book().await;
    hotel.world.until_paused("charge").await;
    let impatient = hotel.database.impatient_pool().await;
    let mut tx = hotel.database.pool.begin().await.unwrap();
    let outcome = hotel.saga.notify(&mut tx, "b-1", "confirmed").await.unwrap();
    assert_eq!(outcome, NotifyOutcome::InTime);
    // The worker's next write would wait too, so its first check follows the commit.
    let write = "UPDATE acemq_saga SET claims = claims WHERE instance = 'order/b-1'";
    sqlx::raw_sql(write).execute(&impatient).await.unwrap_err();
    hotel.world.resume();
    add_confirmation(&mut tx, "b-1").await.unwrap();
    tx.commit().await.unwrap();
    hotel.assert_whole().await;
    assert_eq!(hotel.world.calls(), "hold charge check ticket");
}

// promise: SG-18
#[database::server_test]
async fn notify_revokes_running_check_without_warning() {
    let hotel = Hotel::open().await;
    let (log, _guard) = logs::of_this_thread();
    hotel.world.pause_at("check");
    let worker = hotel.book().await;
    hotel.world.until_paused("check").await;
    assert_eq!(hotel.confirm("b-1").await, NotifyOutcome::InTime);
    // The check that found nothing is still paused, so another task has to continue.
    hotel.assert_whole().await;
    hotel.world.resume();
    worker.close().await.unwrap();
    let instance = hotel.until(SagaStatus::Completed).await;
    let attempts = &instance.step("confirmed").unwrap().attempts;
    assert_eq!((attempts.begun, attempts.crashed, worker.counters().lost), (1, 0, 0));
    assert_eq!(log.lines_with(&["WARN", "acemq"]), [""; 0]);
}

#[database::test]
async fn each_notify_changes_journal_but_not_timeout() {
    let hotel = Hotel::open().await;
    let worker = hotel.book().await;
    let until = hotel.until_asleep().await.waits_until;
    worker.close().await.unwrap();
    let state = async || hotel.store.find("order/b-1").await.unwrap().unwrap().state;
    for _ in 0..2 {
        let before = state().await;
        hotel.nudge().await;
        assert_ne!(state().await, before);
    }
    // More checks than the step has attempts or crashes.
    let _worker = hotel.saga.worker().start();
    for _ in 0..12 {
        assert_eq!(hotel.until_asleep().await.waits_until, until);
        hotel.nudge().await;
    }
    assert_eq!(hotel.confirm("b-1").await, NotifyOutcome::InTime);
    hotel.assert_whole().await;
}

#[database::test]
async fn notify_leaves_earlier_message_step_waiting() {
    let mut hotel = Hotel::open().await;
    let nothing = async |_: u32, _: Step| anyhow::Ok([]);
    hotel.saga = Saga::durable("order", hotel.store.clone().outbox(hotel.database.outbox().await))
        .with_state(hotel.world.clone())
        .message_step("room", nothing, nothing)
        .wait_until("confirmed", TWO_DAYS, confirmed)
        .build()
        .unwrap();
    let _worker = hotel.book().await;
    let before = hotel.until_asleep().await;
    assert_eq!(hotel.confirm("b-1").await, NotifyOutcome::InTime);
    assert_eq!(hotel.until(SagaStatus::Waiting).await, before);
    assert_eq!(before.waits_until, before.due_at);
}

// promise: SG-18
#[database::test]
async fn timeout_checks_once_more() {
    let hotel = Hotel::open().await;
    let _worker = hotel.book().await;
    hotel.until_asleep().await;
    hotel.database.execute("INSERT INTO confirmations (id) VALUES ('b-1')").await;
    hotel.saga.pass_time(TWO_DAYS).await.unwrap();
    hotel.assert_whole().await;
}

// promise: SG-18
#[database::server_test]
async fn notify_during_last_check_is_in_time() {
    let hotel = Hotel::open().await;
    let _worker = hotel.book().await;
    hotel.until_asleep().await;
    hotel.world.pause_at("check");
    tokio::select! {
        passed = hotel.saga.pass_time(TWO_DAYS) => panic!("the check did not pause: {passed:?}"),
        () = hotel.world.until_paused("check") => {}
    }
    assert_eq!(hotel.confirm("b-1").await, NotifyOutcome::InTime);
    hotel.world.resume();
    hotel.assert_whole().await;
}

// promise: SG-18
#[database::test]
async fn timeout_compensates_and_later_event_is_too_late() {
    let hotel = Hotel::open().await;
    let _worker = hotel.book().await;
    hotel.until_asleep().await;
    hotel.saga.pass_time(TWO_DAYS - HOUR).await.unwrap();
    hotel.nudge().await;
    assert_eq!(hotel.until_asleep().await.status, SagaStatus::Waiting);
    hotel.saga.pass_time(HOUR).await.unwrap();
    let failure = hotel.assert_undone().await.failure().unwrap();
    assert_eq!((failure.step(), &*failure.reason()), ("confirmed", "the wait timed out"));
    assert!(!failure.is_in_doubt());
    assert_eq!(hotel.confirm("b-1").await, NotifyOutcome::TooLate);
}

// promise: SG-18
#[database::test]
async fn on_timeout_supplies_default_and_later_event_is_too_late() {
    async fn check(cents: u32, step: Step, tx: &mut Tx) -> anyhow::Result<Option<u32>> {
        add_effect(tx, &format!("hold {}", step.id())).await?;
        confirmed(cents, step, tx).await
    }
    let mut hotel = Hotel::open().await;
    hotel.saga = Saga::durable("order", hotel.store.clone())
        .with_state(hotel.world.clone())
        .wait_until("confirmed", TWO_DAYS, check)
        .on_timeout(async |cents: u32, _: Step, _: &mut Tx| anyhow::Ok(cents / 2))
        .build()
        .unwrap();
    let _worker = hotel.book().await;
    let _ = hotel.saga.start("b-2", &100).await.unwrap();
    hotel.until(SagaStatus::Waiting).await;
    until(&hotel.store, "b-2", SagaStatus::Waiting).await;
    hotel.database.execute("INSERT INTO confirmations (id) VALUES ('b-2')").await;
    hotel.saga.pass_time(TWO_DAYS).await.unwrap();
    for (id, output, effects, outcome) in [
        ("b-1", 50, "", NotifyOutcome::TooLate),
        ("b-2", 100, "hold", NotifyOutcome::AlreadyPassed),
    ] {
        assert_eq!(hotel.saga.run(id, &100).await.unwrap().output(), Some(&output));
        // Only a check that succeeds commits its writes.
        assert_eq!(hotel.effects(id).await, effects);
        assert_eq!(hotel.confirm(id).await, outcome);
    }
}

#[database::test]
async fn deadline_ends_wait_after_last_check() {
    let mut hotel = Hotel::open().await;
    hotel.saga = Saga::durable("order", hotel.store.clone())
        .deadline(HOUR)
        .with_state(hotel.world.clone())
        .wait_until("confirmed", TWO_DAYS, confirmed)
        .on_timeout(async |cents: u32, _: Step, _: &mut Tx| anyhow::Ok(cents))
        .build()
        .unwrap();
    let worker = hotel.book().await;
    let _ = hotel.saga.start("b-2", &100).await.unwrap();
    let waiting = hotel.until(SagaStatus::Waiting).await;
    assert_eq!(waiting.waits_until, waiting.deadline_at);
    until(&hotel.store, "b-2", SagaStatus::Waiting).await;
    worker.close().await.unwrap();
    hotel.pass_time_until_due(&["b-1", "b-2"]).await;
    assert_eq!(hotel.confirm("b-2").await, NotifyOutcome::InTime);
    let _worker = hotel.saga.worker().start();
    let failure = hotel.until(SagaStatus::Compensated).await.failure().unwrap();
    assert!(failure.reason().contains("deadline"), "{failure:?}");
    until(&hotel.store, "b-2", SagaStatus::Completed).await;
}

#[database::test]
async fn errors_of_check_are_retried_and_do_not_add_up() {
    let hotel = Hotel::open().await;
    let _worker = hotel.book().await;
    hotel.until_asleep().await;
    for _ in 0..11 {
        hotel.world.fail_at("check");
        hotel.nudge().await;
        let retrying = hotel.until(SagaStatus::Running).await;
        assert_eq!(retrying.current_step().unwrap().attempts.failed, 1);
        hotel.saga.pass_time(LEASE).await.unwrap();
        hotel.until(SagaStatus::Waiting).await;
    }
    assert_eq!(hotel.confirm("b-1").await, NotifyOutcome::InTime);
    hotel.assert_whole().await;
}

// promises: SG-18, SG-19
#[database::test]
async fn rolled_back_notify_and_cancel_change_nothing() {
    let hotel = Hotel::open().await;
    let _worker = hotel.book().await;
    let before = hotel.until_asleep().await;
    // This store has not inspected its table, so its first use is inside the transaction.
    let saga = hotel::booking(Sagas::new(hotel.database.pool.clone()), &hotel.world, LEASE);
    let mut tx = hotel.database.pool.begin().await.unwrap();
    assert_eq!(saga.notify(&mut tx, "b-1", "confirmed").await.unwrap(), NotifyOutcome::InTime);
    assert_eq!(saga.cancel(&mut tx, "b-1", "").await.unwrap(), CancelOutcome::Accepted);
    tx.rollback().await.unwrap();
    assert_eq!(hotel.until_asleep().await, before);
}

// promises: SG-18, SG-19
#[database::test]
async fn message_handlers_notify_and_cancel() {
    async fn confirm(saga: Numbers, id: Message<String>, tx: &mut Tx) -> anyhow::Result<()> {
        add_confirmation(tx, id.payload()).await?;
        let outcome = saga.notify(tx, id.payload(), "confirmed").await?;
        anyhow::ensure!(outcome == NotifyOutcome::InTime, acemq::fatal("not in time"));
        Ok(())
    }
    async fn cancel(saga: Numbers, id: Message<String>, tx: &mut Tx) -> anyhow::Result<()> {
        let outcome = saga.cancel(tx, id.payload(), "by message").await?;
        anyhow::ensure!(outcome == CancelOutcome::Accepted, acemq::fatal("too late"));
        Ok(())
    }
    let hotel = Hotel::open().await;
    let inbox = hotel.database.idempotency().await;
    let mq = acemq::connect(format!("memory://{}", unique("hotel"))).await.unwrap();
    let router = || Router::with_state(hotel.saga.clone()).on("yes", confirm).on("no", cancel);
    let alone = mq.subscribe("alone", router()).in_transaction(inbox.clone()).await.unwrap();
    let shared = mq.subscribe("shared", router()).in_shared_transaction(inbox).await.unwrap();
    let _worker = hotel.saga.worker().start();
    for (queue, consumer) in [("alone", alone), ("shared", shared)] {
        let id = |number: u32| format!("{queue}-{number}");
        for number in 0..4 {
            let _ = hotel.saga.start(&id(number), &100).await.unwrap();
            until(&hotel.store, &id(number), SagaStatus::Waiting).await;
        }
        // The last one fails, which must not disturb those that share its transaction.
        for (number, answer) in [(0, "yes"), (1, "no"), (2, "yes"), (3, "no"), (1, "yes")] {
            mq.send_to_queue(queue, &id(number)).message_type(answer).await.unwrap();
        }
        for number in [0, 2] {
            until(&hotel.store, &id(number), SagaStatus::Completed).await;
            until(&hotel.store, &id(number + 1), SagaStatus::Compensated).await;
        }
        eventually("one is refused", SOON, async || consumer.counters().rejected == 1).await;
        consumer.close().await.unwrap();
    }
    assert_eq!(hotel.database.count("confirmations").await, 4);
}

#[database::test]
async fn misused_wait_is_config_error() {
    let hotel = Hotel::open().await;
    let saga = || Saga::durable("order", hotel.store.clone()).with_state(hotel.world.clone());
    let same = async |cents: u32, _: Step, _: &mut Tx| anyhow::Ok(cents);
    let mut tx = hotel.database.pool.begin().await.unwrap();
    for (error, hint) in [
        (
            saga().wait_until("w", Duration::ZERO, confirmed).build().unwrap_err(),
            "longer than zero",
        ),
        (saga().transactional_step("t", same).on_timeout(same).build().unwrap_err(), "wait_until"),
        (hotel.saga.notify(&mut tx, "b-1", "charge").await.unwrap_err(), "one of [confirmed]"),
    ] {
        assert_eq!(error.kind(), ErrorKind::Config);
        assert!(error.to_string().contains(hint), "{error}");
    }
}

#[cfg(feature = "_all-tests")]
#[database::test]
async fn worker_spans_link_to_trace_that_began_instance() {
    let hotel = Hotel::open().await;
    let traces = Traces::of_this_thread();
    let mut tx = hotel.database.pool.begin().await.unwrap();
    let begin = hotel.saga.begin(&mut tx, "b-1", &100);
    let _ = begin.instrument(tracing::info_span!("POST /bookings")).await.unwrap();
    tx.commit().await.unwrap();
    let _worker = hotel.saga.worker().start();
    hotel.until_asleep().await;
    assert_eq!(hotel.confirm("b-1").await, NotifyOutcome::InTime);
    let [request] = traces.named("POST /bookings").await;
    for span in traces.named::<2>("saga").await {
        let links: Vec<_> = span.links.iter().map(|link| link.span_context.span_id()).collect();
        assert_eq!(links, [request.span_context.span_id()]);
    }
}
