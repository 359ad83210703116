use super::{network::Network, *};

#[tokio::test(start_paused = true)]
async fn compensation_runs_in_reverse_with_step_output() {
    let trace = Trace::default();
    let tell = noted(&trace);
    let saga = Saga::durable("order", Network::default())
        .external_step("pay", noted(&trace), nothing)
        .external_compensation(undone(&trace))
        .transactional_step("tell", async move |given: u32, step: StepContext, (): &mut ()| {
            tell(given, step).await
        })
        .external_step("reserve", noted(&trace), nothing)
        .external_compensation(undone(&trace))
        .external_step("ship", refused::<u32>, nothing)
        .external_compensation(undone(&trace))
        .build()
        .unwrap();
    let result = saga.run("o-1", &1).await.unwrap();
    assert_eq!(
        trace.all(),
        ["pay 1 #1", "tell 2 #1", "reserve 3 #1", "undo reserve 4 #1", "undo pay 2 #1"]
    );
    assert_eq!(ended(&result), (vec!["pay", "tell", "reserve"], vec!["reserve", "pay"]));
    assert_eq!(result.failed_at(), Some("ship"));
    assert_eq!(result.failure().unwrap().reason(), "none is free");
    assert!(!result.needs_attention());
    let instance = saga.instances().find("o-1").await.unwrap().unwrap();
    assert_eq!(instance.status, SagaStatus::Compensated);
    assert_eq!(instance.step("tell").unwrap().status, SagaStepStatus::Done);
}

// promise: SG-8
#[tokio::test(start_paused = true)]
async fn failing_compensation_leaves_saga_unresolved() {
    let trace = Trace::default();
    let tries = Trace::default();
    let never = {
        let tries = tries.clone();
        move |_: u32, step: StepContext| {
            tries.note(format!("#{}", step.attempt()));
            async move {
                assert!(step.attempt().is_multiple_of(2), "it panics every other time");
                Err::<(), _>(HandlerError::transient("the bank is shut"))
            }
        }
    };
    let saga = Saga::durable("order", MemorySagaStore::new())
        .external_step("pay", noted(&trace), nothing)
        .external_compensation(undone(&trace))
        .external_step("reserve", noted(&trace), nothing)
        .external_compensation(never)
        .compensation_retry(RetryPolicy::fixed(4, SECOND))
        .external_step("ship", refused::<u32>, nothing)
        .build()
        .unwrap();
    let result = saga.run("o-1", &1).await.unwrap();
    assert_eq!(tries.all(), ["#1", "#2", "#3", "#4"]);
    assert_eq!(trace.all().last().unwrap(), "undo pay 2 #1");
    assert_eq!(ended(&result).1, ["pay"]);
    let [left] = result.unresolved() else { panic!("{result}") };
    assert_eq!((left.step(), left.attempts()), ("reserve", 4));
    assert_eq!(left.reason(), "the bank is shut");
    assert!(result.needs_attention());
    let instance = saga.instances().find("o-1").await.unwrap().unwrap();
    assert_eq!(instance.status, SagaStatus::Unresolved);
    let [left] = &*instance.unresolved().collect::<Vec<_>>() else { panic!("{instance:?}") };
    assert_eq!(left.compensation.failure.as_deref(), Some("the bank is shut"));
}

#[tokio::test(start_paused = true)]
async fn compensation_succeeding_on_retry_resolves() {
    let trace = Trace::default();
    let failing = fails_at_first(&trace, 3);
    let saga = Saga::durable("order", MemorySagaStore::new())
        .external_step("pay", noted(&trace), nothing)
        .external_compensation(move |given, step| {
            let tried = failing(given, step);
            async move { tried.await.map(drop) }
        })
        .compensation_retry(RetryPolicy::fixed(5, SECOND))
        .external_step("ship", refused::<u32>, nothing)
        .build()
        .unwrap();
    let result = saga.run("o-1", &1).await.unwrap();
    assert_eq!(trace.all(), ["pay 1 #1", "pay 2 #1", "pay 2 #2", "pay 2 #3", "pay 2 #4"]);
    assert_eq!(ended(&result).1, ["pay"]);
    assert!(!result.needs_attention());
}

#[tokio::test(start_paused = true)]
async fn in_doubt_step_is_compensated_or_unresolved() {
    for is_undone in [true, false] {
        let trace = Trace::default();
        let release = undone(&trace);
        let release = async move |given, step| match is_undone {
            true => release(given, step).await,
            false => refused(given, step).await,
        };
        let saga = Saga::durable("order", MemorySagaStore::new())
            .external_step("pay", noted(&trace), nothing)
            .external_compensation(undone(&trace))
            .external_step("reserve", hangs::<u32>, release)
            .timeout(SECOND)
            .retry(RetryPolicy::none())
            .build()
            .unwrap();
        let result = saga.run("o-1", &1).await.unwrap();
        let failure = result.failure().unwrap();
        assert!(failure.is_in_doubt() && failure.reason().contains("timed out after 1s"));
        assert_eq!(result.needs_attention(), !is_undone);
        let instance = saga.instances().find("o-1").await.unwrap().unwrap();
        if is_undone {
            assert_eq!(trace.all(), ["pay 1 #1", "undo reserve 2 #1", "undo pay 2 #1"]);
            assert_eq!(instance.status, SagaStatus::Compensated);
        } else {
            assert_eq!(trace.all(), ["pay 1 #1", "undo pay 2 #1"]);
            assert_eq!(instance.status, SagaStatus::Unresolved);
            assert!(instance.step("reserve").unwrap().is_in_doubt);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn panic_or_unstorable_output_is_in_doubt() {
    let trace = Trace::default();
    let panics = |_: u32, _: StepContext| -> std::future::Ready<Result<u32, HandlerError>> {
        panic!("no such room")
    };
    let saga = Saga::durable("order", MemorySagaStore::new())
        .external_step("pay", panics, nothing)
        .build()
        .unwrap();
    let result = saga.run("o-1", &1).await.unwrap();
    let failure = result.failure().unwrap();
    assert!(failure.is_in_doubt() && failure.reason().contains("no such room"), "{failure}");

    let nan = |_: u32, _: StepContext| std::future::ready(Ok::<_, HandlerError>(f64::NAN));
    let saga = Saga::durable("nan", MemorySagaStore::new())
        .external_step("weigh", nan, undone(&trace))
        .retry(RetryPolicy::fixed(3, SECOND))
        .build()
        .unwrap();
    let result = saga.run("o-1", &1).await.unwrap();
    assert_eq!(result.failure().unwrap().attempts(), 1);
    assert!(result.failure().unwrap().reason().contains("cannot be stored"));
    assert_eq!(trace.all(), ["undo weigh 1 #1"]);
}
