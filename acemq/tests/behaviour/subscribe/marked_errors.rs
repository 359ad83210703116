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
}

/// The error as it arrives through each kind of wrapper.
fn wrapped(mark: fn() -> MarkedError) -> Vec<HandlerError> {
    let bails = || -> anyhow::Result<()> { anyhow::bail!(mark()) };
    vec![
        mark().into(),
        BoxError::from(mark()).into(),
        bails().unwrap_err().into(),
        bails().context("charging").context("billing").unwrap_err().into(),
        BillingError::Source(mark()).into(),
        BillingError::Transparent(mark()).into(),
        anyhow::Error::from(BillingError::Transparent(mark())).into(),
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
