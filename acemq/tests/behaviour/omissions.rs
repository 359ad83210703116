//! A forgotten setting logs one warning, and the complete setup logs none.

use std::time::Duration;

use acemq::{maintenance::Maintenance, testing::MemoryBroker};

/// Asserts that `scenario` logs exactly one warning for each text.
async fn warns(expected: &[&str], scenario: impl Future<Output = ()>) {
    let (log, _guard) = testkit::logs::of_this_thread();
    scenario.await;
    let warnings = log.lines_with(&["WARN"]);
    assert_eq!(warnings.len(), expected.len(), "{warnings:#?}");
    for (warning, text) in warnings.iter().zip(expected) {
        assert!(warning.contains(text), "{warning}");
    }
}

#[tokio::test]
async fn dropped_maintenance_warns_unless_closed() {
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    let start = || Maintenance::builder(&mq).start();
    warns(&["its handle was dropped"], async { drop(start()) }).await;
    warns(&[], async { start().close().await.unwrap() }).await;
    warns(&[], async {
        let _maintenance = start();
        mq.close().await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn readiness_without_broker_warns_once_about_what_it_needs() {
    let broker = MemoryBroker::new();
    let connect = || acemq::connect(broker.url());
    let waiting = || connect().wait_for_broker(Duration::from_secs(60));
    let cases: [(_, _, &[&str]); 4] = [
        (waiting().await, false, &["`health_check`"]),
        (connect().await, true, &["`wait_for_broker`"]),
        (waiting().await, true, &[]),
        (connect().lazy(), true, &[]),
    ];
    for (mq, has_check, expected) in cases {
        let mq = mq.unwrap();
        if has_check {
            mq.health_check("database", async || Ok::<_, std::io::Error>(()));
        }
        warns(expected, async {
            assert!(mq.is_ready_without_broker().await);
            assert!(mq.is_ready_without_broker().await);
        })
        .await;
    }
}

#[cfg(feature = "actuator")]
#[tokio::test]
async fn recorder_installed_after_the_client_warns() {
    use acemq::actuator::{Actuator, Prometheus};

    let broker = MemoryBroker::new();
    let prometheus = Prometheus::new().unwrap();
    let cases: [(&dyn metrics::Recorder, &[&str]); 2] =
        [(&metrics::NoopRecorder, &["before `connect`"]), (&prometheus, &[])];
    for (installed, expected) in cases {
        let mq = metrics::with_local_recorder(installed, || acemq::connect_lazy(broker.url()));
        let actuator = Actuator::builder(&mq.unwrap());
        warns(expected, async { drop(actuator.metrics(prometheus.clone()).router::<()>()) }).await;
    }
}

/// A recorder of another version of `metrics` leaves this version's fallback in place.
#[cfg(feature = "actuator")]
#[tokio::test]
async fn describing_metrics_without_a_recorder_warns() {
    let prometheus = acemq::actuator::Prometheus::new().unwrap();
    let cases: [(&dyn metrics::Recorder, &[&str]); 2] =
        [(&metrics::NoopRecorder, &["`metrics` 0.25"]), (&prometheus, &[])];
    for (installed, expected) in cases {
        let describe = async { metrics::with_local_recorder(installed, acemq::describe_metrics) };
        warns(expected, describe).await;
    }
}
