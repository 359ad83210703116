//! Steps that report an unknown outcome, in both kinds of saga.

use std::future::ready;

use super::*;
use crate::outbox::MemoryOutboxStore;

type MakeError = fn(&'static str) -> HandlerError;

const TRANSIENT: MakeError = HandlerError::transient;
const FATAL: MakeError = HandlerError::fatal;
const IN_DOUBT: MakeError = |text| crate::in_doubt(text).into();

// promise: SG-8
#[tokio::test(start_paused = true)]
async fn doubt_follows_from_errors_and_kind_of_step() {
    // The errors of two attempts, whether the step is external, and whether it ends in doubt.
    let cases = [
        ([TRANSIENT, TRANSIENT], false, false),
        ([IN_DOUBT, TRANSIENT], false, true),
        ([IN_DOUBT, FATAL], false, true),
        ([TRANSIENT, IN_DOUBT], false, true),
        ([TRANSIENT, TRANSIENT], true, true),
        ([IN_DOUBT, FATAL], true, true),
        ([TRANSIENT, FATAL], true, true),
        ([FATAL, FATAL], true, false),
    ];
    for (case, (errors, is_external, in_doubt)) in cases.into_iter().enumerate() {
        for has_handler in [false, true] {
            let pay = move |index: u32| ready(Err::<u32, _>(errors[index as usize]("failed")));
            let calls = AtomicU32::new(0);
            let mut local = Saga::named("order")
                .step("pay", move |_: u32| pay(calls.fetch_add(1, Ordering::Relaxed)))
                .retry(RetryPolicy::fixed(2, SECOND));
            if has_handler {
                local = local.when_in_doubt(|_| ready(Ok(())));
            }
            let local = local.build().unwrap().run(1).await;

            // An external step has an undo, and a transactional step has none.
            let external = move |_: u32, step: StepContext| pay(step.attempt() - 1);
            let transactional =
                async move |given: u32, step: StepContext, (): &mut ()| external(given, step).await;
            let steps = Saga::durable("order", Spy::new());
            let steps = match (is_external, has_handler) {
                (true, true) => Some(steps.external_step("pay", external, nothing)),
                (false, false) => Some(steps.transactional_step("pay", transactional)),
                _ => None,
            };
            // Every in-process step counts as external.
            let mut results = Vec::from_iter(is_external.then_some(local));
            if let Some(steps) = steps {
                let durable = steps.retry(RetryPolicy::fixed(2, SECOND)).build().unwrap();
                results.push(durable.run("o-1", &1).await.unwrap());
            }
            for result in results {
                assert_eq!(result.compensated() == ["pay"], in_doubt && has_handler, "{case}");
                assert_eq!(result.needs_attention(), in_doubt && !has_handler, "{case}");
                let error = result.into_result().unwrap_err().into_handler_error();
                assert_eq!(error.is_in_doubt(), in_doubt, "{case}");
            }
        }
    }
}

// promise: SG-8
#[tokio::test(start_paused = true)]
async fn doubt_survives_restart() {
    let store = MemorySagaStore::new();
    let trace = Trace::default();
    let process = |error: MakeError| {
        Saga::durable("order", store.clone())
            .external_step(
                "pay",
                move |_: u32, _| ready(Err::<u32, _>(error("failed"))),
                undone(&trace),
            )
            .retry(RetryPolicy::fixed(2, LEASE))
            .build()
            .unwrap()
    };
    tokio::time::timeout(SECOND, process(IN_DOUBT).run("o-1", &1)).await.unwrap_err();
    assert!(!process(FATAL).run("o-1", &1).await.unwrap().needs_attention());
    assert_eq!(trace.all(), ["undo pay 1 #1"]);
}

#[tokio::test(start_paused = true)]
async fn message_step_that_times_out_before_sending_leaves_no_doubt() {
    let store = MemorySagaStore::new().outbox(MemoryOutboxStore::new());
    let saga: Numbers = Saga::durable("order", store)
        .message_step("book", hangs::<Vec<OutboxRecord>>, sends_nothing)
        .timeout(SECOND)
        .build()
        .unwrap();
    let result = saga.run("o-1", &1).await.unwrap();
    assert!(!result.failure().unwrap().is_in_doubt() && !result.needs_attention(), "{result}");
}
