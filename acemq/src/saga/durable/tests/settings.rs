use super::*;

#[test]
fn invalid_durable_saga_fails_to_build() {
    let build = |name: &str, steps: &[&str]| {
        let (first, rest) = steps.split_first().unwrap();
        let saga = Saga::durable(name, MemorySagaStore::new());
        let mut saga = saga.external_step(*first, noted(&Trace::default()), nothing);
        for step in rest {
            saga = saga.external_step(*step, noted(&Trace::default()), nothing);
        }
        saga.build().map(drop)
    };
    for (name, steps, fault) in [
        ("", &["a"][..], "the saga name is empty"),
        ("a/b", &["a"], "a slash"),
        (&"n".repeat(101), &["a"], "101 bytes"),
        ("s", &["a", ""], "a step name is empty"),
        ("s", &["a", "b", "a"], "duplicate step name \"a\""),
    ] {
        let error = build(name, steps).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config);
        assert!(error.to_string().contains(fault), "{error}");
    }
    build(&"n".repeat(100), &["a", "b"]).unwrap();

    let saga = || Saga::durable("s", MemorySagaStore::new());
    let zero = saga()
        .deadline(Duration::ZERO)
        .external_step("a", noted(&Trace::default()), nothing)
        .build();
    assert!(zero.unwrap_err().to_string().contains("deadline must be greater than zero"));
    let zero = saga()
        .external_step("a", noted(&Trace::default()), nothing)
        .timeout(Duration::ZERO)
        .build();
    assert!(zero.unwrap_err().to_string().contains("timeout"));
    let without =
        saga().message_step::<u32>("a", sends_nothing, sends_nothing).build().unwrap_err();
    assert!(without.to_string().contains("no outbox"), "{without}");
}

#[tokio::test(start_paused = true)]
async fn durable_saga_accepts_duration_max() {
    let saga = Saga::durable("s", MemorySagaStore::new())
        .lease(Duration::MAX)
        .deadline(Duration::MAX)
        .external_step("a", noted(&Trace::default()), nothing)
        .timeout(Duration::MAX)
        .build()
        .unwrap();
    assert!(saga.run("o-1", &1).await.unwrap().is_complete());
}

#[tokio::test]
async fn invalid_id_or_input_is_rejected_before_run() {
    let store = Spy::new();
    let trace = Trace::default();
    let saga = three_steps(store.clone(), &trace);
    for (id, kind) in [
        ("", ErrorKind::Config),
        ("a\0b", ErrorKind::Encode),
        (&*"i".repeat(250), ErrorKind::TooLarge),
    ] {
        assert_eq!(saga.run(id, &1).await.unwrap_err().kind(), kind);
        assert_eq!(saga.start(id, &1).await.unwrap_err().kind(), kind);
    }
    let nan = Saga::durable("s", store.clone())
        .external_step("a", |_: f64, _| std::future::ready(Ok::<_, HandlerError>(1)), nothing)
        .build()
        .unwrap();
    assert_eq!(nan.run("o-1", &f64::NAN).await.unwrap_err().kind(), ErrorKind::Encode);
    assert!(store.calls().is_empty() && trace.all().is_empty());
}

#[tokio::test(start_paused = true)]
async fn duration_max_age_lists_and_purges_nothing() {
    let store = MemorySagaStore::new();
    let saga = three_steps(store.clone(), &Trace::default());
    assert!(saga.run("o-1", &1).await.unwrap().is_complete());
    let filter = SagaFilter::new().unchanged_for(Duration::MAX);
    assert!(saga.instances().list(&filter).await.unwrap().is_empty());
    assert_eq!(store.purge_finished(Duration::MAX).await.unwrap(), 0);
    assert_eq!(store.purge_finished(Duration::ZERO).await.unwrap(), 1);
}

#[test]
fn default_reply_timeout_outlasts_relay_leases_and_subscriber_retries() {
    let relays = 2 * crate::OutboxRelay::DEFAULT_LEASE;
    let slowest = relays + crate::consume::Presets::longest_handling();
    assert!(builder::message_step::DEFAULT_REPLY_TIMEOUT > slowest, "{slowest:?}");
}

#[test]
fn cause_of_released_journal_is_inferred_from_its_sentence() {
    for (reason, fatal, cause) in [
        ("cancelled: fraud", true, FailureCause::Cancelled),
        ("the instance was abandoned", true, FailureCause::Abandoned),
        ("the wait timed out", true, FailureCause::TimedOut),
        ("no reply arrived within 30s", false, FailureCause::TimedOut),
        ("no reply arrived before the saga's deadline", false, FailureCause::Deadline),
        ("the saga exceeded its deadline of 1h", true, FailureCause::Deadline),
        ("6 attempts ended in a crash; `max_crashes` is 5", true, FailureCause::Failed),
        ("timed out after 30s", false, FailureCause::Failed),
        ("the card was declined", true, FailureCause::Refused),
    ] {
        let state = serde_json::json!({"input": "1", "failed": 0, "steps": [
            {"name": "pay", "stage": "failed", "action": {"reason": reason, "fatal": fatal}},
        ]});
        let journal = journal::Journal::parse(&state.to_string()).unwrap();
        assert_eq!(journal.cause(), Some(cause), "{reason}");
    }
}
