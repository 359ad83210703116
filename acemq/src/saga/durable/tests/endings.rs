//! The counters of endings and of step outcomes.

use metrics_util::debugging::{DebugValue, DebuggingRecorder};

use super::{network::Network, *};
use crate::outbox::MemoryOutboxStore;

async fn charge(cents: u32, _: StepContext) -> anyhow::Result<u32> {
    anyhow::ensure!(cents > 0, crate::fatal("the API key is revoked"));
    Ok(cents)
}

async fn refund(cents: u32, _: StepContext) -> anyhow::Result<()> {
    anyhow::ensure!(cents < 100, crate::fatal("the account is closed"));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn each_ending_and_step_outcome_is_counted_once() {
    let recorder = DebuggingRecorder::new();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let store = MemorySagaStore::new().outbox(MemoryOutboxStore::new());
    let send = async |_: u32, _: StepContext| anyhow::Ok([]);
    let saga: Numbers<_> = Saga::durable("order", Network { store, ..Network::default() })
        .external_step("charge", charge, refund)
        .message_step("book", send, send)
        .build()
        .unwrap();
    for _joined in 0..2 {
        assert!(!saga.run("refused", &0).await.unwrap().is_complete());
    }
    let _workers = [(); 3].map(|()| saga.worker().start());
    for (id, cents) in [("answered", 1), ("cancelled", 1), ("abandoned", 1), ("stuck", 100)] {
        let _ = saga.start(id, &cents).await.unwrap();
        until(&saga, id, SagaStatus::Waiting).await;
    }
    let reply = Envelope::new("booked").with_correlation_id("order/answered");
    for _duplicate in 0..2 {
        saga.route_reply(&mut (), &reply, "book", Ok(1)).await.unwrap();
    }
    assert_eq!(saga.cancel(&mut (), "cancelled", "").await.unwrap(), CancelOutcome::Accepted);
    assert_eq!(saga.instances().abandon("abandoned", "").await.unwrap(), SagaResolution::Done);
    saga.pass_time(Duration::from_hours(1)).await.unwrap();
    assert_eq!(
        saga.instances().resolve("stuck", "charge", "").await.unwrap(),
        SagaResolution::Done
    );

    let snapshot = recorder.snapshotter().snapshot().into_vec();
    let counted = |name: &str, registered: usize| {
        let mut series = Vec::new();
        for (key, _, _, value) in snapshot.iter().filter(|(key, ..)| key.key().name() == name) {
            if let DebugValue::Counter(count) = value {
                let labels = Vec::from_iter(key.key().labels().map(|label| label.value()));
                series.push(format!("{} {count}", labels.join(" ")));
            }
        }
        assert_eq!(series.len(), registered, "each series starts at zero");
        series.retain(|line| !line.ends_with(" 0"));
        series.sort();
        series
    };
    let expected = [
        "order compensated abandoned 1",
        "order compensated cancelled 1",
        "order compensated refused 1",
        "order completed none 1",
        "order unresolved timed_out 1",
    ];
    assert_eq!(counted("acemq.saga.ended.total", 13), expected);
    let expected = [
        "order book completed 1",
        "order book timed_out 1",
        "order charge completed 4",
        "order charge refused 1",
    ];
    assert_eq!(counted("acemq.saga.step.total", 10), expected);
}
