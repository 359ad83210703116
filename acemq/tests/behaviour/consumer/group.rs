//! Consumer groups.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use acemq::{
    ErrorKind, HandlerError, Message, RetryPolicy,
    consume::{ConsumerGroup, ConsumerState},
    idempotency::MemoryIdempotencyStore,
};
use futures_util::FutureExt as _;
use testkit::eventually;

use crate::{
    consumer::{
        fixture::{Fixture, SOON, recorder},
        gate::{Gate, payloads},
    },
    on_every_broker,
    support::Broker,
};

async fn send(fixture: &Fixture, payloads: &[String]) {
    fixture.mq.publisher::<String>("", &*fixture.queue).send_all(payloads).await.unwrap();
}

async fn settled(group: &ConsumerGroup, acknowledged: u64) {
    let what = format!("{acknowledged} messages are acknowledged and none is in flight");
    eventually(&what, SOON, async || {
        let counters = group.counters();
        (counters.acknowledged, counters.in_flight) == (acknowledged, 0)
    })
    .await;
}

on_every_broker! {
    async fn group_members_share_queue_and_counters(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let gate = Gate::closed();
        let start = fixture.mq.consumer::<String>(&*fixture.queue).prefetch(1).start(gate.handler());
        let group = start.group(3).await.unwrap();
        assert_eq!((group.members(), group.queue()), (3, &*fixture.queue));
        fixture.eventually_consumers(3).await;

        send(&fixture, &payloads(30)).await;
        eventually("each member is busy", SOON, async || group.counters().in_flight == 3).await;
        fixture.eventually_ready(&fixture.queue, 27).await;
        gate.let_go(30);
        settled(&group, 30).await;
        assert_eq!(gate.begun_sorted(), payloads(30));
        assert_eq!(group.member_states(), [const { ConsumerState::Receiving }; 3]);
        group.close().await.unwrap();
        fixture.eventually_consumers(0).await;
        fixture.mq.close().await.unwrap();
    }

    async fn scale_up_is_immediate_and_scale_down_drains(
        broker: Broker
    ) {
        let fixture = Fixture::new(&broker).await;
        let gate = Gate::closed();
        let start = fixture.mq.consumer::<String>(&*fixture.queue).prefetch(2).start(gate.handler());
        let group = start.group(1).await.unwrap();
        group.scale_to(4).await.unwrap();
        assert_eq!(group.members(), 4);
        fixture.eventually_consumers(4).await;

        send(&fixture, &payloads(20)).await;
        eventually("each member is busy", SOON, async || group.counters().in_flight == 4).await;
        fixture.eventually_ready(&fixture.queue, 12).await;
        let shrinking = group.scale_to(1);
        let finishing = async {
            eventually("three are closing", SOON, async || group.members() == 1).await;
            assert_eq!(fixture.ready(&fixture.queue).await, 12, "they keep their prefetch until then");
            assert_eq!((group.members(), group.counters().in_flight), (1, 4));
            gate.let_go(4);
        };
        let (shrunk, ()) = tokio::join!(shrinking, finishing);
        shrunk.unwrap();
        assert_eq!(group.members(), 1);
        fixture.eventually_consumers(1).await;
        assert!(group.counters().acknowledged >= 3, "{:?}", group.counters());
        eventually("the fourth is done too", SOON, async || group.counters().acknowledged == 4).await;

        gate.let_go(20);
        settled(&group, 20).await;
        assert_eq!(gate.begun_sorted(), payloads(20));
        assert_eq!(group.counters().returned, 0);
        fixture.mq.close().await.unwrap();
    }

    async fn repeated_scaling_loses_and_duplicates_nothing(
        broker: Broker
    ) {
        const MESSAGES: usize = 2_000;
        let fixture = Fixture::new(&broker).await;
        // A classic queue, because the many requeues would exhaust a quorum queue's delivery limit.
        fixture.mq.delete_queue(&fixture.queue).await.unwrap();
        fixture.mq.declare_queue(&acemq::Queue::new(&*fixture.queue).classic()).await.unwrap();
        let gate = Gate::open();
        let start = fixture.mq.consumer::<String>(&*fixture.queue).prefetch(10).start(gate.handler());
        let group = start.group(1).await.unwrap();
        let done = AtomicBool::new(false);
        let scaling = async {
            for members in [5, 2, 7, 1, 3].into_iter().cycle() {
                group.scale_to(members).await.unwrap();
                assert_eq!(group.members(), members);
                if group.counters().acknowledged == MESSAGES as u64 {
                    break;
                }
            }
            done.store(true, Ordering::SeqCst);
        };
        let watching = async {
            let mut last = 0;
            while !done.load(Ordering::SeqCst) {
                let now = group.counters().acknowledged;
                assert!(now >= last, "{now} after {last}");
                last = now;
                tokio::task::yield_now().await;
            }
        };
        let all = payloads(MESSAGES);
        tokio::join!(send(&fixture, &all), scaling, watching);
        settled(&group, MESSAGES as u64).await;
        assert_eq!(gate.begun_sorted(), all);
        group.close().await.unwrap();
        assert_eq!(fixture.ready(&fixture.queue).await, 0);
        fixture.mq.close().await.unwrap();
    }

    async fn concurrent_scale_calls_are_serialized(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let start = fixture.mq.consumer::<String>(&*fixture.queue).start(Gate::open().handler());
        let group = start.group(2).await.unwrap();
        let (up, down, again) =
            tokio::join!(group.scale_to(6), group.scale_to(1), group.scale_to(4));
        up.and(down).and(again).unwrap();
        assert_eq!(group.members(), 4);
        fixture.eventually_consumers(4).await;
        fixture.mq.close().await.unwrap();
    }

    async fn group_prefetch_applies_to_old_and_new_members(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let gate = Gate::closed();
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).prefetch(1).concurrency(100);
        let group = builder.start(gate.handler()).group(2).await.unwrap();
        group.set_prefetch(3).await.unwrap();
        group.scale_to(3).await.unwrap();
        send(&fixture, &payloads(20)).await;
        eventually("nine run", SOON, async || group.counters().in_flight == 9).await;
        fixture.eventually_ready(&fixture.queue, 11).await;
        gate.let_go(20);
        settled(&group, 20).await;
        fixture.mq.close().await.unwrap();
    }

    async fn group_pause_applies_to_new_members(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let gate = Gate::open();
        let start = fixture.mq.consumer::<String>(&*fixture.queue).start(gate.handler());
        let group = start.group(2).await.unwrap();
        group.pause().await.unwrap();
        group.scale_to(3).await.unwrap();
        assert_eq!(group.member_states(), [const { ConsumerState::Paused }; 3]);
        fixture.eventually_consumers(0).await;
        send(&fixture, &payloads(5)).await;
        fixture.eventually_ready(&fixture.queue, 5).await;

        group.resume().await.unwrap();
        fixture.eventually_consumers(3).await;
        settled(&group, 5).await;
        fixture.mq.close().await.unwrap();
    }

    async fn group_inherits_retry_and_idempotency(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let (record, mut seen) = recorder::<String>();
        let handler = move |message: Message<String>| {
            let (record, fails) = (record.clone(), message.attempt() == 1);
            async move {
                if fails { Err(HandlerError::from("not yet")) } else { record(message).await }
            }
        };
        let start = fixture
            .mq
            .consumer::<String>(&*fixture.queue)
            .retry(RetryPolicy::fixed(3, Duration::from_millis(10)))
            .idempotent(MemoryIdempotencyStore::new())
            .start(handler);
        let group = start.group(4).await.unwrap();
        let publisher = fixture.mq.publisher::<String>("", &*fixture.queue);
        for payload in payloads(20) {
            for _ in 0..2 {
                publisher.send(&payload).id(&*payload).await.unwrap();
            }
        }
        eventually("each is handled once, or was before", SOON, async || {
            group.counters().acknowledged == 40
        })
        .await;
        let counters = group.counters();
        assert_eq!((counters.duplicates, counters.dead_lettered), (20, 0), "{counters:?}");
        let mut handled = Vec::new();
        while let Ok(message) = seen.try_recv() {
            handled.push(message.into_payload());
        }
        handled.sort();
        assert_eq!(handled, payloads(20));
        fixture.mq.close().await.unwrap();
    }

    async fn group_on_missing_queue_fails_to_start(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let missing = broker.name("missing");
        let start = fixture.mq.consumer::<String>(&*missing).start(Gate::open().handler());
        let error = start.group(3).await.unwrap_err();
        assert_eq!((error.kind(), error.queue()), (ErrorKind::NotFound, Some(&*missing)));
        fixture.mq.close().await.unwrap();
    }

    async fn failed_scale_up_leaves_group_unchanged(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let gate = Gate::open();
        let start = fixture.mq.consumer::<String>(&*fixture.queue).start(gate.handler());
        let group = start.group(2).await.unwrap();
        // A new member's declaration will conflict.
        fixture.mq.delete_queue(&fixture.dead_letters()).await.unwrap();
        let other = acemq::Queue::new(fixture.dead_letters()).classic();
        fixture.mq.declare_queue(&other.auto_delete()).await.unwrap();
        let error = group.scale_to(4).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Conflict);
        assert_eq!(group.members(), 2);
        fixture.eventually_consumers(2).await;
        fixture.send("o-1").await;
        settled(&group, 1).await;
        fixture.mq.close().await.unwrap();
    }

    async fn cancelled_scale_leaves_no_stray_member(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let gate = Gate::closed();
        let start = fixture.mq.consumer::<String>(&*fixture.queue).prefetch(1).start(gate.handler());
        let group = start.group(3).await.unwrap();
        send(&fixture, &payloads(3)).await;
        eventually("each is busy", SOON, async || group.counters().in_flight == 3).await;

        assert!(group.scale_to(1).now_or_never().is_none(), "handlers were still running");
        assert_eq!(group.members(), 1);
        gate.let_go(3);
        settled(&group, 3).await;
        fixture.eventually_consumers(1).await;

        // Cancels the scale-up at each await point.
        for polls in 1..40 {
            let mut growing = Box::pin(group.scale_to(4));
            for _ in 0..polls {
                if (&mut growing).now_or_never().is_some() {
                    break;
                }
                tokio::task::yield_now().await;
            }
            drop(growing);
            if group.members() == 4 {
                group.scale_to(1).await.unwrap();
            }
            assert_eq!(group.members(), 1);
        }
        fixture.eventually_consumers(1).await;
        group.scale_to(2).await.unwrap();
        fixture.eventually_consumers(2).await;
        fixture.mq.close().await.unwrap();
    }

    async fn closed_group_rejects_calls_and_closes_again(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let start = fixture.mq.consumer::<String>(&*fixture.queue).start(Gate::open().handler());
        let group = start.group(2).await.unwrap();
        group.close().await.unwrap();
        group.close().await.unwrap();
        assert_eq!(group.member_states(), [const { ConsumerState::Closed }; 2]);
        for refused in [
            group.scale_to(3).await,
            group.set_prefetch(3).await,
            group.pause().await,
            group.resume().await,
        ] {
            let error = refused.unwrap_err();
            assert_eq!((error.kind(), error.queue()), (ErrorKind::Closed, Some(&*fixture.queue)));
        }
        fixture.eventually_consumers(0).await;
        fixture.mq.close().await.unwrap();
    }

    async fn close_during_scale_up_leaves_no_member(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let start = fixture.mq.consumer::<String>(&*fixture.queue).start(Gate::open().handler());
        let group = start.group(1).await.unwrap();
        let (grown, closed) = tokio::join!(group.scale_to(5), group.close());
        closed.unwrap();
        if let Err(error) = grown {
            assert_eq!(error.kind(), ErrorKind::Closed);
        }
        fixture.eventually_consumers(0).await;
        fixture.mq.close().await.unwrap();
    }

    async fn client_close_or_drop_stops_group(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let group = || fixture.mq.consumer::<String>(&*fixture.queue).start(Gate::open().handler());
        drop(group().group(3).await.unwrap());
        fixture.eventually_consumers(0).await;

        let mq = acemq::connect(&*broker.url).await.unwrap();
        let start = mq.consumer::<String>(&*fixture.queue).start(Gate::open().handler());
        let group = start.group(3).await.unwrap();
        mq.close().await.unwrap();
        assert_eq!(group.member_states(), [const { ConsumerState::Closed }; 3]);
        fixture.eventually_consumers(0).await;
        assert_eq!(group.scale_to(4).await.unwrap_err().kind(), ErrorKind::Closed);
        fixture.mq.close().await.unwrap();
    }
}

#[tokio::test]
async fn empty_or_multi_exclusive_group_is_rejected() {
    let fixture = Fixture::new(&Broker::memory()).await;
    let builder = || fixture.mq.consumer::<String>(&*fixture.queue);
    let starts = [
        builder().start(Gate::open().handler()).group(0),
        builder().exclusive().start(Gate::open().handler()).group(2),
        builder().prefetch(0).start(Gate::open().handler()).group(2),
    ];
    for start in starts {
        assert_eq!(start.await.unwrap_err().kind(), ErrorKind::Config);
    }
    let group = builder().exclusive().start(Gate::open().handler()).group(1).await.unwrap();
    for refused in [group.scale_to(2).await, group.scale_to(0).await, group.set_prefetch(0).await] {
        assert_eq!(refused.unwrap_err().kind(), ErrorKind::Config);
    }
    assert_eq!(group.members(), 1);
    fixture.mq.close().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn group_close_shares_one_drain_timeout() {
    let broker = Broker::memory();
    let mq = acemq::connect(&*broker.url).drain_timeout(Duration::from_secs(20)).await.unwrap();
    let fixture = Fixture { queue: Fixture::new(&broker).await.queue, mq };
    let gate = Gate::closed();
    let start = fixture.mq.consumer::<String>(&*fixture.queue).start(gate.handler());
    let group = start.group(4).await.unwrap();
    send(&fixture, &payloads(4)).await;
    eventually("each is busy", SOON, async || group.counters().in_flight == 4).await;

    let begun = tokio::time::Instant::now();
    let error = group.scale_to(3).await.unwrap_err();
    assert!(error.to_string().contains("1 handler was still running"), "{error}");
    assert_eq!((error.kind(), group.members()), (ErrorKind::Timeout, 3));
    let error = group.close().await.unwrap_err();
    assert!(error.to_string().contains("3 handlers were still running"), "{error}");
    assert!(begun.elapsed() < Duration::from_secs(45), "it took {:?}", begun.elapsed());
    fixture.eventually_ready(&fixture.queue, 4).await;
    drop(group);
    fixture.mq.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn partial_group_start_closes_started_members() {
    for (_, url) in testkit::brokers() {
        let broker = Broker::rabbitmq(url);
        broker
            .run(async |broker| {
                let fixture = Fixture::new(&broker).await;
                let mq = acemq::connect(format!("{}?channel_max=8", broker.url)).await.unwrap();
                let start = mq.consumer::<String>(&*fixture.queue).start(Gate::open().handler());
                start.group(40).await.unwrap_err();
                fixture.eventually_consumers(0).await;

                let start = mq.consumer::<String>(&*fixture.queue).start(Gate::open().handler());
                let group = start.group(3).await.unwrap();
                group.scale_to(40).await.unwrap_err();
                assert_eq!(group.members(), 3);
                fixture.eventually_consumers(3).await;
                mq.close().await.unwrap();
                fixture.mq.close().await.unwrap();
            })
            .await;
    }
}
