//! Steps that call another system.

use acemq::{
    RetryPolicy, Saga,
    saga::{DurableStepBuilder, SagaResult},
};
use anyhow::{Context as _, anyhow, bail};
use tokio::time::Instant;

use super::*;

type Steps = DurableStepBuilder<u32, u32, String, MemorySagaStore>;
type Answer = fn(u32) -> anyhow::Result<()>;

const ACCEPTS: Answer = |_| Ok(());
const REFUSES: Answer = |_| Err(acemq::fatal("declined")).context("charging");
const IS_DOWN: Answer = |_| bail!("504");

/// A payment whose provider answers each attempt to charge and to refund.
fn payment(calls: &Calls, charge: Answer, refund: Answer) -> Steps {
    let (charges, refunds) = (calls.clone(), calls.clone());
    Saga::durable("trip", MemorySagaStore::new()).external_step(
        "pay",
        async move |cents: u32, step| {
            charges.note("charge", &step);
            charge(step.attempt()).map(|()| format!("receipt for {cents}"))
        },
        async move |cents, step| {
            refunds.note(&format!("refund {cents}"), &step);
            refund(step.attempt())
        },
    )
}

/// Runs `steps`, followed by a step that is refused.
async fn run(steps: Steps) -> SagaResult<()> {
    let refuse = async |_, _| Err::<(), _>(acemq::fatal("sold out"));
    let never = async |_, _| Err(anyhow!("a refusal needs no undo"));
    steps.external_step("book", refuse, never).build().unwrap().run("t-1", &7).await.unwrap()
}

// promise: SG-8
#[tokio::test(start_paused = true)]
async fn external_step_is_undone_unless_it_was_refused_at_once() {
    let cases: [(Answer, &str, &[&str]); 4] = [
        (ACCEPTS, "book", &["charge #1", "refund 7 #1"]),
        (REFUSES, "pay", &["charge #1"]),
        (
            |n| [IS_DOWN, REFUSES][n as usize - 1](n),
            "pay",
            &["charge #1", "charge #2", "refund 7 #1"],
        ),
        (
            |n| if n == 1 { Err(acemq::in_doubt("reset").into()) } else { Ok(()) },
            "book",
            &["charge #1", "charge #2", "refund 7 #1"],
        ),
    ];
    for (charge, failed_at, expected) in cases {
        let calls = Calls::default();
        let result = run(payment(&calls, charge, ACCEPTS)).await;
        assert_eq!((result.failed_at(), result.needs_attention()), (Some(failed_at), false));
        assert_eq!(calls.all(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn external_step_and_undo_outlast_an_outage() {
    let (calls, started) = (Calls::default(), Instant::now());
    assert!(run(payment(&calls, IS_DOWN, IS_DOWN)).await.needs_attention());
    let calls = calls.all();
    assert_eq!((&*calls[9], &*calls[29], calls.len()), ("charge #10", "refund 7 #20", 30));
    assert!((90..135).contains(&(started.elapsed().as_secs() / 60)), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn external_step_that_hangs_is_undone() {
    let hang = async |_: u32, _| std::future::pending::<anyhow::Result<()>>().await;
    let steps =
        Saga::durable("trip", MemorySagaStore::new())
            .external_step("pay", hang, async |_, _| anyhow::Ok(()));
    let result = steps.build().unwrap().run("t-1", &7).await.unwrap();
    assert_eq!(result.compensated(), ["pay"]);
}

#[tokio::test(start_paused = true)]
async fn compensation_replaces_undo_only_after_success() {
    for (charge, expected) in [(ACCEPTS, "return receipt for 7 #1"), (IS_DOWN, "refund 7 #1")] {
        let calls = Calls::default();
        let steps = payment(&calls, charge, ACCEPTS).retry(RetryPolicy::none());
        let noted = calls.clone();
        let give_back = async move |receipt: String, step| {
            noted.note(&format!("return {receipt}"), &step);
            anyhow::Ok(())
        };
        assert!(!run(steps.external_compensation(give_back)).await.needs_attention());
        assert_eq!(calls.all(), ["charge #1", expected]);
    }
}
