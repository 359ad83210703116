//! `fatal` and `in_doubt` through other error types.

use acemq::{BoxError, MarkedError};
use anyhow::Context as _;

use super::*;

#[derive(Debug, thiserror::Error)]
enum BillingError {
    #[error("cannot bill")]
    Source(#[source] MarkedError),
    #[error(transparent)]
    Transparent(MarkedError),
    #[error(transparent)]
    Other(anyhow::Error),
    #[error("one of several failures: {0}")]
    Quoting(MarkedError),
}

/// The error as it arrives through each kind of wrapper.
fn wrapped(mark: fn() -> MarkedError) -> Vec<HandlerError> {
    let bails = || -> anyhow::Result<()> { anyhow::bail!(mark()) };
    let missing = || None::<()>.context(mark()).unwrap_err();
    vec![
        mark().into(),
        BoxError::from(mark()).into(),
        bails().unwrap_err().into(),
        bails().context("charging").context("billing").unwrap_err().into(),
        BillingError::Source(mark()).into(),
        BillingError::Transparent(mark()).into(),
        anyhow::Error::from(BillingError::Transparent(mark())).into(),
        missing().into(),
        missing().context("billing").into(),
        "x".parse::<u8>().with_context(mark).unwrap_err().into(),
        anyhow::anyhow!("declined").context(mark()).into(),
        BoxError::from(missing()).into(),
        BillingError::Other(missing()).into(),
    ]
}

#[test]
fn marks_survive_anyhow_context_and_thiserror() {
    for error in wrapped(|| acemq::fatal("no such card")) {
        assert!(error.is_fatal() && !error.is_in_doubt(), "{error:?}");
        assert_eq!(error.to_string().matches("no such card").count(), 1, "{error}");
    }
    for error in wrapped(|| acemq::in_doubt("504")) {
        assert!(!error.is_fatal() && error.is_in_doubt(), "{error:?}");
    }
    assert!(!HandlerError::from(anyhow::anyhow!("fatal")).is_fatal());
    assert!(!HandlerError::from(BillingError::Quoting(acemq::fatal("no such card"))).is_fatal());
}

#[test]
fn every_mark_among_contexts_counts() {
    let error = anyhow::anyhow!("504").context(acemq::in_doubt("lost"));
    let error = HandlerError::from(error.context(acemq::ruled_out("no parcel")));
    assert!(error.is_fatal() && error.is_in_doubt(), "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn delay_given_as_context_is_obeyed() {
    const DELAY: Duration = Duration::from_secs(600);
    let marks: [(fn() -> MarkedError, u32); 2] =
        [(|| acemq::snooze(DELAY), 1), (|| acemq::retry_after(DELAY, "throttled"), 2)];
    for (mark, attempt) in marks {
        let (_broker, mq) = client().await;
        let (calls, mut called) = tokio::sync::mpsc::unbounded_channel();
        let apply = move |event: Message<Changed>| {
            calls.send((event.attempt(), Instant::now())).unwrap();
            std::future::ready(None::<()>.context(mark()))
        };
        let _consumer = mq.subscribe("billing", Router::new().on_event(apply)).await.unwrap();
        mq.send(&Changed('a', 0)).await.unwrap();
        let (first, second) = (called.recv().await.unwrap(), called.recv().await.unwrap());
        assert!(second.1 - first.1 >= DELAY, "{:?}", second.1 - first.1);
        assert_eq!(second.0, attempt);
    }
}

#[tokio::test(start_paused = true)]
async fn fatal_error_through_anyhow_does_not_stop_ordered_queue() {
    let (broker, mq) = client().await;
    let apply = async |event: Message<Changed>| -> anyhow::Result<()> {
        anyhow::ensure!(*event.payload() != Changed('a', 0), acemq::fatal("no such card"));
        Ok(())
    };
    let consumer = mq.subscribe("billing", Router::new().on_event(apply)).ordered().await.unwrap();
    for event in (0..20).map(|number| Changed('a', number)).chain([Changed('b', 0)]) {
        mq.send(&event).await.unwrap();
    }
    sleep(SOON).await;
    assert_eq!(broker.queue("billing.dlq").unwrap().len(), 1);
    assert_eq!(consumer.counters().acknowledged, 20);
}
