//! Pausing, resuming and changing the prefetch of a running consumer.

use std::{assert_matches, time::Duration};

use acemq::{ErrorKind, Queue, consume::ConsumerState};
use futures_util::FutureExt as _;
use testkit::eventually;

use crate::{
    consumer::{
        fixture::{Fixture, SOON, settled},
        gate::{Gate, payloads},
        recovering::Line,
    },
    on_every_broker,
    support::Broker,
};

async fn send(fixture: &Fixture, payloads: &[String]) {
    fixture.mq.publisher::<String>("", &*fixture.queue).send_all(payloads).await.unwrap();
}

on_every_broker! {
    async fn paused_consumer_receives_nothing_until_resume(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let gate = Gate::open();
        let consumer =
            fixture.mq.consumer::<String>(&*fixture.queue).start(gate.handler()).await.unwrap();
        fixture.send("before").await;
        settled(&consumer, 1).await;

        consumer.pause().await.unwrap();
        assert_eq!(consumer.state(), ConsumerState::Paused);
        fixture.eventually_consumers(0).await;
        fixture.send("meanwhile").await;
        fixture.eventually_ready(&fixture.queue, 1).await;
        // Pausing is idempotent.
        consumer.pause().await.unwrap();

        consumer.resume().await.unwrap();
        assert_eq!(consumer.state(), ConsumerState::Receiving);
        settled(&consumer, 2).await;
        consumer.resume().await.unwrap();
        fixture.send("after").await;
        settled(&consumer, 3).await;
        assert_eq!(gate.begun(), ["before", "meanwhile", "after"]);
        fixture.eventually_consumers(1).await;
        fixture.mq.close().await.unwrap();
    }

    async fn pause_finishes_handlers_and_requeues_rest(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let gate = Gate::closed();
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).prefetch(10);
        let consumer = builder.start(gate.handler()).await.unwrap();
        send(&fixture, &payloads(5)).await;
        fixture.eventually_ready(&fixture.queue, 0).await;
        eventually("one runs", SOON, async || gate.begun().len() == 1).await;

        consumer.pause().await.unwrap();
        fixture.eventually_ready(&fixture.queue, 4).await;
        gate.let_go(1);
        // The ack uses the original channel, which is still open.
        settled(&consumer, 1).await;
        assert_eq!(consumer.state(), ConsumerState::Paused);

        gate.let_go(4);
        consumer.resume().await.unwrap();
        settled(&consumer, 5).await;
        assert_eq!(gate.begun(), payloads(5));
        assert_eq!(consumer.counters().returned, 0);
        fixture.mq.close().await.unwrap();
    }

    async fn in_flight_message_settles_once_across_pause(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let gate = Gate::closed();
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).prefetch(10);
        let consumer = builder.start(gate.handler()).await.unwrap();
        send(&fixture, &payloads(1)).await;
        eventually("it runs", SOON, async || gate.begun().len() == 1).await;
        consumer.pause().await.unwrap();
        consumer.resume().await.unwrap();
        gate.let_go(1);
        settled(&consumer, 1).await;
        consumer.close().await.unwrap();
        assert_eq!(gate.begun(), payloads(1));
        assert_eq!(fixture.ready(&fixture.queue).await, 0);
        fixture.mq.close().await.unwrap();
    }

    async fn set_prefetch_applies_with_messages_in_flight(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let gate = Gate::closed();
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).prefetch(1).concurrency(100);
        let consumer = builder.start(gate.handler()).await.unwrap();
        send(&fixture, &payloads(60)).await;
        eventually("one runs", SOON, async || consumer.counters().in_flight == 1).await;
        fixture.eventually_ready(&fixture.queue, 59).await;

        let mut done = 0;
        for wanted in [8, 3] {
            consumer.set_prefetch(wanted).await.unwrap();
            // Earlier unacked messages do not count against the new prefetch.
            let out = consumer.counters().in_flight;
            done += out;
            gate.let_go(usize::try_from(out).unwrap());
            eventually("as many are out as wanted, and not one more", SOON, async || {
                let counters = consumer.counters();
                let out = (counters.acknowledged, counters.in_flight);
                let ready = fixture.ready(&fixture.queue).await;
                out == (done, wanted.into()) && ready == 60 - done - u64::from(wanted)
            })
            .await;
            fixture.eventually_consumers(1).await;
        }

        gate.let_go(60);
        settled(&consumer, 60).await;
        assert_eq!(gate.begun_sorted(), payloads(60));
        fixture.mq.close().await.unwrap();
    }

    async fn set_prefetch_keeps_auto_delete_queue(broker: Broker) {
        let mq = acemq::connect(&*broker.url).await.unwrap();
        let queue = broker.name("passing");
        mq.declare_queue(&Queue::new(&*queue).auto_delete()).await.unwrap();
        let fixture = Fixture { mq, queue };
        let gate = Gate::closed();
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).prefetch(1);
        let consumer = builder.start(gate.handler()).await.unwrap();
        send(&fixture, &payloads(5)).await;
        eventually("one runs", SOON, async || gate.begun().len() == 1).await;
        consumer.set_prefetch(2).await.unwrap();
        gate.let_go(5);
        settled(&consumer, 5).await;
        assert_eq!(gate.begun(), payloads(5));
        fixture.mq.close().await.unwrap();
    }

    async fn repeated_pause_and_prefetch_changes_lose_nothing(broker: Broker) {
        const MESSAGES: usize = 2_000;
        let fixture = Fixture::new(&broker).await;
        // A classic queue, because the many requeues would exhaust a quorum queue's delivery limit.
        fixture.mq.delete_queue(&fixture.queue).await.unwrap();
        fixture.mq.declare_queue(&Queue::new(&*fixture.queue).classic()).await.unwrap();
        let gate = Gate::open();
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).prefetch(50).concurrency(4);
        let consumer = builder.start(gate.handler()).await.unwrap();
        let all = payloads(MESSAGES);
        let publishing = send(&fixture, &all);
        let changing = async {
            let mut prefetch = 1;
            while consumer.counters().acknowledged < MESSAGES as u64 {
                consumer.set_prefetch(prefetch).await.unwrap();
                consumer.pause().await.unwrap();
                consumer.set_prefetch(50).await.unwrap();
                consumer.resume().await.unwrap();
                prefetch = prefetch % 60 + 7;
            }
        };
        tokio::join!(publishing, changing);
        settled(&consumer, MESSAGES as u64).await;
        assert_eq!(gate.begun_sorted(), all);
        assert_eq!(consumer.counters().returned, 0);
        consumer.close().await.unwrap();
        assert_eq!(fixture.ready(&fixture.queue).await, 0);
        fixture.mq.close().await.unwrap();
    }

    async fn paused_consumer_stays_paused_after_reconnect(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let mut line = Line::to(&broker).await;
        let mq = acemq::connect(line.url()).await.unwrap();
        let gate = Gate::open();
        let consumer = mq.consumer::<String>(&*fixture.queue).start(gate.handler()).await.unwrap();
        // An unpaused consumer, to detect the connection loss.
        let other = broker.name("other");
        mq.declare_queue(&Queue::new(&*other)).await.unwrap();
        let witness = mq.consumer::<String>(&*other).start(Gate::open().handler()).await.unwrap();
        consumer.pause().await.unwrap();

        line.cut(&mut witness.states()).await;
        let mut states = witness.states();
        let back = states.wait_for(|state| *state == ConsumerState::Receiving);
        tokio::time::timeout(SOON, back).await.unwrap().unwrap();
        assert_eq!(consumer.state(), ConsumerState::Paused);
        eventually("it is sent", SOON, async || {
            fixture.mq.send_to_queue(&fixture.queue, "o-1").await.is_ok()
        })
        .await;
        fixture.eventually_consumers(0).await;

        consumer.resume().await.unwrap();
        settled(&consumer, 1).await;
        mq.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    async fn resume_on_deleted_queue_fails_and_keeps_retrying(
        broker: Broker
    ) {
        let fixture = Fixture::new(&broker).await;
        let gate = Gate::open();
        let consumer =
            fixture.mq.consumer::<String>(&*fixture.queue).start(gate.handler()).await.unwrap();
        consumer.pause().await.unwrap();
        fixture.mq.delete_queue(&fixture.queue).await.unwrap();

        let error = consumer.resume().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Lost, "{error}");
        assert!(error.to_string().contains("retrying in the background"), "{error}");
        assert_matches!(consumer.state(), ConsumerState::Recovering { .. });
        // A recovering consumer can be resized and paused.
        consumer.set_prefetch(3).await.unwrap();
        consumer.pause().await.unwrap();
        assert_eq!(consumer.state(), ConsumerState::Paused);

        fixture.mq.declare_queue(&Queue::new(&*fixture.queue).dead_letters()).await.unwrap();
        consumer.resume().await.unwrap();
        fixture.send("o-1").await;
        settled(&consumer, 1).await;
        fixture.mq.close().await.unwrap();
    }

    async fn exclusive_consumer_needs_pause_for_set_prefetch(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let gate = Gate::open();
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).exclusive();
        let consumer = builder.start(gate.handler()).await.unwrap();
        let error = consumer.set_prefetch(5).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");

        consumer.pause().await.unwrap();
        consumer.set_prefetch(5).await.unwrap();
        consumer.resume().await.unwrap();
        fixture.send("o-1").await;
        settled(&consumer, 1).await;
        fixture.mq.close().await.unwrap();
    }

    async fn dropped_pause_or_resume_future_still_applies(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let gate = Gate::open();
        let consumer =
            fixture.mq.consumer::<String>(&*fixture.queue).start(gate.handler()).await.unwrap();
        let mut states = consumer.states();
        // The call may complete at its first poll instead of being cancelled.
        let _ = consumer.pause().now_or_never();
        let paused = states.wait_for(|state| *state == ConsumerState::Paused);
        tokio::time::timeout(SOON, paused).await.unwrap().unwrap();
        // Of two concurrent requests, the later one wins.
        let _ = consumer.resume().now_or_never();
        let _ = consumer.pause().now_or_never();
        consumer.resume().await.unwrap();
        fixture.send("o-1").await;
        settled(&consumer, 1).await;
        fixture.mq.close().await.unwrap();
    }
}

#[tokio::test]
async fn closed_consumer_and_zero_prefetch_reject_changes() {
    let fixture = Fixture::new(&Broker::memory()).await;
    let gate = Gate::open();
    let consumer =
        fixture.mq.consumer::<String>(&*fixture.queue).start(gate.handler()).await.unwrap();
    assert_eq!(consumer.set_prefetch(0).await.unwrap_err().kind(), ErrorKind::Config);
    consumer.pause().await.unwrap();
    consumer.close().await.unwrap();
    assert_eq!(consumer.state(), ConsumerState::Closed);
    for refused in [consumer.pause().await, consumer.resume().await, consumer.set_prefetch(1).await]
    {
        let error = refused.unwrap_err();
        assert_eq!((error.kind(), error.queue()), (ErrorKind::Closed, Some(&*fixture.queue)));
    }
    fixture.mq.close().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn close_of_paused_consumer_waits_for_handlers() {
    let fixture = Fixture::new(&Broker::memory()).await;
    let gate = Gate::closed();
    let consumer =
        fixture.mq.consumer::<String>(&*fixture.queue).start(gate.handler()).await.unwrap();
    fixture.send("o-1").await;
    eventually("it runs", SOON, async || gate.begun().len() == 1).await;
    consumer.pause().await.unwrap();
    let finish = async {
        tokio::time::sleep(Duration::from_secs(5)).await;
        gate.let_go(1);
    };
    let begun = tokio::time::Instant::now();
    let (closed, ()) = tokio::join!(consumer.close(), finish);
    closed.unwrap();
    assert_eq!(begun.elapsed().as_secs(), 5, "it waited for more than its handler");
    assert_eq!(consumer.counters().acknowledged, 1);
    assert_eq!(fixture.ready(&fixture.queue).await, 0);
    fixture.mq.close().await.unwrap();
}
