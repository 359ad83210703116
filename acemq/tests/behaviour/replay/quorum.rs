//! Reading a quorum queue does not use up its delivery limit.

use std::time::Duration;

use acemq::{
    ErrorKind, Exchange, Queue, Topology,
    replay::{QueuedMessage, ReplayReason},
};

use super::{fill, number, numbers};
use crate::{consumer::fixture::Fixture, on_every_broker, support::Broker};

/// A queue whose `.dlq` already exists as a quorum queue with this delivery limit.
async fn with_limit(broker: &Broker, limit: u32, count: u32) -> Fixture {
    let fixture = Fixture { mq: broker.client().await, queue: broker.name("orders") };
    fixture
        .mq
        .declare_queue(&Queue::new(fixture.dead_letters()).delivery_limit(limit))
        .await
        .unwrap();
    fixture.mq.declare_queue(&Queue::new(&*fixture.queue).dead_letters()).await.unwrap();
    fill(&fixture.mq, &fixture.dead_letters(), 0..count).await;
    fixture
}

fn payloads(messages: &[QueuedMessage]) -> Vec<u32> {
    messages.iter().map(|message| number(message.body())).collect()
}

on_every_broker! {
    async fn dead_letters_are_never_requeued_and_keep_their_order(broker: Broker) {
        // With a limit of 0, a single requeue would drop the message.
        let fixture = with_limit(&broker, 0, 600).await;
        let peek = || fixture.mq.peek(fixture.dead_letters());
        assert_eq!(peek().delivery_limit().await.unwrap(), Some(0));
        let first = peek().limit(3).messages().await.unwrap();
        assert_eq!(payloads(&first), [0, 1, 2]);
        assert_eq!(peek().find(first[1].id()).await.unwrap().unwrap().position(), 2);
        let odd = || fixture.mq.replay(&*fixture.queue).filter(|it| number(it.body()) % 2 == 1);
        assert_eq!(odd().dry_run().await.unwrap().to_string(), "moved 300, skipped 300 (drained)");
        assert_eq!(odd().limit(2).await.unwrap().to_string(), "moved 2, skipped 2 (limit)");
        assert_eq!(odd().discard().await.unwrap().to_string(), "moved 298, skipped 300 (drained)");
        let left = peek().limit(u64::MAX).messages().await.unwrap();
        assert_eq!(payloads(&left), Vec::from_iter((0..600).step_by(2)));
        assert_eq!(left[0].envelope().first_seen(), first[0].envelope().first_seen());
        assert_eq!(numbers(&broker, &fixture.queue).await, [1, 3]);
        fixture.mq.close().await.unwrap();
    }

    async fn quorum_dead_letters_keep_reason_across_peeks(broker: Broker) {
        let fixture = Fixture { mq: broker.client().await, queue: broker.name("orders") };
        let exchange = broker.exchange("shop");
        let queue = Queue::new(&*fixture.queue).classic().message_ttl(Duration::from_millis(1));
        let topology = Topology::from(Exchange::topic(&*exchange))
            .queue(queue.quorum_dead_letters())
            .bind(&*fixture.queue, &*exchange, "#");
        fixture.mq.declare(&topology).await.unwrap();
        fixture.mq.publisher(&*exchange, "order.placed").send(&1).await.unwrap();
        fixture.eventually_ready(&fixture.dead_letters(), 1).await;
        let peek = || fixture.mq.peek(fixture.dead_letters());
        assert_eq!(peek().hazard().await.unwrap(), Some(acemq::replay::PeekHazard::Quorum));
        for _ in 0..23 {
            let [message] = &*peek().messages().await.unwrap() else { panic!("not one message") };
            assert_eq!(message.reason(), Some("expired"));
            assert_eq!(message.original_exchange(), exchange);
            assert_eq!(message.original_routing_key(), "order.placed");
        }
        fixture.mq.close().await.unwrap();
    }

    async fn peeks_do_not_reach_delivery_limit(broker: Broker) {
        let mq = broker.client().await;
        for (limit, peeks) in [(None, 23), (Some(2), 5)] {
            let name = broker.name("work");
            let queue = limit.into_iter().fold(Queue::new(&*name), Queue::delivery_limit);
            mq.declare_queue(&queue).await.unwrap();
            fill(&mq, &name, 0..3).await;
            for _ in 0..peeks {
                assert_eq!(payloads(&mq.peek(&*name).allow_requeue().messages().await.unwrap()), [0, 1, 2]);
            }
        }
        mq.close().await.unwrap();
    }

    async fn failed_replays_do_not_reach_the_delivery_limit(broker: Broker) {
        let fixture = with_limit(&broker, 1, 3).await;
        let full = broker.name("full");
        let queue = Queue::new(&*full).classic().max_length(0);
        fixture.mq.declare_queue(&queue.overflow(acemq::topology::Overflow::RejectPublish)).await.unwrap();
        for _ in 0..4 {
            let outcome = fixture.mq.replay(&*fixture.queue).into_queue(&*full).await.unwrap();
            assert_eq!((outcome.reason, outcome.moved), (ReplayReason::Failed, 0));
        }
        assert_eq!(numbers(&broker, &fixture.dead_letters()).await, [0, 1, 2]);
        fixture.mq.close().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn blocked_peek_fails_unless_requeue_is_allowed() {
    let broker = Broker::memory();
    let fixture = with_limit(&broker, 1, 3).await;
    broker.memory.as_ref().unwrap().block("low on memory");
    let peek = || fixture.mq.peek(fixture.dead_letters());
    assert_eq!(peek().messages().await.unwrap_err().kind(), ErrorKind::Blocked);
    assert!(!peek().allow_requeue().messages().await.unwrap()[0].redelivered());
    let discarded = fixture.mq.replay(&*fixture.queue).discard().await.unwrap();
    assert_eq!(discarded.to_string(), "moved 3, skipped 0 (drained)");
}

#[tokio::test(start_paused = true)]
async fn dropped_peek_neither_loses_nor_duplicates() {
    let broker = Broker::memory();
    let fixture = with_limit(&broker, 0, 600).await;
    for polls in 1..20 {
        let mut peek = Box::pin(fixture.mq.peek(fixture.dead_letters()).reasons());
        for _ in 0..polls {
            if futures_util::poll!(&mut peek).is_ready() {
                break;
            }
            tokio::task::yield_now().await;
        }
        drop(peek);
        // The paused clock advances only once the reading task is idle.
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(numbers(&broker, &fixture.dead_letters()).await, Vec::from_iter(0..600));
    }
}

#[tokio::test(start_paused = true)]
async fn dropped_replay_keeps_skipped_messages_once() {
    let broker = Broker::memory();
    let fixture = with_limit(&broker, 0, 600).await;
    let replay = fixture.mq.replay(&*fixture.queue).filter(|_| false).start().unwrap();
    replay.progresses().wait_for(|progress| progress.skipped > 0).await.unwrap();
    drop(replay);
    fixture.mq.close().await.unwrap();
    let mut left = numbers(&broker, &fixture.dead_letters()).await;
    left.sort_unstable();
    assert_eq!(left, Vec::from_iter(0..600));
}
