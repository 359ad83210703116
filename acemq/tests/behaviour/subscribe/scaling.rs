//! Concurrency above the default prefetch.

use super::*;

#[tokio::test(start_paused = true)]
async fn concurrency_raises_the_prefetch_unless_replicas_must_agree_on_it() {
    let cases: [(fn(Subscribe) -> Subscribe, u64); 4] = [
        (|it| it, 100),
        (|it| it.consumer(|consumer| consumer.prefetch(50)), 50),
        (Subscribe::ordered, 20),
        (|it| it.ordered().consumer(|consumer| consumer.prefetch(100)), 100),
    ];
    for (change, running) in cases {
        let (log, _guard) = testkit::logs::of_this_thread();
        let (_broker, mq) = client().await;
        let subscribe = mq.subscribe("billing", Router::new().on_event(hang)).concurrency(100);
        let consumer = change(subscribe).await.unwrap();
        for key in ('0'..).take(120) {
            mq.send(&Changed(key, 1)).await.unwrap();
        }
        sleep(SOON / 2).await;
        assert_eq!(consumer.counters().in_flight, running);
        assert_eq!(log.lines_with(&["WARN", "prefetch"]).len(), usize::from(running < 100));
    }
}
